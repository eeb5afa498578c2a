// Reads, writes and lists keys through the REST API.

/** @import { Bytes } from "./bytes.js" */
import { hasStatus, path, request } from "./api.js";
import { bytesField, hexByte, toBase64Url } from "./bytes.js";

/**
 * @typedef {object} Sibling
 * @property {Bytes | null} value Null for a delete.
 * @property {number} writtenAtMs
 * @property {number | null} expiresAtMs
 */

/**
 * A key as it was read. A write that is based on it does not replace a later write.
 * @typedef {object} Item
 * @property {string} keyspace
 * @property {Bytes} key
 * @property {Bytes | null} value Null if the key does not exist.
 * @property {string | null} version
 * @property {string | null} context The causal context, in a multi-master keyspace.
 * @property {number | null} expiresAtMs
 * @property {Sibling[]} siblings
 */

/**
 * Returns the item of a key that is assumed not to exist.
 * @param {string} keyspace
 * @param {Bytes} key
 * @returns {Item}
 */
export function absentItem(keyspace, key) {
  return {
    keyspace,
    key,
    value: null,
    version: null,
    context: null,
    expiresAtMs: null,
    siblings: [],
  };
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 * @returns {Promise<Item>}
 */
export async function readItem(keyspace, key, signal) {
  const body = await request("GET", resource(keyspace, key), { signal }).catch((error) => {
    if (hasStatus(error, 404) && error.problem.code === "not_found") return error.problem;
    throw error;
  });
  const sibling = (/** @type {any} */ it) => ({
    value: it.deleted ? null : bytesField(it, "value"),
    writtenAtMs: it.timestamp_ms,
    expiresAtMs: it.expires_at_ms ?? null,
  });
  return {
    keyspace,
    key,
    value: bytesField(body, "value"),
    version: body.version ?? null,
    context: body.context ?? null,
    expiresAtMs: body.expires_at_ms ?? null,
    siblings: (body.siblings ?? []).map(sibling),
  };
}

/**
 * Replaces the item. Fails with status 412 if the key has changed since it was read.
 * @param {Item} item
 * @param {Bytes} bytes
 * @param {number | null} ttlMs Null selects the keyspace's default.
 */
export async function writeItem(item, bytes, ttlMs) {
  const query = { ttl_ms: ttlMs, context: item.context || null };
  await request("PUT", resource(item.keyspace, item.key), {
    bytes,
    query,
    headers: conditionOf(item),
  });
}

/** @param {Item} item */
export async function deleteItem(item) {
  const options = { query: { context: item.context || null }, headers: conditionOf(item) };
  await request("DELETE", resource(item.keyspace, item.key), options);
}

/**
 * Returns one page of keys, which may be short or empty although more follow.
 * @param {string} keyspace
 * @param {{prefix: Bytes, limit: number, token: string}} page The first page has an empty token.
 * @param {AbortSignal} signal
 * @returns {Promise<{keys: Bytes[], next: string | null}>}
 */
export async function listKeys(keyspace, { prefix, limit, token }, signal) {
  const encoded = Array.from(prefix, (byte) => `%${hexByte(byte)}`).join("");
  const options = { query: { limit, page_token: token || null }, signal };
  const body = await request("GET", path`/keyspaces/${keyspace}/keys?prefix=` + encoded, options);
  const keys = body.keys.map((/** @type {any} */ entry) => bytesField(entry, "key"));
  return { keys, next: body.next_page_token || null };
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 */
function resource(keyspace, key) {
  return path`/keyspaces/${keyspace}/keys/~${toBase64Url(key)}?key_encoding=base64url`;
}

/**
 * @param {Item} item
 * @returns {Record<string, string>}
 */
function conditionOf({ value, version, context }) {
  if (context !== null) return {};
  if (value === null) return { "if-none-match": "*" };
  return { "if-match": version === null ? "*" : `"${version}"` };
}
