// The shards of one keyspace, as a picture and as a table.

/** @import { Keyspace, Shard } from "../types.js" */
/** @import { Region } from "./live.js" */
import { isDown, onClusterChange, usesConsensus } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { integer } from "../lib/format.js";
import { allows } from "../lib/session.js";
import { field, input, segmented } from "./fields.js";
import { live } from "./live.js";
import { loadShards, transferLeadership } from "./node-actions.js";
import { shardMap } from "./shard-map.js";
import { paginate, table } from "./table.js";
import { badge, empty, rowButton } from "./widgets.js";

const PAGE_SIZE = 8;

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 */
export function shardPanel(signal, keyspace) {
  /** @type {number | null} */
  let selected = null;
  let [page, showsAll] = [0, true];
  const goTo = (/** @type {number} */ shard) => {
    selected = shard >= 0 && shard <= Number(number.max) ? Math.floor(shard) : null;
    filter.querySelector("input")?.click();
    page = Math.floor((selected ?? 0) / PAGE_SIZE);
    region.redraw();
  };
  const map = shardMap(signal, keyspace, (shard) => {
    number.valueAsNumber = shard;
    goTo(shard);
  });
  const number = input({ type: "number", min: 0, max: keyspace.shards - 1 });
  number.oninput = () => goTo(number.valueAsNumber);
  const filter = segmented("Shards to list", ["All", "With problems"], "All", (value) => {
    [page, showsAll] = [0, value === "All"];
    region.redraw();
  });
  const render = (/** @type {Shard[]} */ shards) => {
    number.max = String(shards.length - 1); // A split adds a shard.
    map.show(shards, selected);
    const listed = shards.filter((shard) => showsAll || problemOf(shard, keyspace));
    const { rows, controls } = paginate(listed, page, PAGE_SIZE, (next) => {
      page = next;
      region.redraw();
    });
    if (rows.length === 0) return empty("No shard has a problem");
    return [shardTable(keyspace, rows, selected, region.refresh), controls];
  };
  /** @type {Region} */
  const region = live(signal, () => loadShards(keyspace.name, signal), render);
  onClusterChange(signal, region.redraw);
  const toolbar = h(
    "div",
    { class: "toolbar actions spread" },
    filter,
    field("Go to shard", number),
  );
  return h("div", {}, map.element, toolbar, region.element);
}

/**
 * @param {Keyspace} keyspace
 * @param {Shard[]} shards
 * @param {number | null} selected
 * @param {() => void} refresh
 */
function shardTable(keyspace, shards, selected, refresh) {
  const replicas = (/** @type {Shard} */ shard) =>
    shard.replicas
      .toSorted((a, b) => a.localeCompare(b, "en", { numeric: true }))
      .map((name) => (isDown(name) ? badge("bad", `${name} (down)`) : badge("plain", name)));
  const state = (/** @type {Shard} */ shard) => {
    const problem = problemOf(shard, keyspace);
    return problem
      ? badge(problem === "No leader" ? "bad" : "warn", problem)
      : badge("good", "Settled");
  };
  const transfer = (/** @type {Shard} */ shard) =>
    rowButton("Transfer leadership", `of shard ${shard.shard}`, () =>
      transferLeadership(shard).then(refresh),
    );
  return table(
    shards,
    [
      { title: "Shard", cell: (it) => h("strong", {}, String(it.shard)) },
      keyspace.partitioner !== "range" && {
        title: "Hash slots",
        kind: "nowrap",
        cell: (it) => `${it.first_slot}–${it.last_slot}`,
      },
      { title: "State", cell: state },
      keyspace.replication !== "multi-master" && {
        title: usesConsensus(keyspace.replication) ? "Leader" : "Primary",
        kind: "nowrap",
        cell: (it) => it.leader ?? "None",
      },
      { title: "Replicas", cell: (it) => h("div", { class: "badges" }, replicas(it)) },
      usesConsensus(keyspace.replication) && {
        title: "Lag (entries)",
        kind: "number",
        cell: (it) => integer(it.lag),
      },
      keyspace.name === "default" &&
        allows("admin") && { title: "Actions", kind: "buttons", cell: transfer },
    ],
    ({ shard }) => ({ key: shard, kind: shard === selected && "selected" }),
  );
}

/**
 * @param {Shard} shard
 * @param {Keyspace} keyspace
 */
function problemOf(shard, keyspace) {
  if (!shard.leader && keyspace.replication !== "multi-master") return "No leader";
  if (shard.replicas.some(isDown)) return "Replica down";
  return shard.settled ? null : "Not settled";
}
