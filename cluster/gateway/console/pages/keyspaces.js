// The list of keyspaces.

/** @import { Keyspace, Route, View } from "../types.js" */
/** @import { Region } from "../components/live.js" */
import { alterKeyspace, createKeyspace, dropKeyspace } from "../components/keyspace-forms.js";
import { live } from "../components/live.js";
import { table } from "../components/table.js";
import {
  badge,
  button,
  card,
  createButton,
  empty,
  pageHeader,
  rowButton,
  usage,
} from "../components/widgets.js";
import { request } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { NONE, duration, integer, percent, size } from "../lib/format.js";
import { link } from "../lib/route.js";
import { allows, allowsBrowsing } from "../lib/session.js";
import { rangesPage } from "./ranges.js";

/**
 * @param {AbortSignal} signal
 * @param {Route} route
 * @returns {View}
 */
export function keyspacesPage(signal, route) {
  const chosen = route.query.get("ranges");
  if (chosen && allows("admin", chosen)) return rangesPage(signal, chosen);
  const load = () => request("GET", "/keyspaces", { signal });
  let showsAll = false;
  const toggle = button("Show all Redis databases", () => {
    showsAll = !showsAll;
    toggle.textContent = showsAll ? "Show fewer Redis databases" : "Show all Redis databases";
    region.redraw();
  });
  toggle.hidden = true;
  const cacheSection = h("div", { hidden: true });
  /** @type {Region} */
  const region = live(signal, load, (/** @type {{keyspaces: Keyspace[]}} */ { keyspaces }) => {
    const used = keyspaces.filter((keyspace) => !keyspace.redis_database || keyspace.node_keys > 0);
    toggle.hidden = used.length === keyspaces.length || used.length === 0;
    const shown = showsAll || toggle.hidden ? keyspaces : used;
    const caches = shown.filter((keyspace) => keyspace.when_full === "evict");
    cacheSection.hidden = caches.length === 0;
    patch(cacheSection, caches.length > 0 && cacheCard(caches));
    return keyspaceTable(shown, region.refresh);
  });
  const header = pageHeader(
    "Keyspaces",
    "Each keyspace has its own replication mode. Those with an automatic budget use one pool of memory. Keys and memory are those of this node, or of its first member if it runs several.",
    toggle,
    allows("admin") && createButton("Create keyspace", () => createKeyspace().then(region.refresh)),
  );
  const list = h("div", { class: "card" }, region.element);
  return { element: h("div", { class: "page" }, header, list, cacheSection) };
}

/**
 * @param {Keyspace[]} keyspaces
 * @param {() => void} refresh
 * @returns {HTMLElement}
 */
function keyspaceTable(keyspaces, refresh) {
  if (keyspaces.length === 0)
    return empty("No keyspaces", "Your roles have no grant on an existing keyspace.");
  const actions = (/** @type {Keyspace} */ it) =>
    allows("admin", it.name) && [
      it.partitioner === "range" &&
        rowButton("Ranges", `of ${it.name}`, () => {
          location.hash = link("keyspaces", { ranges: it.name });
        }),
      rowButton("Alter", it.name, () => alterKeyspace(it).then(refresh)),
      !it.built_in && rowButton("Drop", it.name, () => dropKeyspace(it).then(refresh)),
    ];
  const memory = (/** @type {Keyspace} */ it) => {
    const { node_memory_bytes: used, memory_max_bytes: max } = it;
    return [
      usage(used, max, `${size(used)} of ${size(max)}`),
      it.memory_auto && h("div", { class: "muted detail" }, "Automatic budget"),
    ];
  };
  return table(
    keyspaces,
    [
      { title: "Name", cell: nameCell },
      { title: "Purpose", kind: "nowrap", cell: purposeCell },
      { title: "Replication", cell: replicationCell },
      { title: "Replicas", kind: "number", cell: (it) => (it.shards ? String(it.replicas) : NONE) },
      { title: "Shards", kind: "number", cell: shardsCell },
      { title: "Keys", kind: "number", cell: (it) => integer(it.node_keys) },
      { title: "Memory", cell: memory },
      {
        title: "Default TTL",
        kind: "nowrap",
        cell: (it) => (it.default_ttl_ms ? duration(it.default_ttl_ms) : "None"),
      },
      keyspaces.some((it) => allows("admin", it.name)) && {
        title: "Actions",
        kind: "buttons",
        cell: actions,
      },
    ],
    ({ name }) => ({ key: name }),
  );
}

/** @param {Keyspace[]} caches The keyspaces that evict when they are full. */
function cacheCard(caches) {
  const hitRatio = (/** @type {Keyspace} */ { node_hits: hits, node_misses: misses }) =>
    hits + misses === 0 ? NONE : percent(hits / (hits + misses));
  const age = (/** @type {Keyspace} */ { eviction_age_ms: ms }) =>
    typeof ms === "number" ? duration(ms) : NONE;
  const figures = table(
    caches,
    [
      { title: "Name", cell: (it) => h("strong", {}, it.name) },
      { title: "Hit ratio", kind: "number", cell: hitRatio },
      { title: "Evicted keys", kind: "number", cell: (it) => integer(it.node_evicted_keys) },
      { title: "Eviction age", kind: "number", cell: age },
    ],
    ({ name }) => ({ key: name }),
  );
  const explanation =
    "The figures are those of this node since its start, or of its first member if it runs " +
    "several. The eviction age is how long the cache had kept the keys that it evicted last. " +
    "It is normal for a cache to use all of its disk space.";
  return card("Caches on disk", null, figures, h("footer", { class: "hint" }, explanation));
}

/** @param {Keyspace} keyspace */
function nameCell({ name, number, redis_database: isDatabase }) {
  const title = allowsBrowsing(name)
    ? h("a", { href: link("keys", { keyspace: name }) }, name)
    : name;
  const detail = isDatabase ? `Redis database ${name.split("-").at(-1)}` : `Number ${number}`;
  return [h("strong", {}, title), h("div", { class: "muted detail" }, detail)];
}

/** @param {Keyspace} keyspace */
function purposeCell({ replication, when_full: whenFull, eviction }) {
  const isInMemory = replication === "primary-replica" || replication === "local";
  if (!isInMemory && whenFull !== "evict") return "Store";
  return [
    isInMemory ? "Cache in memory" : "Cache on disk",
    h("div", { class: "muted detail" }, `Eviction: ${eviction}`),
  ];
}

/** @param {Keyspace} keyspace */
function replicationCell({ replication, acks, conflicts, consistency }) {
  const options = [acks && `${acks} acks`, conflicts, consistency].filter(Boolean).join(", ");
  return [badge("plain", replication), h("div", { class: "muted detail" }, options)];
}

/** @param {Keyspace} keyspace */
function shardsCell(keyspace) {
  const { name, shards, target_shards: target, shards_explanation: why, partitioner } = keyspace;
  if (shards === 0) return NONE;
  const attributes = {
    href: link("nodes", { keyspace: name }),
    "aria-label": `${shards} shards of ${name}`,
    ...(why && { title: `${name} ${why}` }),
  };
  return [
    allows("monitor") ? h("a", attributes, integer(shards)) : integer(shards),
    target
      ? h("div", { class: "muted detail" }, `changing to ${target}`)
      : h("div", { class: "muted detail", title: "Partitioner" }, partitioner),
  ];
}
