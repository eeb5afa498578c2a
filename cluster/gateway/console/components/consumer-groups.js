// The consumer groups of a stream, with their lag, consumers and pending entries.

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Item } from "../lib/keys.js" */
import { escapeKey } from "../lib/bytes.js";
import { pairs, run } from "../lib/commands.js";
import { h, replace } from "../lib/dom.js";
import { NONE, duration, integer } from "../lib/format.js";
import { messageDialog } from "./dialog.js";
import { table } from "./table.js";
import { errorNotice, loading, rowButton } from "./widgets.js";

const PENDING_COUNT = 50;

/** @type {(flat: any[]) => Record<string, any>} */
const record = (flat) =>
  Object.fromEntries(
    pairs(flat).map(([name, value]) => [typeof name === "string" ? name : escapeKey(name), value]),
  );
const number = (/** @type {bigint | null} */ it) => (it === null ? NONE : integer(Number(it)));
const byName = (/** @type {Record<string, any>} */ it) => ({ key: escapeKey(it.name) });

/**
 * @param {AbortSignal} signal
 * @param {Item} item
 */
export function consumerGroups(signal, item) {
  const element = h("section", { class: "elements", "aria-label": "Consumer groups" });
  const draw = (/** @type {any[][]} */ groups) =>
    groups.length > 0 &&
    table(
      groups.map(record),
      [
        { title: "Consumer group", kind: "wide", cell: (it) => escapeKey(it.name) },
        { title: "Consumers", kind: "number", cell: (it) => number(it.consumers) },
        { title: "Pending", kind: "number", cell: (it) => number(it.pending) },
        { title: "Lag", kind: "number", cell: (it) => number(it.lag) },
        {
          title: "Actions",
          kind: "buttons",
          cell: (it) => rowButton("Show", escapeKey(it.name), () => showGroup(item, it.name)),
        },
      ],
      byName,
    );
  run(item.keyspace, ["XINFO", "GROUPS", item.key], signal)
    .then(draw, errorNotice)
    .then((content) => replace(element, content));
  return element;
}

/**
 * @param {Item} item
 * @param {Bytes} name
 */
async function showGroup({ keyspace, key }, name) {
  const body = h("div", { class: "stack" }, loading());
  messageDialog(`Consumer group ${escapeKey(name)}`, body).classList.add("wide");
  try {
    /** @type {any[][][]} */
    const [consumers, pending] = await Promise.all([
      run(keyspace, ["XINFO", "CONSUMERS", key, name]),
      run(keyspace, ["XPENDING", key, name, "-", "+", PENDING_COUNT]),
    ]);
    replace(
      body,
      table(
        consumers.map(record),
        [
          { title: "Consumer", kind: "wide", cell: (it) => escapeKey(it.name) },
          { title: "Pending", kind: "number", cell: (it) => number(it.pending) },
          { title: "Idle", kind: "number", cell: (it) => duration(Number(it.idle)) },
        ],
        byName,
      ),
      h("h3", {}, `The oldest pending entries, up to ${PENDING_COUNT}`),
      table(
        pending,
        [
          { title: "ID", kind: "nowrap", cell: (it) => escapeKey(it[0]) },
          { title: "Consumer", kind: "wide", cell: (it) => escapeKey(it[1]) },
          { title: "Idle", kind: "number", cell: (it) => duration(Number(it[2])) },
          { title: "Deliveries", kind: "number", cell: (it) => number(it[3]) },
        ],
        (it) => ({ key: escapeKey(it[0]) }),
      ),
    );
  } catch (error) {
    replace(body, errorNotice(error));
  }
}
