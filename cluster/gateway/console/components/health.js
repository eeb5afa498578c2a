// Says whether the cluster is healthy, and what is wrong if it is not.

/** @import { Condition, Status } from "../types.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Tone } from "./widgets.js" */
import { sentence } from "../lib/api.js";
import {
  cluster,
  countNodes,
  hasFurtherMembers,
  isDown,
  lacksOnlyLink,
  serverName,
} from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { count, duration, integer } from "../lib/format.js";
import { icon } from "./icons.js";
import { message } from "./widgets.js";

/** How many messages of one problem are shown before the user expands it. */
const MESSAGE_COUNT_MAX = 2;
const NAME_COUNT_MAX = 4;

/** @type {Record<string, string>} */
const CONDITION_TITLES = {
  no_quorum: "A node has no quorum",
  no_leader: "Some shards have no leader",
  peer_refused: "A node was refused",
  waiting_for_member: "The cluster is waiting for a node",
  join_blocked: "A node cannot join",
  disk_full: "A disk is full",
  disk_stalled: "A disk is stalled",
  memory_full: "A memory budget is full",
  data_damaged: "Data is damaged",
  clock_skew: "The clocks differ",
  settings_differ: "The nodes' settings differ",
  certificate_expiring: "A certificate is about to expire",
};

/** @returns {{tone: Tone, word: string, headline: string}} */
export function health() {
  const { status, error } = cluster;
  if (!status || error) {
    return { tone: "info", word: "Unknown", headline: "The cluster's health is unknown" };
  }
  if (status.healthy) return { tone: "good", word: "Healthy", headline: "The cluster is healthy" };
  const { up, all } = countNodes(status);
  if (status.shards_with_leader < status.shards || up * 2 <= all) {
    return { tone: "bad", word: "Unavailable", headline: "Some data is unavailable" };
  }
  return { tone: "warn", word: "Degraded", headline: "The cluster needs attention" };
}

/** @param {Status} status */
export function healthPanel(status) {
  const { tone, headline } = health();
  const { up, all } = countNodes(status);
  const members = hasFurtherMembers() ? ` and ${status.nodes_connected} of ${status.nodes} members` : "";
  const summary =
    `${up} of ${count(all, "node")}${members} ${status.nodes === 1 ? "is" : "are"} up, and ` +
    `${integer(status.shards_with_leader)} of ${count(status.shards, "shard")} have a leader.`;
  const items = problems(status).map(({ key, title, detail, ms }) =>
    h(
      "li",
      { "data-key": key },
      h("strong", {}, title),
      ms !== undefined && ms >= 1000 && h("span", { class: "muted" }, ` for ${duration(ms)}`),
      detail,
    ),
  );
  return h(
    "section",
    { class: `health ${tone}`, "aria-label": "Health" },
    icon(tone),
    h("div", { class: "headline" }, h("h2", {}, headline), !cluster.error && h("p", {}, summary)),
    !cluster.error && items.length > 0 && h("ul", {}, items),
  );
}

/**
 * Lists the conditions by kind, and the faults that are too recent to have become one.
 * @param {Status} status
 * @returns {{key: string, title: string, detail: Child, ms?: number}[]}
 */
function problems({ conditions, node, shards, shards_with_leader }) {
  const { compare } = new Intl.Collator("en", { numeric: true });
  const allDown = firstMembers().filter(({ name }) => isDown(name));
  const summarized = new Set(allDown.length > NAME_COUNT_MAX ? allDown.map((it) => it.name) : []);
  const sorted = conditions
    .filter(({ kind, peer }) => kind !== "peer_down" || !summarized.has(serverName(peer ?? "")))
    .toSorted((a, b) => compare(a.node, b.node));
  // One node with a wrong clock or setting reports every peer, which is still one problem.
  const groups = Map.groupBy(sorted, ({ kind, peer }) =>
    kind === "peer_down" ? `${kind} ${peer}` : kind,
  );
  const found = Array.from(groups, ([key, group]) => ({
    key,
    title: titleOf(group),
    detail: reports(group),
    ms: Math.max(...group.map((it) => it.duration_ms)),
  }));
  // A node that is down stands for its members.
  const down = cluster.servers
    .flatMap(({ members }) => (members[0].state === "down" ? [members[0]] : members))
    .filter(({ name }) => !summarized.has(name))
    .filter(({ name, state }) => state === "down" && !groups.has(`peer_down ${name}`))
    .map(({ name }) => {
      const text = lacksOnlyLink(name)
        ? "It is alive according to gossip. Check the network between the two nodes."
        : `\`${node}\` has not heard from it recently. Check its process and the network.`;
      return { key: name, title: downTitle(name, [node]), detail: h("p", {}, message(text)) };
    });
  const leaderless = {
    key: "no_leader",
    title: `No leader for ${count(shards - shards_with_leader, "shard")}`,
    detail: h("p", {}, "Requests for their keys wait or fail until a leader is elected."),
  };
  const isNew = shards_with_leader < shards && !conditions.some((it) => it.kind === "no_leader");
  const outage = summarized.size > 0 ? [outageOf(allDown)] : [];
  return [...outage, ...down, ...found, ...(isNew ? [leaderless] : [])];
}

function firstMembers() {
  return cluster.servers.map(({ members }) => members[0]);
}

/**
 * Lists many nodes that are down as one problem, by zone.
 * @param {typeof cluster.members} down
 */
function outageOf(down) {
  const detail = Array.from(
    Map.groupBy(down, (it) => it.zone),
    ([zone, members]) => {
      const size = firstMembers().filter((it) => it.zone === zone).length;
      const names = members.map((it) => it.name).join(", ");
      return h("p", {}, zone ? `${members.length} of ${size} in zone ${zone}: ${names}` : names);
    },
  );
  return { key: "outage", title: `${count(down.length, "node")} are down`, detail };
}

/** @param {Condition[]} group The reports of one problem. */
function titleOf(group) {
  const [{ kind, peer }] = group;
  if (kind === "peer_down" && peer) return downTitle(peer, reportersOf(group));
  return CONDITION_TITLES[kind] ?? kind.replaceAll("_", " ");
}

/**
 * @param {string} peer
 * @param {string[]} reporters
 */
function downTitle(peer, reporters) {
  if (isDown(peer)) return `${peer} is down`;
  const subject = reporters.length === 1 ? `${reporters[0]} has` : `${reporters.length} nodes have`;
  return `${subject} no link to ${peer}`;
}

/**
 * Shows each distinct message once, with its nodes. A long list is abridged and can be expanded.
 * @param {Condition[]} group
 */
function reports(group) {
  const byMessage = [...Map.groupBy(group, (it) => it.message).values()];
  const line = (/** @type {Condition[]} */ same, /** @type {number} */ nameCountMax) => {
    const names = reportersOf(same);
    const nodes = names.length > nameCountMax ? count(names.length, "node") : names.join(", ");
    const source = h("span", { class: "muted" }, ` Reported by ${nodes}.`);
    return h("p", {}, message(sentence(same[0].message)), source);
  };
  const lines = byMessage.slice(0, MESSAGE_COUNT_MAX).map((same) => line(same, NAME_COUNT_MAX));
  const isAbridged =
    lines.length < byMessage.length || byMessage.some((same) => same.length > NAME_COUNT_MAX);
  if (!isAbridged) return lines;
  const all = byMessage.map((same) => line(same, Infinity));
  return [lines, h("details", {}, h("summary", {}, `All ${count(group.length, "report")}`), all)];
}

/** @param {Condition[]} conditions */
function reportersOf(conditions) {
  return [...new Set(conditions.map((it) => serverName(it.node)))];
}
