// The nodes, the rebalancer, and the shards of one keyspace.

/** @import { Keyspace, Member, Route, View } from "../types.js" */
/** @import { NodeSample } from "../lib/history.js" */
import { field, select } from "../components/fields.js";
import { keyspaceOptions } from "../components/keyspace-options.js";
import { live, retryNotice } from "../components/live.js";
import { addNode, drain, rebalance, removeNode } from "../components/node-actions.js";
import { rebalancerCard } from "../components/rebalancer.js";
import { shardPanel } from "../components/shards.js";
import { paginate, table } from "../components/table.js";
import {
  badge,
  button,
  card,
  createButton,
  empty,
  loading,
  pageHeader,
  rowButton,
  usage,
} from "../components/widgets.js";
import { request } from "../lib/api.js";
import {
  cluster,
  colorOf,
  hasManyNodes,
  isDown,
  lacksOnlyLink,
  latestFigures,
  onClusterChange,
} from "../lib/cluster.js";
import { h, patch, replace } from "../lib/dom.js";
import { NONE, compact, duration, integer, size } from "../lib/format.js";
import { link } from "../lib/route.js";
import { allows } from "../lib/session.js";

const PAGE_SIZE = 32;

/**
 * @param {AbortSignal} signal
 * @param {Route} route
 * @returns {View}
 */
export function nodesPage(signal, route) {
  const nodes = h("div", { class: "live" });
  let page = 0;
  const draw = () => {
    const { status, error } = cluster;
    const { rows, controls } = paginate(inListOrder(cluster.members), page, PAGE_SIZE, (next) => {
      page = next;
      draw();
    });
    nodes.classList.toggle("dense", hasManyNodes());
    patch(
      nodes,
      error ? retryNotice(error, status !== null) : !status && loading(),
      status && [nodeTable(rows), controls],
    );
  };
  onClusterChange(signal, draw);
  const header = pageHeader(
    "Nodes and shards",
    "The members of the cluster, and the shards that each one leads and holds in all keyspaces, including caches.",
    allows("admin") && [
      createButton("Add node", addNode, ""),
      button("Rebalance", rebalance, { kind: "primary" }),
    ],
  );
  const shards = shardsCard(signal, route);
  const cards = [rebalancerCard(signal), card("Nodes", null, nodes), shards.element];
  const element = h("div", { class: "page" }, header, cards);
  return { element, update: shards.update };
}

/**
 * If there are several pages, the nodes that need attention come first.
 * @param {Member[]} members
 */
function inListOrder(members) {
  const rank = (/** @type {Member} */ it) => (["down", "pending"].includes(it.state) ? 0 : 1);
  return members.length > PAGE_SIZE ? members.toSorted((a, b) => rank(a) - rank(b)) : members;
}

/** @param {Member[]} members */
function nodeTable(members) {
  /** @type {(cell: (node: NodeSample) => Node | string | null) => (member: Member) => Node | string} */
  const figure = (cell) => (member) => {
    const node = latestFigures().find(({ name }) => name === member.name);
    return (node && cell(node)) ?? NONE;
  };
  const memory = (/** @type {NodeSample} */ { memory_used_bytes: used, memory_max_bytes: max }) =>
    usage(used, max, `${size(used)} of ${size(max)}`);
  return table(
    members,
    [
      { title: "Node", cell: nameCell },
      { title: "State", kind: "nowrap", cell: stateCell },
      { title: "Uptime", kind: "number", cell: figure((it) => duration(it.uptime_ms)) },
      { title: "Leads", kind: "number", cell: (it) => integer(it.leaders) },
      { title: "Replicas", kind: "number", cell: (it) => integer(it.replicas) },
      { title: "Keys", kind: "number", cell: figure((it) => compact(it.keys)) },
      {
        title: "Requests/s",
        kind: "number",
        cell: figure((it) => it.rates && compact(it.rates.requests)),
      },
      { title: "Memory", cell: figure(memory) },
      { title: "Disk", kind: "number", cell: figure((it) => size(it.disk_used_bytes)) },
      allows("admin") && {
        title: "Actions",
        kind: "buttons",
        cell: ({ name, replicas }) =>
          replicas > 0
            ? rowButton("Drain", name, () => drain(name))
            : rowButton("Remove", name, () => removeNode(name)),
      },
    ],
    ({ name }) => ({ key: name, kind: isDown(name) && "down" }),
  );
}

/** @param {Member} member */
function nameCell({ name, client_address, zone, weight, placement_voter }) {
  const title = h(
    "strong",
    { class: "name" },
    !hasManyNodes() && h("span", { class: `swatch ${colorOf(name)}` }),
    name,
  );
  const hasLearners = cluster.members.some((it) => it.placement_voter === false);
  const details = [
    client_address,
    zone && `zone ${zone}`,
    (weight ?? 1) > 1 && `weight ${weight}`,
    placement_voter && hasLearners && "placement voter",
  ];
  return [title, h("div", { class: "muted detail" }, details.filter(Boolean).join(", "))];
}

/** @param {Member} member */
function stateCell({ name, state, liveness }) {
  if (state === "pending") return badge("warn", "Not joined");
  const gossip = liveness && h("div", { class: "muted detail" }, `Gossip: ${liveness}`);
  if (lacksOnlyLink(name)) return [badge("warn", "No link"), gossip];
  if (state === "down") return [badge("bad", "Down"), gossip];
  return [badge(liveness && liveness !== "alive" ? "warn" : "good", "Up"), gossip];
}

/**
 * @param {AbortSignal} signal
 * @param {Route} initial
 */
function shardsCard(signal, initial) {
  const chooser = select([]);
  const content = h("div");
  /** @type {Keyspace[]} */
  let keyspaces = [];
  let [route, shown, stop] = [initial, "", new AbortController()];
  const show = () => {
    const name = route.query.get("keyspace") ?? "default";
    const keyspace = keyspaces.find((it) => it.name === name);
    patch(chooser, keyspaceOptions(keyspaces));
    chooser.value = name;
    if (keyspace && shown === name) return;
    stop.abort();
    [shown, stop] = [keyspace ? name : "", new AbortController()];
    const missing = empty("There is no sharded keyspace of this name", "Choose another keyspace.");
    replace(
      content,
      keyspace ? shardPanel(AbortSignal.any([signal, stop.signal]), keyspace) : missing,
    );
  };
  const load = () => request("GET", "/keyspaces", { signal });
  const list = live(signal, load, (/** @type {{keyspaces: Keyspace[]}} */ body) => {
    const sharded = body.keyspaces.filter((keyspace) => keyspace.shards > 0);
    const hasChanged =
      sharded.map((it) => it.name).join() !== keyspaces.map((it) => it.name).join();
    keyspaces = sharded;
    if (hasChanged) show();
    return null;
  });
  chooser.onchange = () => (location.hash = link("nodes", { keyspace: chooser.value }));
  const update = (/** @type {Route} */ next) => {
    route = next;
    if (keyspaces.length > 0) show();
  };
  return { element: card("Shards", field("Keyspace", chooser), list.element, content), update };
}
