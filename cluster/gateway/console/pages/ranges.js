// The ranges of one keyspace with the range partitioner.

/** @import { KeyRange, View } from "../types.js" */
/** @import { Region } from "../components/live.js" */
import { formDialog } from "../components/dialog.js";
import { field, input } from "../components/fields.js";
import { live } from "../components/live.js";
import { table } from "../components/table.js";
import { badge, button, pageHeader, toast } from "../components/widgets.js";
import { path, request } from "../lib/api.js";
import { bytesField, escapeKey, parseKey, toBase64 } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { NONE, integer, size } from "../lib/format.js";

/**
 * @param {AbortSignal} signal
 * @param {string} keyspace The user must have `admin` on it.
 * @returns {View}
 */
export function rangesPage(signal, keyspace) {
  const load = () => request("GET", path`/keyspaces/${keyspace}/ranges`, { signal });
  /** @type {Region} */
  const region = live(signal, load, (body) => rangeTable(body.ranges));
  const header = pageHeader(
    `Ranges of ${keyspace}`,
    "The ranges are in key order, and each ends where the next begins.",
    button("Split", () => splitRange(keyspace).then(region.refresh), { kind: "primary" }),
  );
  return {
    element: h("div", { class: "page" }, header, h("div", { class: "card" }, region.element)),
  };
}

/** @param {KeyRange[]} ranges */
function rangeTable(ranges) {
  return table(
    ranges,
    [
      { title: "Begins at", kind: "wide", cell: startCell },
      { title: "Shard", kind: "number", cell: (it) => String(it.shard) },
      {
        title: "State",
        cell: (it) => {
          if (it.keys === null) return badge("bad", "No answer");
          return it.filling ? badge("warn", "Filling") : badge("good", "Ready");
        },
      },
      { title: "Keys", kind: "number", cell: (it) => (it.keys === null ? NONE : integer(it.keys)) },
      { title: "Size", kind: "number", cell: (it) => (it.bytes === null ? NONE : size(it.bytes)) },
    ],
    ({ shard }) => ({ key: shard }),
  );
}

/** @param {KeyRange} range */
function startCell(range) {
  const start = bytesField(range, "start");
  return start?.length
    ? h("div", { class: "mono subject" }, escapeKey(start))
    : h("span", { class: "muted" }, "The lowest key");
}

/** @param {string} keyspace */
async function splitRange(keyspace) {
  const key = input({ required: true, class: "mono" });
  const content = [
    h("p", {}, "A split cannot be undone, and a transaction cannot span two ranges."),
    field("Split key", key, "The new range begins at this key. Write any byte as \\xNN."),
  ];
  const submit = () =>
    request("POST", path`/keyspaces/${keyspace}/split`, {
      json: { key_base64: toBase64(parseKey(key.value)) },
    });
  if (await formDialog({ title: `Split ${keyspace}`, content, action: "Split", submit })) {
    toast("The range exists. Its keys move in the background.");
  }
}
