// The signed-in user and what its grants allow. The node enforces the same rules; the console uses
// them only to hide what would be refused.

/** @import { Grant, Identity, Permission } from "../types.js" */
/** @import { Bytes } from "./bytes.js" */
import { encode } from "./bytes.js";

export const session = {
  /** @type {Identity} */
  identity: { authentication: true, user: "", roles: [], grants: [] },
  /** Aborted when the user signs out. */
  signal: AbortSignal.abort(),
};

/**
 * Returns whether the user has a permission on a whole keyspace, or by default on all keyspaces.
 * @param {Permission} permission
 */
export function allows(permission, keyspace = "*") {
  return grantsOf(permission, keyspace).some((grant) => !grant.prefix);
}

/**
 * Returns whether the user has a permission on at least some keys of a keyspace.
 * @param {Permission} permission
 * @param {string} keyspace
 */
export function allowsSomeKeys(permission, keyspace) {
  return grantsOf(permission, keyspace).length > 0;
}

/**
 * @param {Permission} permission
 * @param {string} keyspace
 * @param {Bytes} key
 */
export function allowsKey(permission, keyspace, key) {
  return grantsOf(permission, keyspace).some((grant) =>
    encode(grant.prefix).every((byte, index) => key[index] === byte),
  );
}

/**
 * Returns whether the user can do anything with the keys of a keyspace.
 * @param {string} keyspace
 */
export function allowsBrowsing(keyspace) {
  /** @type {Permission[]} */
  const permissions = ["read", "scan", "write"];
  return permissions.some((permission) => allowsSomeKeys(permission, keyspace));
}

/**
 * @param {Permission} permission
 * @param {string} keyspace
 * @returns {Grant[]}
 */
function grantsOf(permission, keyspace) {
  return session.identity.grants.filter(
    (grant) =>
      (grant.keyspace === "*" || grant.keyspace === keyspace) &&
      grant.permissions.some((it) => it === permission || it === "admin"),
  );
}
