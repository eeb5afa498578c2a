// The options of a list from which a keyspace is chosen.

/** @import { Keyspace } from "../types.js" */
import { h } from "../lib/dom.js";

/**
 * The databases of the Redis port come last, in a group of their own.
 * @param {Keyspace[]} keyspaces
 */
export function keyspaceOptions(keyspaces) {
  const [others, databases] = [false, true].map((isDatabase) =>
    keyspaces
      .filter((keyspace) => keyspace.redis_database === isDatabase)
      .map(({ name }) => h("option", { value: name, "data-key": name }, name)),
  );
  return [others, !!databases?.length && h("optgroup", { label: "Redis databases" }, databases)];
}
