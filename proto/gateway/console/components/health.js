// Says whether the cluster is healthy, and what is wrong if it is not.

/** @import { Status } from "../types.js" */
/** @import { Tone } from "./widgets.js" */
import { sentence } from "../lib/api.js";
import { cluster, lacksOnlyLink } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { count, duration, integer } from "../lib/format.js";
import { icon } from "./icons.js";
import { message } from "./widgets.js";

/** @type {Record<string, string>} */
const CONDITION_TITLES = {
  no_quorum: "There is no quorum",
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
};

/** @returns {{tone: Tone, word: string, headline: string}} */
export function health() {
  const { status, error } = cluster;
  if (!status || error) {
    return { tone: "info", word: "Unknown", headline: "The cluster's health is unknown" };
  }
  if (status.healthy) return { tone: "good", word: "Healthy", headline: "The cluster is healthy" };
  if (status.shards_with_leader < status.shards || status.nodes_connected * 2 <= status.nodes) {
    return { tone: "bad", word: "Unavailable", headline: "Some data is unavailable" };
  }
  return { tone: "warn", word: "Degraded", headline: "The cluster needs attention" };
}

/** @param {Status} status */
export function healthPanel(status) {
  const { tone, headline } = health();
  const summary =
    `${status.nodes_connected} of ${count(status.nodes, "node")} ${status.nodes === 1 ? "is" : "are"} up, and ` +
    `${integer(status.shards_with_leader)} of ${count(status.shards, "shard")} have a leader.`;
  const items = problems(status).map(({ title, detail, ms }) =>
    h(
      "li",
      {},
      h("strong", {}, title),
      ms !== undefined && ms >= 1000 && h("span", { class: "muted" }, ` for ${duration(ms)}`),
      h("p", {}, message(detail)),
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
 * Lists the conditions, and the faults that are too recent to have become one.
 * @param {Status} status
 * @returns {{title: string, detail: string, ms?: number}[]}
 */
function problems({ conditions, node, shards, shards_with_leader }) {
  const downTitle = (/** @type {string | null | undefined} */ name) =>
    lacksOnlyLink(name) ? `${node} has no link to ${name}` : `${name} is down`;
  const found = conditions.map(({ kind, peer, message, duration_ms }) => ({
    title:
      kind === "peer_down"
        ? downTitle(peer)
        : (CONDITION_TITLES[kind] ?? kind.replaceAll("_", " ")),
    detail: sentence(message),
    ms: duration_ms,
  }));
  const down = cluster.members
    .filter(({ state }) => state === "down")
    .filter(({ name }) => !conditions.some((it) => it.kind === "peer_down" && it.peer === name))
    .map(({ name }) => ({
      title: downTitle(name),
      detail: lacksOnlyLink(name)
        ? "It is alive according to gossip. Check the network between the two nodes."
        : `\`${node}\` has not heard from it recently. Check its process and the network.`,
    }));
  const leaderless = {
    title: `No leader for ${count(shards - shards_with_leader, "shard")}`,
    detail: "Requests for their keys wait or fail until a leader is elected.",
  };
  const isNew = shards_with_leader < shards && !conditions.some((it) => it.kind === "no_leader");
  return [...down, ...found, ...(isNew ? [leaderless] : [])];
}
