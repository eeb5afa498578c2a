// The elements of a collection or a stream. The browser holds one page at a time.

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { ElementPage, Item } from "../lib/keys.js" */
import { escapeKey } from "../lib/bytes.js";
import { h, patch } from "../lib/dom.js";
import { integer, size } from "../lib/format.js";
import { readElements } from "../lib/keys.js";
import { messageDialog } from "./dialog.js";
import { table } from "./table.js";
import { valueView } from "./value-view.js";
import { button, errorNotice } from "./widgets.js";

/** The number of bytes of a field or a value that a row shows. */
const PREVIEW_SIZE = 160;
/** The number of fields that an entry of a stream shows. */
const FIELD_COUNT_MAX = 100;

/**
 * @param {AbortSignal} signal
 * @param {Item} item
 * @param {ElementPage} page The first page.
 */
export function collectionView(signal, { keyspace, key }, page) {
  const element = h("section", { class: "elements", "aria-label": "Elements" });
  /** Where each page starts, up to the current one. */
  let starts = [{ token: "", offset: 0 }];
  let isLoading = false;
  const load = async (/** @type {typeof starts} */ wanted) => {
    if (isLoading) return;
    isLoading = true;
    try {
      page = await readElements(keyspace, key, wanted[wanted.length - 1].token, signal);
      starts = wanted;
      draw();
    } catch (error) {
      draw(errorNotice(error));
    } finally {
      isLoading = false;
    }
  };
  /** @param {HTMLElement} [problem] */
  const draw = (problem) => {
    const { offset } = starts[starts.length - 1];
    const end = offset + page.elements.length;
    const next = () => load([...starts, { token: page.next ?? "", offset: end }]);
    const [isFirst, isLast] = [starts.length === 1, page.next === null];
    const range = `${integer(offset + 1)}–${integer(end)} of ${integer(page.length)}`;
    const footer = h(
      "footer",
      {},
      h("span", { class: "muted", role: "status" }, offset < end ? range : "No more elements"),
      button("Previous", () => load(starts.slice(0, -1)), { kind: "small", disabled: isFirst }),
      button("Next", next, { kind: "small", disabled: isLast }),
    );
    const rows = h("div", { "data-key": offset }, elementTable(page, offset));
    patch(element, rows, problem, !(isFirst && isLast) && footer);
  };
  draw();
  return element;
}

/**
 * @param {ElementPage} page
 * @param {number} offset The number of elements in the earlier pages.
 */
function elementTable({ type, elements }, offset) {
  const hasFields = type === "hash" || type === "stream";
  const title = hasFields || type === "list" ? "Value" : "Member";
  // An entry of a stream has a row for each field, and its id in the first.
  const rows = elements.flatMap((it) => {
    const parts = it.fields ?? [it];
    const isCut = FIELD_COUNT_MAX < parts.length;
    const id = isCut ? `${it.id} (${FIELD_COUNT_MAX} of ${integer(parts.length)} fields)` : it.id;
    return parts.slice(0, FIELD_COUNT_MAX).map((part, at) => ({ ...part, id: at ? "" : id }));
  });
  return table(
    rows.map((it, index) => ({ ...it, rank: offset + index })),
    [
      type === "stream" && { title: "ID", kind: "number", cell: (it) => it.id },
      type === "list" && { title: "Index", kind: "number", cell: (it) => String(it.rank) },
      type === "zset" && { title: "Rank", kind: "number", cell: (it) => String(it.rank) },
      hasFields && { title: "Field", cell: (it) => it.field && preview("Field", it.field) },
      { title, kind: "wide", cell: (it) => preview(title, it.value) },
      type === "zset" && { title: "Score", kind: "number", cell: (it) => it.score },
    ],
    ({ rank }) => ({ key: rank }),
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
