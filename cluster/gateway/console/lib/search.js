// Parses the text of a key search. The API takes only a prefix, so the browser matches the rest.

/** @import { Bytes } from "./bytes.js" */
import { parseKey } from "./bytes.js";

/**
 * @typedef {object} Search
 * @property {string} text
 * @property {boolean} isPattern
 * @property {string | null} type As `TYPE` names it, or null for every type.
 * @property {Bytes} prefix Every matching key starts with it.
 * @property {(key: Bytes) => boolean} matches
 */

/** @typedef {number | "*" | ((byte: number) => boolean)} Term A byte, any bytes, or a class. */

/**
 * Text with an unescaped `*` is a glob pattern, as in `SCAN MATCH`. Any other text is a prefix.
 * @param {string} text
 * @param {string | null} [type]
 * @param {boolean} [forcesPattern] Makes text without `*` a pattern too.
 * @returns {Search}
 */
export function parseSearch(text, type = null, forcesPattern = false) {
  const isPattern = forcesPattern || withoutEscapes(text).includes("*");
  /** @type {Term[]} */
  const terms = isPattern ? parsePattern(text) : [...parseKey(text), "*"];
  const prefix = [];
  for (const term of terms) {
    if (typeof term !== "number") break;
    prefix.push(term);
  }
  return {
    text,
    isPattern,
    type,
    prefix: Uint8Array.from(prefix),
    matches: (key) => matches(terms, key),
  };
}

/**
 * Whether the search is for a prefix whose `?` or `[…]` would be a wildcard in a pattern.
 * @param {Search} search
 */
export function resemblesPattern({ text, isPattern }) {
  return !isPattern && /\?|\[.+\]/s.test(withoutEscapes(text));
}

/** @param {string} text Each escaped character becomes one that has no meaning in a pattern. */
function withoutEscapes(text) {
  return text.replace(/\\./gs, "_");
}

/** @param {string} text */
function parsePattern(text) {
  /** @type {Term[]} */
  const terms = [];
  const parts = text.matchAll(/[*?]|\[(\^?)((?:\\.?|[^\\\]])*)\]?|(?:\\.?|[^\\*?[])+/gs);
  for (const [part, negation, members] of parts) {
    if (part === "*") terms.push("*");
    else if (part === "?") terms.push(() => true);
    else if (members !== undefined) terms.push(byteClass(members, negation !== ""));
    else terms.push(...parseKey(part));
  }
  return terms;
}

/**
 * @param {string} text Single bytes, and ranges such as `a-z`.
 * @param {boolean} isNegated
 * @returns {Term}
 */
function byteClass(text, isNegated) {
  const isMember = new Array(256).fill(false);
  // An escaped hyphen is a member, and no range begins or ends at it.
  const parts = [""];
  for (const [token] of text.matchAll(/\\?./gs)) {
    if (token === "\\-") parts.push("-", "");
    else parts[parts.length - 1] += token;
  }
  for (const members of parts.map(parseKey)) {
    for (let at = 0; at < members.length; at++) {
      const first = members[at];
      if (members[at + 1] === "-".charCodeAt(0) && at + 2 < members.length) at += 2;
      isMember.fill(true, Math.min(first, members[at]), Math.max(first, members[at]) + 1);
    }
  }
  return (byte) => isMember[byte] !== isNegated;
}

/**
 * Only the latest `*` backtracks, so the cost is at most the product of the two lengths.
 * @param {Term[]} terms
 * @param {Bytes} key
 */
function matches(terms, key) {
  let [termAt, keyAt, afterStar, starEnd] = [0, 0, 0, 0];
  while (keyAt < key.length) {
    const term = terms[termAt++];
    if (term === "*") [afterStar, starEnd] = [termAt, keyAt];
    else if (typeof term === "function" ? term(key[keyAt]) : term === key[keyAt]) keyAt++;
    else if (afterStar > 0) [termAt, keyAt] = [afterStar, ++starEnd];
    else return false;
  }
  return terms.slice(termAt).every((term) => term === "*");
}
