// Polls the cluster's state for all pages, so that the charts keep their history between pages.

/** @import { Keyspace, Member, Server, Status } from "../types.js" */
/** @import { NodeSample, Sample } from "./history.js" */
import { request } from "./api.js";
import { now } from "./clock.js";
import { highest, record, total } from "./history.js";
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
  /** @type {Server[]} */
  servers: [],
  /** Whether the members of a node share one pool of memory. Otherwise each has the budgets. */
  hasMemoryPool: false,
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
  Object.assign(cluster, { status: null, members: [], servers: [], samples: [], error: null });
  const get = (/** @type {string} */ resource) =>
    request("GET", resource, { signal, timeoutMs: TIMEOUT_MS });
  cluster.refresh = poll(signal, INTERVAL_MS, async () => {
    try {
      const [status, members, stats] = await Promise.all(["/status", "/nodes", "/stats"].map(get));
      const servers = groupByServer(members.nodes);
      if (servers.length < members.nodes.length) {
        /** @type {{keyspaces: Keyspace[]}} */
        const { keyspaces } = await get("/keyspaces");
        cluster.hasMemoryPool = keyspaces.some((it) => it.memory_auto);
      }
      const sorted = servers.flatMap((server) => server.members);
      Object.assign(cluster, { status, servers, members: sorted, error: null });
      record(cluster.samples, stats.nodes, now());
    } catch (error) {
      if (signal.aborted) return;
      cluster.error = error;
    }
    changes.dispatchEvent(new Event("change"));
  });
}

/**
 * Returns the nodes in the order of their names, each with its members in the order of their numbers.
 * @param {Member[]} members
 * @returns {Server[]}
 */
export function groupByServer(members) {
  const { compare } = new Intl.Collator("en", { numeric: true });
  const names = new Set(members.map((it) => it.name));
  const serverOf = (/** @type {Member} */ { name }) => {
    const first = /^(.+)~(?:[1-9]|1[0-5])$/.exec(name)?.[1];
    return first && names.has(first) ? first : name;
  };
  const sorted = members.toSorted((a, b) => compare(a.name, b.name));
  return Array.from(Map.groupBy(sorted, serverOf), ([name, own]) => ({ name, members: own }));
}

/**
 * Returns the name of the node that runs a member.
 * @param {string} member
 */
export function serverName(member) {
  const has = (/** @type {Server} */ it) => it.members.some(({ name }) => name === member);
  return member.includes("~") ? (cluster.servers.find(has)?.name ?? member) : member;
}

/** Returns whether any node runs several members. */
export function hasFurtherMembers() {
  return cluster.servers.length < cluster.members.length;
}

/** Returns the nodes that are part of the cluster. */
export function joinedServers() {
  return cluster.servers.filter(({ members }) => members[0].state !== "pending");
}

/**
 * Counts the nodes. The status counts members.
 * @param {Status} status
 */
export function countNodes(status) {
  if (!hasFurtherMembers()) return { up: status.nodes_connected, all: status.nodes };
  const servers = joinedServers();
  const up = servers.filter(({ members }) => members[0].state === "up");
  return { up: up.length, all: servers.length };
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

/** Returns the latest figures of the members that are up. */
export function latestFigures() {
  const isUp = (/** @type {string} */ name) =>
    cluster.members.some((member) => member.name === name && member.state === "up");
  return cluster.samples.at(-1)?.nodes.filter((node) => isUp(node.name)) ?? [];
}

/**
 * Returns the figures that belong to some members.
 * @param {Member[]} members
 * @param {NodeSample[]} figures
 */
export function figuresOf(members, figures) {
  return figures.filter((it) => members.some(({ name }) => name === it.name));
}

/**
 * Returns the memory that the members of one node may use together. Each reports the whole pool.
 * @param {NodeSample[]} figures
 */
export function memoryMax(figures) {
  return (cluster.hasMemoryPool ? highest : total)(figures, (it) => it.memory_max_bytes);
}

/** Returns whether there are too many nodes to give each its own color. */
export function hasManyNodes() {
  return cluster.servers.length > COLOR_COUNT;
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
  const index = cluster.servers.findIndex((server) => server.name === name);
  return `series-${Math.max(index, 0) % COLOR_COUNT}`;
}

/** @param {string} replication A keyspace's replication mode. */
export function usesConsensus(replication) {
  return replication === "paxos" || replication === "raft";
}
