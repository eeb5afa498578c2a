// The actions on nodes and shards. Each asks for confirmation, and a move shows its progress.

/** @import { Keyspace, Member, Placement, Shard } from "../types.js" */
import { explain, path, request } from "../lib/api.js";
import {
  cluster,
  groupByServer,
  isDown,
  joinedServers,
  serverName,
  usesConsensus,
} from "../lib/cluster.js";
import { h, patch } from "../lib/dom.js";
import { count, integer } from "../lib/format.js";
import { sleep } from "../lib/poll.js";
import { session } from "../lib/session.js";
import { formDialog, messageDialog } from "./dialog.js";
import { checkboxes, field, input, select } from "./fields.js";
import { message, notice, toast } from "./widgets.js";

/** A rebalance answers only after it has moved the leaders. */
const ACTION_TIMEOUT_MS = 300_000;
/** The node waits for its request timeout if a shard has no leader. */
const SHARDS_TIMEOUT_MS = 120_000;
const PROGRESS_INTERVAL_MS = 1000;

/**
 * @typedef {(text: string, done?: number, total?: number) => void} Report
 * @typedef {{text: string, tone: "good" | "warn" | "bad"}} Outcome
 */

/**
 * @param {string} keyspace
 * @param {AbortSignal} signal
 * @returns {Promise<Shard[]>}
 */
export async function loadShards(keyspace, signal) {
  const options = { signal, timeoutMs: SHARDS_TIMEOUT_MS };
  return (await request("GET", path`/keyspaces/${keyspace}/shards`, options)).shards;
}

export async function addNode() {
  const name = input({ required: true });
  const hint =
    "Then start the node with this name and an empty data directory. The rebalancer gives it replicas, unless it is off or paused.";
  const submit = () => request("POST", "/nodes", { json: { name: name.value.trim() } });
  const content = [
    h("p", {}, "A node of this name will be allowed to join the cluster."),
    field("Node name", name, hint),
  ];
  if (await formDialog({ title: "Add a node", content, action: "Add node", submit })) {
    toast(`\`${name.value.trim()}\` may now join.`);
    cluster.refresh();
  }
}

/** @param {string} name */
export async function removeNode(name) {
  const text =
    "The node leaves the cluster and exits if it is running. It can join again only with an empty data directory.";
  const submit = () => request("DELETE", path`/nodes/${name}`);
  const form = { title: `Remove ${name}?`, content: [h("p", {}, text)], action: "Remove", submit };
  if (await formDialog({ ...form, isDangerous: true })) {
    toast(`\`${name}\` was removed.`);
    cluster.refresh();
  }
}

/** @param {string} name */
export async function drain(name) {
  const text = `All leaderships and replicas move from ${name} to other nodes, while the cluster keeps serving requests. A replica stays if every other node already has one. The node gets no replicas until you choose Rebalance.`;
  if (!(await confirm(`Drain ${name}?`, "Drain", h("p", {}, text)))) return;
  await withProgress(`Draining ${name}`, async (report, signal) => {
    await act(path`/nodes/${name}/drain`, undefined, signal);
    await settle(report, signal, name);
    /** @type {{nodes: Member[]}} */
    const { nodes } = await request("GET", "/nodes", { signal });
    const members = groupByServer(nodes).find((it) => it.name === name)?.members ?? [];
    const left = members.reduce((sum, it) => sum + it.replicas, 0);
    if (left === 0) return { tone: "good", text: `\`${name}\` is drained.` };
    const remedy = "If no other available node can take them, add a node and drain again.";
    return { tone: "warn", text: `\`${name}\` still holds ${count(left, "replica")}. ${remedy}` };
  });
}

