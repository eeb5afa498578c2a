// Reads and changes the elements of collections and streams.

/** @import { Bytes } from "./bytes.js" */
/** @import { Word } from "./commands.js" */
/** @import { CollectionElement, Item } from "./keys.js" */
import { escapeKey } from "./bytes.js";
import { pairs, run, runInParts } from "./commands.js";

const PAGE_SIZE = 50;
/** A search reads this many elements at once, and pauses after this long. */
const SEARCH_COUNT = 1000;
const SEARCH_MS_MAX = 5000;

/** Adds the first element and the TTL together. */
const CREATE = `
if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))
if ARGV[1] ~= '' then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return 1`;

/** Each takes the element's name or index, what the user has seen, what replaces it, and whether to remove it. */
const REPLACE = {
  hash: `if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
    if ARGV[4] then return redis.call('HDEL', KEYS[1], ARGV[1]) end
    local at = redis.pcall('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[1])[1] or 0
    redis.call('HSET', KEYS[1], ARGV[1], ARGV[3])
    if at > 0 then redis.call('HPEXPIREAT', KEYS[1], at, 'FIELDS', 1, ARGV[1]) end`,
  list: `if redis.call('LINDEX', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
    redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])
    if ARGV[4] then redis.call('LREM', KEYS[1], 1, ARGV[3]) end`,
  set: `if redis.call('SISMEMBER', KEYS[1], ARGV[2]) == 0 then return 0 end
    if ARGV[2] == ARGV[3] then return 1 end
    if redis.call('SADD', KEYS[1], ARGV[3]) == 0 then return {err = 'ERR this member exists'} end
    redis.call('SREM', KEYS[1], ARGV[2])`,
  zset: `if redis.call('ZSCORE', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
    if ARGV[4] then return redis.call('ZREM', KEYS[1], ARGV[1]) end
    redis.call('ZADD', KEYS[1], ARGV[3], ARGV[1])`,
};

/**
 * @typedef {Pick<Item, "keyspace" | "key"> & {type: string, isMultiMaster: boolean}} Collection
 * @typedef {CollectionElement & {rank?: number, expiresAtMs?: number | null}} Found
 * @typedef {{text: string, isReversed: boolean}} Query
 * @typedef {{elements: Found[], next: string | null}} Page
 */

/**
 * Returns the next matching elements, which may be none although more follow.
 * @param {Collection} collection
 * @param {Query} query
 * @param {string} start A cursor, an index or an id. Empty for the first page.
 * @param {AbortSignal} signal
 */
export async function findElements(collection, { text, isReversed }, start, signal) {
  /** @type {(it: CollectionElement) => boolean} */
  const matches = (it) =>
    it.fields?.some(matches) ??
    [it.field, it.value].some((part) => part && escapeKey(part).includes(text));
  /** @type {Page} */
  const all = { elements: [], next: start };
  const endMs = performance.now() + SEARCH_MS_MAX;
  let count = text ? SEARCH_COUNT : PAGE_SIZE;
  while (
    all.next !== null &&
    all.elements.length < (text ? PAGE_SIZE : 1) &&
    performance.now() < endMs
  ) {
    try {
      const page = await read(collection, isReversed, all.next, count, signal);
      all.elements.push(...(text ? page.elements.filter(matches) : page.elements));
      all.next = page.next;
    } catch (error) {
      // Fewer elements may fit into a reply.
      if (count === 1 || signal.aborted || endMs < performance.now()) throw error;
      count = Math.ceil(count / 8);
    }
  }
  if (hasFieldTtls(collection)) await addExpiryTimes(collection, all.elements, signal);
  return all;
}

/** @param {Collection} collection */
export function hasFieldTtls({ type, isMultiMaster }) {
  return type === "hash" && !isMultiMaster;
}

/**
 * The fields are worth showing without their TTLs, so an error leaves those unknown.
 * @type {(it: Collection, elements: Found[], signal: AbortSignal) => Promise<void>}
 */
async function addExpiryTimes({ keyspace, key }, elements, signal) {
  const fields = elements.map((it) => /** @type {Bytes} */ (it.field));
  const commandsOf = (/** @type {Bytes[]} */ part) => [
    ["HPEXPIRETIME", key, "FIELDS", part.length, ...part],
  ];
  const times = await runInParts(keyspace, fields, commandsOf, signal).catch(() => []);
  signal.throwIfAborted();
  times.flat().forEach((time, at) => {
    // -1 stands for no TTL, and -2 for a field that no longer exists.
    if (time !== -2n) elements[at].expiresAtMs = time === -1n ? null : Number(time);
  });
}

/**
 * @param {Collection} collection
 * @param {Bytes} field
 * @param {number | null} ttlMs Null removes the TTL.
 */
export async function setFieldTtl({ keyspace, key }, field, ttlMs) {
  const command = ttlMs === null ? ["HPERSIST", key] : ["HPEXPIRE", key, ttlMs];
  const [reply] = await run(keyspace, [...command, "FIELDS", 1, field]);
  if (reply === -2n) throw new Error("the field no longer exists, so nothing was saved");
}

