// The nodes, the rebalancer, and the shards of one keyspace.

/** @import { Keyspace, Member, Route, Server, View } from "../types.js" */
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
  figuresOf,
  hasFurtherMembers,
  hasManyNodes,
  isDown,
  lacksOnlyLink,
  latestFigures,
  memoryMax,
  onClusterChange,
} from "../lib/cluster.js";
import { h, patch, replace } from "../lib/dom.js";
import { NONE, compact, count, duration, integer, size } from "../lib/format.js";
import { highest, total } from "../lib/history.js";
import { link } from "../lib/route.js";
import { allows } from "../lib/session.js";

const PAGE_SIZE = 32;

/** @typedef {Server & {figures: NodeSample[], isMember: boolean}} Row A node, or one of its members. */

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
    const { rows, controls } = paginate(inListOrder(cluster.servers), page, PAGE_SIZE, (next) => {
      page = next;
      draw();
    });
    nodes.classList.toggle("dense", hasManyNodes() || hasFurtherMembers());
    patch(
      nodes,
      error ? retryNotice(error, status !== null) : !status && loading(),
      status && [nodeTable(rows), controls],
    );
  };
  onClusterChange(signal, draw);
  const header = pageHeader(
    "Nodes and shards",
    "The nodes of the cluster, and the shards that each one leads and holds in all keyspaces, including caches.",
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
 * @param {Server[]} servers
 */
function inListOrder(servers) {
  const rank = (/** @type {Server} */ it) => (it.members.every(isUp) ? 1 : 0);
  return servers.length > PAGE_SIZE ? servers.toSorted((a, b) => rank(a) - rank(b)) : servers;
}

/** @param {Member} member */
function isUp({ state }) {
  return state === "up";
}

/**
 * Returns the row of a node, and below it one for each member if it has several.
 * @param {Server} server
 * @param {NodeSample[]} latest
 * @returns {Row[]}
 */
function rowsOf({ name, members }, latest) {
  const node = { name, members, figures: figuresOf(members, latest), isMember: false };
  const memberRow = (/** @type {Member} */ it) => ({
    name: it.name,
    members: [it],
    figures: figuresOf([it], node.figures),
    isMember: true,
  });
  return members.length > 1 ? [node, ...members.map(memberRow)] : [node];
}

/** @param {Server[]} servers */
function nodeTable(servers) {
  /** @type {(figure: (it: NodeSample) => number | undefined, format: typeof size, combine?: typeof total) => (row: Row) => string} */
  const show =
    (figure, format, combine = total) =>
    ({ figures }) => {
      const value = combine(figures, figure);
      return value === null ? NONE : format(value);
    };
  /** @type {(row: Row, field: "leaders" | "replicas") => number} */
  const shards = ({ members }, field) => members.reduce((sum, it) => sum + it[field], 0);
  const latest = latestFigures();
  return table(
    servers.flatMap((server) => rowsOf(server, latest)),
    [
      { title: "Node", cell: (it) => (it.isMember ? memberCell(it.members[0]) : nameCell(it)) },
      { title: "State", kind: "nowrap", cell: rowState },
      { title: "Uptime", kind: "number", cell: show((it) => it.uptime_ms, duration, highest) },
      { title: "Leads", kind: "number", cell: (it) => integer(shards(it, "leaders")) },
      { title: "Replicas", kind: "number", cell: (it) => integer(shards(it, "replicas")) },
      { title: "Keys", kind: "number", cell: show((it) => it.keys, compact) },
      { title: "Requests/s", kind: "number", cell: show((it) => it.rates?.requests, compact) },
      { title: "Memory", cell: memoryCell },
      { title: "Disk", kind: "number", cell: show((it) => it.disk_used_bytes, size) },
      allows("admin") && {
        title: "Actions",
        kind: "buttons",
        cell: (it) =>
          !it.isMember &&
          (shards(it, "replicas") > 0
            ? rowButton("Drain", it.name, () => drain(it.name))
            : rowButton("Remove", it.name, () => removeNode(it.name))),
      },
    ],
    ({ name, isMember }) => ({
      key: `${isMember ? "member" : "node"} ${name}`,
      kind: [isMember && "member", isDown(name) && "down"].filter(Boolean).join(" ") || false,
    }),
  );
}

/** @param {Row} row */
function nameCell({ name, members }) {
  const [{ client_address, zone, weight, placement_voter }] = members;
  const title = h(
    "strong",
    { class: "name" },
    !hasManyNodes() && h("span", { class: `swatch ${colorOf(name)}` }),
    name,
  );
  const hasLearners = cluster.servers.some((it) => it.members[0].placement_voter === false);
  const details = [
    members.length > 1 ? count(members.length, "member") : client_address,
    zone && `zone ${zone}`,
    (weight ?? 1) > 1 && `weight ${weight}`,
    placement_voter && hasLearners && "placement voter",
  ];
  return [title, h("div", { class: "muted detail" }, details.filter(Boolean).join(", "))];
}

/** @param {Member} member */
function memberCell({ name, client_address }) {
  return [h("div", {}, name), h("div", { class: "muted detail" }, client_address)];
}

/** @param {Row} row */
function memoryCell({ figures, isMember }) {
  const [used, max] = [total(figures, (it) => it.memory_used_bytes), memoryMax(figures)];
  if (used === null || max === null) return NONE;
  return isMember ? size(used) : usage(used, max, `${size(used)} of ${size(max)}`);
}

/** @param {Row} row */
function rowState({ members }) {
  const up = members.filter(isUp).length;
  if (up === 0 || up === members.length) return stateCell(members[0]);
  return badge("warn", `${up} of ${members.length} up`);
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
