// The key browser: a search beside the selected key. The URL's query holds both.

/** @import { Keyspace, Route, View } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
import { field, input } from "../components/fields.js";
import { keyDetail } from "../components/key-detail.js";
import { createKey } from "../components/key-forms.js";
import { KeyList } from "../components/key-list.js";
import { keyspacePage } from "../components/keyspace-page.js";
import { button, createButton } from "../components/widgets.js";
import { escapeKey, parseKey } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { link } from "../lib/route.js";
import { parseSearch } from "../lib/search.js";
import { allowsSomeKeys } from "../lib/session.js";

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
  /** @type {{prefix: string | undefined, key: string | null | undefined}} */
  const shown = { prefix: undefined, key: undefined };
  /** @type {(key: string | null, prefix?: string) => string} */
  const href = (key, prefix = shown.prefix) =>
    link("keys", { keyspace: name, prefix: prefix || null, key });
  const list = new KeyList(signal, name, href);
  const detail = keyDetail(signal, keyspace, (item) => list.update(item));
  const open = (/** @type {string} */ key) => {
    if (key === shown.key) detail.show(parseKey(key), true);
    else location.hash = href(key);
  };
  const text = input({ type: "search", class: "mono" });
  const [canScan, canRead] = [allowsSomeKeys("scan", name), allowsSomeKeys("read", name)];
  const onCreated = (/** @type {Bytes} */ key) => {
    list.add(key);
    open(escapeKey(key));
  };
  const typedPrefix = () => (canScan ? escapeKey(parseSearch(text.value).prefix) : text.value);
  const form = h(
    "form",
    { class: "card search", role: "search" },
    field(canScan ? "Key prefix or pattern" : "Key", text),
    canScan && h("button", {}, "Search"),
    canRead && button("Open exact key", () => open(escapeKey(parseKey(text.value)))),
    allowsSomeKeys("write", name) &&
      createButton("Create key", () => createKey(keyspace, typedPrefix(), onCreated)),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    if (!canScan) open(text.value);
    else if (text.value === shown.prefix) list.search(text.value);
    else location.hash = href(null, text.value);
  };
  const update = (/** @type {Route} */ { query }) => {
    const [prefix, key, before] = [query.get("prefix") ?? "", query.get("key"), { ...shown }];
    Object.assign(shown, { prefix, key });
    if (prefix !== before.prefix) {
      text.value = prefix;
      if (canScan) list.search(prefix);
    }
    if (key !== before.key)
      detail.show(key === null ? null : parseKey(key), before.key !== undefined);
    list.select(key);
  };
  const panes = h("div", { class: canScan && "panes" }, canScan && list.element, detail.element);
  return { element: h("div", { class: "page" }, form, panes), update };
}