/** @type {(it: Collection, isReversed: boolean, start: string, count: number, signal: AbortSignal) => Promise<Page>} */
async function read({ keyspace, key, type }, isReversed, start, count, signal) {
  /** @type {(name: string, ...words: Word[]) => Promise<any>} */
  const ask = (name, ...words) => run(keyspace, [name, key, ...words], signal);
  const fieldsOf = (/** @type {Bytes[]} */ flat) =>
    pairs(flat).map(([field, value]) => ({ field, value }));
  const valuesOf = (/** @type {Bytes[]} */ flat) => flat.map((value) => ({ field: null, value }));
  if (type === "hash" || type === "set") {
    const [cursor, flat] = await ask(
      type === "hash" ? "HSCAN" : "SSCAN",
      start || 0,
      "COUNT",
      count,
    );
    const next = escapeKey(cursor);
    return {
      elements: (type === "hash" ? fieldsOf : valuesOf)(flat),
      next: next === "0" ? null : next,
    };
  }
  if (type === "stream") {
    const [name, first, last] = isReversed ? ["XREVRANGE", "+", "-"] : ["XRANGE", "-", "+"];
    /** @type {[Bytes, Bytes[]][]} */
    const entries = await ask(name, start || first, last, "COUNT", count + 1);
    const all = entries.map(([id, flat]) => ({
      field: null,
      value: id,
      id: escapeKey(id),
      fields: fieldsOf(flat),
    }));
    return { elements: all.slice(0, count), next: all.at(count)?.id ?? null };
  }
  const length = Number(await ask(type === "list" ? "LLEN" : "ZCARD"));
  const wanted = Number(start || (isReversed ? -1 : 0));
  const at = Math.max(0, Math.min(wanted < 0 ? length + wanted : wanted, length - 1));
  const [low, high] = isReversed ? [Math.max(0, at - count + 1), at] : [at, at + count - 1];
  const found =
    type === "list"
      ? valuesOf(await ask("LRANGE", low, high))
      : pairs(await ask("ZRANGE", low, high, "WITHSCORES")).map(([value, score]) => ({
          field: null,
          value,
          score: escapeKey(score),
        }));
  const elements = found.map((it, index) => ({ ...it, rank: low + index }));
  const next = isReversed ? low - 1 : high + 1;
  return {
    elements: isReversed ? elements.reverse() : elements,
    next: 0 <= next && next < length ? String(next) : null,
  };
}

/**
 * Returns false if the key exists.
 * @param {Collection} collection
 * @param {Word[]} command The command that adds an element, without the key.
 * @param {number | null} ttlMs
 */
export async function createCollection(collection, command, ttlMs) {
  const { keyspace, key, isMultiMaster } = collection;
  if (!isMultiMaster)
    return (await run(keyspace, ["EVAL", CREATE, 1, key, ttlMs ?? "", ...command])) === 1n;
  if (await run(keyspace, ["EXISTS", key])) return false;
  await insertElement(collection, command);
  if (ttlMs !== null) await run(keyspace, ["PEXPIRE", key, ttlMs]);
  return true;
}

/**
 * Returns false if the element exists. A multi-master keyspace has neither scripts nor conditional writes, so
 * there a read precedes each write.
 * @param {Collection} collection
 * @param {Word[]} command The command that adds an element, without the key.
 */
export async function insertElement({ keyspace, key, type, isMultiMaster }, [name, ...words]) {
  if (!isMultiMaster || type === "set") return (await run(keyspace, [name, key, ...words])) !== 0n;
  const [first, second] = words.slice(-2);
  const read = type === "hash" ? ["HGET", key, first] : ["ZSCORE", key, second];
  if ((await run(keyspace, read)) !== null) return false;
  await run(keyspace, [type === "hash" ? "HSET" : "ZADD", key, first, second]);
  return true;
}

/**
 * Replaces a value, a member or a score, unless it has changed since it was read.
 * @param {Collection} collection
 * @param {Found} old
 * @param {Word[]} replacement
 */
export async function replaceElement(collection, old, ...replacement) {
  const { keyspace, key, type, isMultiMaster } = collection;
  const seen = old.score ? [old.value, old.score] : [old.field ?? old.rank ?? "", old.value];
  const script = `${REPLACE[/** @type {keyof typeof REPLACE} */ (type)]} return 1`;
  const isReplaced = isMultiMaster
    ? await replaceWithoutScript(collection, old, replacement[0], replacement.length > 1)
    : (await run(keyspace, ["EVAL", script, 1, key, ...seen, ...replacement])) === 1n;
  if (!isReplaced)
    throw new Error("the element was changed or moved after you opened it, so nothing was saved");
}

/** @type {(it: Collection, old: Found, next: Word, removes: boolean) => Promise<boolean>} */
async function replaceWithoutScript({ keyspace, key, type }, old, next, removes) {
  /** @type {(name: string, ...words: Word[]) => Promise<any>} */
  const ask = (name, ...words) => run(keyspace, [name, key, ...words]);
  const name = old.field ?? old.value;
  if (type === "set") {
    if (!(await ask("SISMEMBER", name))) return false;
    if (next instanceof Uint8Array && escapeKey(next) === escapeKey(name)) return true;
    if (!(await ask("SADD", next))) throw new Error("this member exists");
    await ask("SREM", name);
    return true;
  }
  const current = await ask(type === "hash" ? "HGET" : "ZSCORE", name);
  if (current === null || escapeKey(current) !== (old.score ?? escapeKey(old.value))) return false;
  if (removes) await ask(type === "hash" ? "HDEL" : "ZREM", name);
  else await (type === "hash" ? ask("HSET", name, next) : ask("ZADD", next, name));
  return true;
}

/**
 * @param {Collection} collection
 * @param {Found} old
 */
export function removeElement(collection, old) {
  const name = { set: "SREM", stream: "XDEL" }[collection.type];
  // A list removes only by value, so the element first gets one that no other has.
  if (!name) return replaceElement(collection, old, unusedValue(), "remove");
  return run(collection.keyspace, [name, collection.key, old.value]);
}

function unusedValue() {
  return crypto.getRandomValues(new Uint8Array(16));
}
