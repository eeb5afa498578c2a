// The key browser: a search beside the selected key. The URL's query holds both.

/** @import { Keyspace, Route, View } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
import { field, input, select } from "../components/fields.js";
import { keyDetail } from "../components/key-detail.js";
import { createKey } from "../components/key-forms.js";
import { KeyList } from "../components/key-list.js";
import { keyspacePage } from "../components/keyspace-page.js";
import { button, createButton } from "../components/widgets.js";
import { escapeKey, parseKey } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { typeName } from "../lib/format.js";
import { TYPES } from "../lib/keys.js";
import { link } from "../lib/route.js";
import { parseSearch } from "../lib/search.js";
import { allowsSomeKeys } from "../lib/session.js";

/**
 * What the URL's query says. An empty type stands for every type, and an empty view for the list.
 * @typedef {object} Selection
 * @property {string} prefix
 * @property {boolean} forcesPattern Whether `prefix` is a pattern even without `*`.
 * @property {string} type
 * @property {string} view
 * @property {string | null} key
 */

/** @type {[string, string][]} */
const TYPE_OPTIONS = ["", ...TYPES].map((it) => [it, it ? typeName(it) : "All types"]);
/** @type {[string, string][]} */
const VIEW_OPTIONS = [
  ["", "List"],
  ["tree", "Tree"],
];

/**
 * @param {AbortSignal} signal
 * @param {Route} initial
 * @returns {View}
 */
export function keysPage(signal, initial) {
  return keyspacePage(
    signal,
    initial,
    ["Keys", "Find, view and edit the keys of a keyspace."],
    browser,
  );
}

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 */
function browser(signal, keyspace) {
  const { name } = keyspace;
  const [canScan, canRead] = [allowsSomeKeys("scan", name), allowsSomeKeys("read", name)];
  /** @type {Selection | null} */
  let shown = null;
  const hrefOf = (/** @type {Partial<Selection>} */ it) => linkTo(name, { ...shown, ...it });
  const search = () => {
    if (canScan && shown) list.search(searchOf(shown), !!shown.view);
  };
  const list = new KeyList(signal, keyspace, hrefOf, () => {
    search();
    if (shown && shown.key !== null) detail.show(parseKey(shown.key), false);
  });
  const open = (/** @type {string} */ key) => {
    if (key === shown?.key) detail.show(parseKey(key), true);
    else location.hash = hrefOf({ key });
  };
  const onCreated = (/** @type {Bytes} */ key) => {
    list.add(key);
    open(escapeKey(key));
  };
  const detail = keyDetail(
    signal,
    keyspace,
    (item) => list.update(item),
    (old, key) => {
      list.remove(old);
      onCreated(key);
    },
  );
  const text = input({ type: "search", class: "mono" });
  const [type, view] = [select(TYPE_OPTIONS), select(VIEW_OPTIONS)];
  const typedPrefix = () =>
    canScan ? escapeKey(searchOf(withText(shown, text.value)).prefix) : text.value;
  const form = h(
    "form",
    { class: "card search", role: "search" },
    field(canScan ? "Key prefix or pattern" : "Key", text),
    canScan && [canRead && field("Type", type), field("View", view), h("button", {}, "Search")],
    canRead && button("Open exact key", () => open(escapeKey(parseKey(text.value)))),
    allowsSomeKeys("write", name) &&
      createButton("Create key", () => createKey(keyspace, typedPrefix(), onCreated)),
  );
  text.oninput = () => list.noteTyped(text.value);
  type.onchange = view.onchange = () => form.requestSubmit();
  form.onsubmit = (event) => {
    event.preventDefault();
    const typed = { ...withText(shown, text.value), type: type.value, view: view.value };
    if (!canScan) open(text.value);
    else if (isSameSearch(typed, shown)) search();
    else location.hash = hrefOf(typed);
  };
  const update = (/** @type {Route} */ { query }) => {
    const [before, next] = [shown, selectionOf(query, canRead)];
    shown = next;
    if (!isSameSearch(next, before)) {
      [text.value, type.value, view.value] = [next.prefix, next.type, next.view];
      search();
    }
    detail.element.hidden = canScan && next.key === null;
    if (next.key !== before?.key)
      detail.show(next.key === null ? null : parseKey(next.key), before !== null);
    list.select(next.key);
  };
  const panes = h("div", { class: canScan && "panes" }, canScan && list.element, detail.element);
  return { element: h("div", { class: "page" }, form, panes), update };
}

/** @type {(keyspace: string, selection: Partial<Selection>) => string} */
function linkTo(keyspace, { prefix, forcesPattern, type, view, key = null }) {
  const search = { prefix: prefix || null, type: type || null, view: view || null };
  return link("keys", { keyspace, ...search, pattern: forcesPattern ? "true" : null, key });
}

/** @type {(query: URLSearchParams, canRead: boolean) => Selection} */
function selectionOf(query, canRead) {
  return {
    prefix: query.get("prefix") ?? "",
    forcesPattern: !!query.get("prefix") && query.get("pattern") === "true",
    type: TYPES.find((it) => canRead && it === query.get("type")) ?? "",
    view: query.get("view") === "tree" ? "tree" : "",
    key: query.get("key"),
  };
}

/**
 * Returns a selection with only this text. The choice of a pattern lasts as long as its text.
 * @type {(shown: Selection | null, text: string) => Selection}
 */
function withText(shown, text) {
  const forcesPattern = text === shown?.prefix && shown.forcesPattern;
  return { prefix: text, forcesPattern, type: "", view: "", key: null };
}

/** @param {Selection} selection */
function searchOf({ prefix, type, forcesPattern }) {
  return parseSearch(prefix, type || null, forcesPattern);
}

/** @type {(a: Selection, b: Selection | null) => boolean} */
function isSameSearch(a, b) {
  const isSameText = a.prefix === b?.prefix && a.forcesPattern === b.forcesPattern;
  return isSameText && a.type === b.type && a.view === b.view;
}
