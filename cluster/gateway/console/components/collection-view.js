// The elements of a collection or a stream. The browser holds one page at a time.

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Collection, Found, Query } from "../lib/collections.js" */
/** @import { After } from "./key-detail.js" */
import { escapeKey } from "../lib/bytes.js";
import { findElements, hasFieldTtls } from "../lib/collections.js";
import { h, patch, replace } from "../lib/dom.js";
import { count, integer, size, timeLeft } from "../lib/format.js";
import { allowsKey } from "../lib/session.js";
import { messageDialog } from "./dialog.js";
import { deleteElement, editElement, editFieldTtl } from "./element-forms.js";
import { field, input, select } from "./fields.js";
import { table } from "./table.js";
import { valueView } from "./value-view.js";
import { button, errorNotice, loading } from "./widgets.js";

/** The number of bytes of a field or a value that a row shows. */
const PREVIEW_SIZE = 160;
/** The number of fields that an entry of a stream shows. */
const FIELD_COUNT_MAX = 100;

/** @typedef {Query & {starts: string[]}} Position `starts` ends with that of the current page. */

/** @returns {Position} */
export function firstPosition() {
  return { text: "", isReversed: false, starts: [""] };
}

/**
 * @param {AbortSignal} signal
 * @param {Collection & {length: number}} collection
 * @param {Position} position It is kept current, so that a reload shows the same page.
 * @param {After} after
 */
export function collectionView(signal, collection, position, after) {
  const [rows, problem] = [h("div", {}, loading()), h("div", { role: "alert" })];
  let stop = new AbortController();
  const load = async (/** @type {Partial<Position>} */ change) => {
    stop.abort();
    stop = new AbortController();
    const [current, wanted] = [AbortSignal.any([signal, stop.signal]), { ...position, ...change }];
    const { starts } = wanted;
    replace(problem, wanted.text && loading("Searching…"));
    try {
      const { elements, next } = await findElements(
        collection,
        wanted,
        starts.at(-1) ?? "",
        current,
      );
      Object.assign(position, wanted);
      const shown = `${integer(elements.length)} of ${count(collection.length, "element")}`;
      const footer = h(
        "footer",
        {},
        h(
          "span",
          { class: "muted", role: "status" },
          `Page ${starts.length}: ${shown}`,
          next && wanted.text && ", more to search",
        ),
        button("Previous", () => load({ starts: starts.slice(0, -1) }), {
          kind: "small",
          disabled: starts.length === 1,
        }),
        button("Next", () => load({ starts: [...starts, next ?? ""] }), {
          kind: "small",
          disabled: next === null,
        }),
      );
      patch(
        rows,
        h("div", { "data-key": JSON.stringify(wanted) }, elementTable(collection, elements, after)),
        footer,
      );
      replace(problem);
    } catch (error) {
      if (!current.aborted) replace(problem, errorNotice(error));
    }
  };
  load({});
  return h(
    "section",
    { class: "elements", "aria-label": "Elements" },
    queryForm(collection.type, position, load),
    problem,
    rows,
  );
}

/**
 * @param {string} type
 * @param {Position} position
 * @param {(position: Position) => void} load
 */
function queryForm(type, position, load) {
  const text = input({ type: "search", class: "mono", value: position.text });
  const start = input({
    value: position.starts[0],
    pattern: type === "stream" ? "\\d+(-\\d+)?" : "-?\\d+",
  });
  const order = select(["Forward", "Reverse"], position.isReversed ? "Reverse" : "Forward");
  const unit = { list: "index", zset: "rank", stream: "ID" }[type];
  const form = h(
    "form",
    { class: "search" },
    field("Contains", text),
    unit && [field(`From ${unit}`, start), field("Order", order)],
    h("button", {}, "Find"),
  );
  order.onchange = () => form.requestSubmit();
  form.onsubmit = (event) => {
    event.preventDefault();
    load({ text: text.value, isReversed: order.value === "Reverse", starts: [start.value] });
  };
  return form;
}

/**
 * @param {Collection} collection
 * @param {Found[]} elements
 * @param {After} after
 */
function elementTable(collection, elements, after) {
  const { keyspace, key, type } = collection;
  const actions = (/** @type {Found} */ it) => [
    type !== "stream" &&
      button("Edit", () => after(editElement(collection, it)), { kind: "small" }),
    hasFieldTtls(collection) &&
      button("TTL", () => after(editFieldTtl(collection, it)), { kind: "small" }),
    button("Remove", () => after(deleteElement(collection, it)), { kind: "small" }),
  ];
  const hasFields = type === "hash" || type === "stream";
  const title = hasFields || type === "list" ? "Value" : "Member";
  // An entry of a stream has a row for each field, and its id in the first.
  const rows = elements.flatMap((it) => {
    const parts = it.fields ?? [it];
    const isCut = FIELD_COUNT_MAX < parts.length;
    const id = isCut ? `${it.id} (${FIELD_COUNT_MAX} of ${integer(parts.length)} fields)` : it.id;
    return parts
      .slice(0, FIELD_COUNT_MAX)
      .map((part, at) => ({ ...part, id: at ? "" : id, rank: it.rank, element: !at && it }));
  });
  return table(
    rows.map((it, index) => ({ ...it, index })),
    [
      type === "stream" && { title: "ID", kind: "number", cell: (it) => it.id },
      type === "list" && { title: "Index", kind: "number", cell: (it) => String(it.rank) },
      type === "zset" && { title: "Rank", kind: "number", cell: (it) => String(it.rank) },
      hasFields && { title: "Field", cell: (it) => it.field && preview("Field", it.field) },
      { title, kind: "wide", cell: (it) => preview(title, it.value) },
      type === "zset" && { title: "Score", kind: "number", cell: (it) => it.score },
      hasFieldTtls(collection) && {
        title: "TTL",
        kind: "number",
        cell: (it) => it.element && timeLeft(it.element.expiresAtMs),
      },
      allowsKey("write", keyspace, key) && {
        title: "Actions",
        kind: "buttons",
        cell: (it) => it.element && actions(it.element),
      },
    ],
    ({ index }) => ({ key: index }),
  );
}

/**
 * Returns a button with the first bytes, which opens them all in a dialog.
 * @param {string} title
 * @param {Bytes} bytes
 */
function preview(title, bytes) {
  let end = PREVIEW_SIZE;
  // A cut within a UTF-8 sequence would show valid text as invalid bytes.
  while (end < PREVIEW_SIZE + 3 && (bytes[end] & 0xc0) === 0x80) end++;
  const onclick = () => messageDialog(title, valueView(bytes)).classList.add("wide");
  return h(
    "button",
    { type: "button", class: "preview", "aria-haspopup": "dialog", onclick },
    escapeKey(bytes.subarray(0, end)) || h("em", {}, "empty"),
    end < bytes.length && h("span", { class: "muted" }, `… (${size(bytes.length)})`),
  );
}
