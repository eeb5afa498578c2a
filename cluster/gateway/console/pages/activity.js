// The hottest keys of the cluster, and the recent events and the slow requests of the node that
// serves the console.

/** @import { ClusterEvent, HotKey, SlowRequest, View } from "../types.js" */
/** @import { Child } from "../lib/dom.js" */
import { segmented } from "../components/fields.js";
import { live } from "../components/live.js";
import { paginate, table } from "../components/table.js";
import { badge, card, empty, message, notice, pageHeader } from "../components/widgets.js";
import { request } from "../lib/api.js";
import { bytesField, escapeKey, escapeText } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { dateTime, integer, latency } from "../lib/format.js";
import { link } from "../lib/route.js";

const PAGE_SIZE = 10;

/**
 * @param {AbortSignal} signal
 * @returns {View}
 */
export function activityPage(signal) {
  let showsAll = true;
  const isShown = (/** @type {ClusterEvent} */ event) => showsAll || toneOf(event) !== "plain";
  const events = pagedList(signal, "/events", (body) => body.events.filter(isShown), eventTable);
  const slow = pagedList(signal, "/slow-requests", (body) => body.requests, slowTable);
  const filter = segmented("Events to list", ["All", "Warnings"], "All", (value) => {
    showsAll = value === "All";
    events.redraw();
  });
  const header = pageHeader(
    "Activity",
    "The hottest keys of the cluster, and what this node has recorded since it started. Slow requests are those of its first member if it runs several.",
  );
  const hot = live(signal, () => request("GET", "/hot-keys", { signal }), hotKeyTable);
  const cards = [
    card("Hottest keys of the last minute", null, hot.element),
    card("Cluster events", filter, events.element),
    card("Slow requests", null, slow.element),
  ];
  return { element: h("div", { class: "page" }, header, cards) };
}

/**
 * @template Row
 * @param {AbortSignal} signal
 * @param {string} resource
 * @param {(body: any) => Row[]} rowsOf
 * @param {(rows: Row[]) => HTMLElement} render
 */
function pagedList(signal, resource, rowsOf, render) {
  let page = 0;
  /** @type {(body: unknown) => Child} */
  const draw = (body) => {
    const { rows, controls } = paginate(rowsOf(body), page, PAGE_SIZE, (next) => {
      page = next;
      region.redraw();
    });
    return [render(rows), controls];
  };
  const region = live(signal, () => request("GET", resource, { signal }), draw);
  return region;
}

/** @param {{keys: HotKey[], missing_nodes: string[]}} report */
function hotKeyTable({ keys, missing_nodes: missing }) {
  const warning =
    missing.length !== 0 &&
    notice("warn", `No answer from ${missing.join(", ")}, whose clients are not counted.`);
  if (keys.length === 0)
    return [warning, empty("No hot keys", "No key that you may list was used in the last minute.")];
  const rows = keys.map((it) => ({
    ...it,
    name: escapeKey(bytesField(it, "key") ?? new Uint8Array()),
  }));
  const keyLink = (/** @type {HotKey & {name: string}} */ { keyspace, name }) =>
    h("a", { class: "mono", href: link("keys", { keyspace, key: name }) }, name || "empty key");
  return [
    warning,
    table(
      rows,
      [
        { title: "Key", kind: "wide", cell: keyLink },
        { title: "Keyspace", kind: "nowrap", cell: (it) => it.keyspace },
        { title: "Reads", kind: "number", cell: (it) => integer(it.reads) },
        { title: "Writes", kind: "number", cell: (it) => integer(it.writes) },
      ],
      (it) => ({ key: `${it.keyspace} ${it.name}` }),
    ),
  ];
}

/** @param {ClusterEvent} event */
function toneOf({ level }) {
  return /^error/i.test(level) ? "bad" : /^warn/i.test(level) ? "warn" : "plain";
}

/** @param {ClusterEvent[]} events */
function eventTable(events) {
  if (events.length === 0) return empty("No events");
  const details = (/** @type {ClusterEvent} */ { fields }) =>
    Object.entries(fields ?? {})
      .map(([name, value]) => escapeText(`${name}=${value}`))
      .join("  ");
  return table(
    events,
    [
      { title: "Time", kind: "nowrap", cell: (it) => dateTime(it.time_ms) },
      { title: "Level", cell: (it) => badge(toneOf(it), it.level.toLowerCase()) },
      {
        title: "Event",
        kind: "wide",
        cell: (it) => [message(it.message), h("div", { class: "muted detail mono" }, details(it))],
      },
    ],
    ({ id }) => ({ key: id }),
  );
}

/** @param {SlowRequest[]} requests */
function slowTable(requests) {
  if (requests.length === 0)
    return empty("No slow requests", "No request has exceeded the threshold of the slow log.");
  const words = (/** @type {SlowRequest} */ it) =>
    h(
      "span",
      { class: "mono" },
      h("b", {}, escapeText(it.command)),
      escapeText(` ${it.arguments.join(" ")}`),
    );
  return table(
    requests,
    [
      { title: "Time", kind: "nowrap", cell: (it) => dateTime(it.ended_at_ms) },
      { title: "Duration", kind: "number", cell: (it) => latency(it.duration_us) },
      { title: "Request", kind: "wide", cell: words },
      { title: "Client", kind: "nowrap", cell: (it) => it.client },
    ],
    ({ id }) => ({ key: id }),
  );
}
