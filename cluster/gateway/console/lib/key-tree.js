// Groups sorted keys by their prefixes. A prefix ends with a colon.

/** @import { Bytes } from "./bytes.js" */
/** @import { Entry } from "./keys.js" */
import { compareBytes, escapeKey } from "./bytes.js";

const COLON = 58;

/**
 * A key, or with `keyCount` a prefix that several keys share.
 * @typedef {Entry & {depth: number, keyCount?: number, isOpen?: boolean}} TreeRow
 */

/**
 * Returns the key up to and including its first colon at or after `start`, or no bytes.
 * @param {Bytes} key
 * @param {number} start
 */
export function nextPrefix(key, start) {
  return key.subarray(0, key.indexOf(COLON, start) + 1);
}

/**
 * Returns the visible rows, from top to bottom.
 * @param {Entry[]} entries In byte order, so the keys of a prefix are adjacent.
 * @param {number} start The number of bytes that all keys share.
 * @param {Set<string>} opened The escaped prefixes whose keys are visible.
 * @returns {TreeRow[]}
 */
export function treeRows(entries, start, opened, depth = 0) {
  /** @type {TreeRow[][]} */
  const parts = [];
  for (let first = 0, end = 1; first < entries.length; first = end++) {
    const prefix = nextPrefix(entries[first].key, start);
    while (prefix.length > 0 && end < entries.length && startsWith(entries[end].key, prefix)) end++;
    if (end - first === 1) {
      parts.push([{ ...entries[first], depth }]);
      continue;
    }
    const key = longestSharedPrefix(entries[first].key, entries[end - 1].key);
    const isOpen = opened.has(escapeKey(key));
    parts.push([{ key, depth, keyCount: end - first, isOpen }]);
    if (isOpen) parts.push(treeRows(entries.slice(first, end), key.length, opened, depth + 1));
  }
  return parts.flat();
}

/** @type {(key: Bytes, prefix: Bytes) => boolean} */
function startsWith(key, prefix) {
  return compareBytes(key.subarray(0, prefix.length), prefix) === 0;
}

/** @type {(a: Bytes, b: Bytes) => Bytes} */
function longestSharedPrefix(a, b) {
  let length = 0;
  for (let at = 0; at < a.length && a[at] === b[at]; at++) {
    if (a[at] === COLON) length = at + 1;
  }
  return a.subarray(0, length);
}
