// Polls the cluster's state for all pages, so that the charts keep their history between pages.

/** @import { Member, Status } from "../types.js" */
/** @import { Sample } from "./history.js" */
import { request } from "./api.js";
import { now } from "./clock.js";
import { record } from "./history.js";
import { poll } from "./poll.js";

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 10_000;
/** The number of `series-N` classes in the style sheet. */
const COLOR_COUNT = 7;

const changes = new EventTarget();

export const cluster = {
  /** @type {Status | null} */
  status: null,
  /** @type {Member[]} */
  members: [],
  /** @type {Sample[]} */
  samples: [],
  /** @type {unknown} Why the last poll failed, or null. */
  error: null,
  /** Polls again without waiting. */
  refresh: () => {},
};

/**
 * Polls until the signal is aborted. The user needs the `monitor` permission.
 * @param {AbortSignal} signal
 */
export function watchCluster(signal) {
  Object.assign(cluster, { status: null, members: [], samples: [], error: null });
  const get = (/** @type {string} */ resource) =>
    request("GET", resource, { signal, timeoutMs: TIMEOUT_MS });
  cluster.refresh = poll(signal, INTERVAL_MS, async () => {
    try {
      const [status, members, stats] = await Promise.all(["/status", "/nodes", "/stats"].map(get));
      Object.assign(cluster, { status, members: members.nodes, error: null });
      cluster.members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
      record(cluster.samples, stats.nodes, now());
    } catch (error) {
      if (signal.aborted) return;
      cluster.error = error;
    }
    changes.dispatchEvent(new Event("change"));
  });
}

/**
 * Marks the data as outdated until the next poll succeeds.
 * @param {unknown} error
 */
export function reportFailure(error) {
  cluster.error = error;
  changes.dispatchEvent(new Event("change"));
}

/**
 * Calls `draw` now and after each poll.
 * @param {AbortSignal} signal
 * @param {() => void} draw
 */
export function onClusterChange(signal, draw) {
  changes.addEventListener("change", draw, { signal });
  draw();
}

/** Returns the latest figures of the nodes that are up. */
export function latestFigures() {
  const isUp = (/** @type {string} */ name) =>
    cluster.members.some((member) => member.name === name && member.state === "up");
  return cluster.samples.at(-1)?.nodes.filter((node) => isUp(node.name)) ?? [];
}

/** Returns whether there are too many nodes to give each its own color. */
export function hasManyNodes() {
  return cluster.members.length > COLOR_COUNT;
}

/**
 * Returns whether a member is alive according to gossip, but the console's node has no link to it.
 * @param {string | null | undefined} name
 */
export function lacksOnlyLink(name) {
  const member = cluster.members.find((it) => it.name === name);
  return member?.state === "down" && member.liveness === "alive";
}

/**
 * Returns whether a member is down for more than the console's node.
 * @param {string} name
 */
export function isDown(name) {
  return cluster.members.find((it) => it.name === name)?.state === "down" && !lacksOnlyLink(name);
}

/**
 * Returns the class that gives a node its color.
 * @param {string} name
 */
export function colorOf(name) {
  const index = cluster.members.findIndex((member) => member.name === name);
  return `series-${Math.max(index, 0) % COLOR_COUNT}`;
}

/** @param {string} replication A keyspace's replication mode. */
export function usesConsensus(replication) {
  return replication === "paxos" || replication === "raft";
}