export async function rebalance() {
  const names = joinedServers().map((it) => it.name);
  const excluded = checkboxes("Nodes to leave out", names, names.filter(isDown));
  const text =
    "Replicas and then leaders are spread evenly over the nodes, while the cluster keeps serving requests. This releases pinned shards and excluded nodes, including drained ones. A node that you leave out is excluded until you choose Rebalance again.";
  if (!(await confirm("Rebalance the cluster?", "Rebalance", h("p", {}, text), excluded.element)))
    return;
  await withProgress("Rebalancing", async (report, signal) => {
    const json = { without: excluded.read() };
    const { replicas_moved: moved } = await act("/rebalance", json, signal);
    await settle(report, signal);
    // The node spreads the leaders only of shards whose replicas are in place.
    report("Spreading the leaders…");
    await act("/rebalance", json, signal);
    await settle(report, signal);
    return {
      tone: "good",
      text: `The cluster is balanced.${moved ? ` ${count(moved, "replica")} of \`default\` moved.` : ""}`,
    };
  });
}

/** @param {Shard} shard A shard of `default`. */
export async function transferLeadership({ shard, leader, current_replicas: replicas }) {
  const up = cluster.members.filter(({ state }) => state === "up").map(({ name }) => name);
  const others = up.filter((name) => name !== leader && replicas.includes(name));
  const target = select([["", "The most up-to-date replica"], ...others]);
  const text = `The leader is ${leader ?? "unknown"}. Requests for the shard wait briefly during the transfer.`;
  const title = `Transfer the leadership of shard ${shard}?`;
  if (!(await confirm(title, "Transfer", h("p", {}, text), field("New leader", target)))) return;
  await withProgress(`Transferring shard ${shard}`, async (_, signal) => {
    await act(
      path`/keyspaces/default/shards/${shard}/transfer`,
      { to: target.value || undefined },
      signal,
    );
    const next = (await loadShards("default", signal))[shard].leader;
    return {
      tone: "good",
      text: next ? `\`${next}\` now leads shard ${shard}.` : "The transfer is complete.",
    };
  });
}

/**
 * @param {string} title
 * @param {string} action
 * @param {Node[]} content
 */
function confirm(title, action, ...content) {
  return formDialog({ title, content, action, submit: async () => {} });
}

/**
 * @param {string} resource
 * @param {unknown} json
 * @param {AbortSignal} signal
 * @returns {Promise<Placement>}
 */
function act(resource, json, signal) {
  return request("POST", resource, { json, signal, timeoutMs: ACTION_TIMEOUT_MS });
}

/**
 * Runs a task behind a progress dialog. The task continues if the user closes the dialog.
 * @param {string} title
 * @param {(report: Report, signal: AbortSignal) => Promise<Outcome>} task
 */
async function withProgress(title, task) {
  const { signal } = session;
  const status = h("div", { class: "progress", role: "status" });
  const dialog = messageDialog(title, status);
  /** @type {Report} */
  const report = (text, value, max) =>
    patch(
      status,
      h("p", {}, message(text)),
      h("progress", { value, max, "aria-label": title }),
      h("p", { class: "hint" }, "The change continues if you close this dialog."),
    );
  report("Waiting for the cluster…");
  const { tone, text } = await task(report, signal).catch(
    (error) => /** @type {Outcome} */ ({ tone: "bad", text: explain(error) }),
  );
  if (signal.aborted) return;
  cluster.refresh();
  if (dialog.open) patch(status, notice(tone, message(text)));
  else toast(text, tone);
}

/**
 * Waits until the shards of all durable keyspaces are settled. A cache keeps serving while its
 * replicas are missing, so only its shards that are still leaving a drained node are waited for.
 * @param {Report} report
 * @param {AbortSignal} signal
 * @param {string} [drained]
 */
async function settle(report, signal, drained = "") {
  const isDrained = (/** @type {string} */ member) => serverName(member) === drained;
  /** @param {Shard} shard */
  const isLeaving = (shard) =>
    shard.current_replicas.some(isDrained) && !shard.replicas.some(isDrained);
  for (;;) {
    try {
      /** @type {{keyspaces: Keyspace[]}} */
      const { keyspaces } = await request("GET", "/keyspaces", { signal });
      const shards = [];
      for (const { name, replication } of keyspaces) {
        if (usesConsensus(replication) || replication === "multi-master")
          shards.push(...(await loadShards(name, signal)));
        else if (drained && replication === "primary-replica")
          shards.push(...(await loadShards(name, signal)).filter(isLeaving));
      }
      const settled = shards.filter((shard) => shard.settled).length;
      if (settled === shards.length) return;
      report(
        `${integer(settled)} of ${count(shards.length, "shard")} are settled.`,
        settled,
        shards.length,
      );
    } catch (error) {
      signal.throwIfAborted();
      report(`${explain(error)} Retrying…`);
    }
    await sleep(PROGRESS_INTERVAL_MS);
  }
}
