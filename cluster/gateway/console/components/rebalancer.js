// The state and the settings of the rebalancer. They are polled apart from the cluster's state, so
// that a failure affects nothing else.

/** @import { Rebalancer } from "../types.js" */
/** @import { Region } from "./live.js" */
/** @import { Tone } from "./widgets.js" */
import { explain, request, sentence } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, duration, integer } from "../lib/format.js";
import { link } from "../lib/route.js";
import { allows } from "../lib/session.js";
import { formDialog } from "./dialog.js";
import { TIME_UNITS, field, input, quantity } from "./fields.js";
import { live } from "./live.js";
import { badge, button, card, message, notice, toast } from "./widgets.js";

/** The most pinned shards that are listed by number. */
const LISTED_COUNT_MAX = 32;

/** @type {Record<string, [Tone, string]>} */
const STATES = {
  off: ["info", "Off"],
  paused: ["warn", "Paused"],
  idle: ["good", "Idle"],
  waiting: ["info", "Waiting"],
  moving: ["info", "Moving"],
  blocked: ["bad", "Blocked"],
};

/** @param {AbortSignal} signal */
export function rebalancerCard(signal) {
  /** @type {Region} */
  const region = live(
    signal,
    () => load(signal),
    (rebalancer) => details(rebalancer, region.refresh),
  );
  return card("Rebalancer", null, region.element);
}

/**
 * Returns a line that is shown only while the rebalancer is known to be moving or blocked.
 * @param {AbortSignal} signal
 */
export function rebalancerLine(signal) {
  const render = (/** @type {Rebalancer | null} */ rebalancer) => {
    const line = rebalancer && summary(rebalancer);
    region.element.hidden = !line;
    return line;
  };
  /** @type {Region} */
  const region = live(signal, () => load(signal).catch(() => null), render);
  region.element.hidden = true;
  return region.element;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Rebalancer>}
 */
function load(signal) {
  return request("GET", "/rebalancer", { signal });
}

/** @param {Rebalancer} rebalancer */
function summary({ state, message: text, shards_moving, shards_pending }) {
  if (state !== "moving" && state !== "blocked") return null;
  return notice(
    state === "blocked" ? "warn" : "info",
    h("a", { href: link("nodes") }, h("strong", {}, `The rebalancer is ${state}`)),
    message(sentence(`: ${text}`)),
    state === "moving" &&
      ` ${count(shards_moving, "shard")} moving, ${integer(shards_pending)} pending.`,
  );
}

/**
 * @param {Rebalancer} rebalancer
 * @param {() => void} refresh
 */
function details(rebalancer, refresh) {
  const { state, excluded_nodes: excluded, pinned_shards: pinned } = rebalancer;
  const [tone, title] = STATES[state] ?? ["info", state];
  const unlisted = pinned.length - LISTED_COUNT_MAX;
  const rest = unlisted > 0 ? ` and ${integer(unlisted)} more` : "";
  const facts = [
    ["Shards moving", integer(rebalancer.shards_moving)],
    ["Shards pending", integer(rebalancer.shards_pending)],
    ["Shards blocked", integer(rebalancer.shards_blocked)],
    ["Delay", duration(rebalancer.delay_ms)],
    ["Concurrent moves", `At most ${rebalancer.moves_max}`],
    ["Excluded nodes", excluded.join(", ") || "None"],
    ["Pinned shards", pinned.slice(0, LISTED_COUNT_MAX).join(", ") + rest || "None"],
  ].map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
  const hint =
    "Excluded nodes get no replicas, and pinned shards of `default` keep the replicas or the leader that an operator chose. The Rebalance action releases both.";
  return h(
    "div",
    { class: "rebalancer" },
    h(
      "div",
      { class: "actions" },
      badge(tone, title),
      h("p", {}, message(sentence(rebalancer.message))),
      allows("admin") && controls(rebalancer, refresh),
    ),
    h("dl", { class: "facts" }, facts),
    excluded.length + pinned.length > 0 && h("p", { class: "hint" }, message(hint)),
  );
}

/**
 * @param {Rebalancer} rebalancer
 * @param {() => void} refresh
 */
function controls(rebalancer, refresh) {
  const verb = { off: "Turn on", paused: "Resume" }[rebalancer.state] ?? "Pause";
  const toggle = button(verb, () => setPaused(verb === "Pause").then(refresh), { kind: "small" });
  // With a constant key, the button keeps the focus when its text changes.
  toggle.dataset.key = "toggle";
  const settings = button("Settings", () => configure(rebalancer).then(refresh), { kind: "small" });
  return h("div", { class: "actions" }, toggle, settings);
}

/** @param {boolean} paused */
async function setPaused(paused) {
  try {
    await request("PATCH", "/rebalancer", { json: { paused } });
    toast(`The rebalancer is ${paused ? "paused" : "on"}.`);
  } catch (error) {
    toast(explain(error), "bad");
  }
}

/** @param {Rebalancer} rebalancer */
async function configure({ delay_ms, moves_max }) {
  const delay = quantity("the delay", TIME_UNITS, delay_ms, "minutes");
  delay.amount.required = true;
  const moves = input({ type: "number", required: true, min: 1, max: 256, value: moves_max });
  const content = [
    field(
      "Delay",
      delay.element,
      "How long a node must be down before its replicas are restored elsewhere: 1 second to 30 days.",
    ),
    field("Concurrent moves", moves, "The most shards that move at one time: 1 to 256."),
  ];
  const submit = async () => {
    const json = {
      ...(delay.read() !== delay_ms && { delay_ms: delay.read() }),
      ...(moves.valueAsNumber !== moves_max && { moves_max: moves.valueAsNumber }),
    };
    if (Object.keys(json).length > 0) await request("PATCH", "/rebalancer", { json });
  };
  if (await formDialog({ title: "Rebalancer settings", content, action: "Save", submit })) {
    toast("The settings of the rebalancer were saved.");
  }
}
