// The key browser: a search beside the selected key. The URL's query holds both.

/** @import { Keyspace, Route, View } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
import { field, input, select } from "../components/fields.js";
import { keyDetail } from "../components/key-detail.js";
import { createKey } from "../components/key-forms.js";
import { KeyList } from "../components/key-list.js";
import { keyspaceOptions } from "../components/keyspace-options.js";
import { live } from "../components/live.js";
import { button, createButton, empty, pageHeader } from "../components/widgets.js";
import { request } from "../lib/api.js";
import { escapeKey, parseKey } from "../lib/bytes.js";
import { h, patch, replace } from "../lib/dom.js";
import { link } from "../lib/route.js";
import { parseSearch } from "../lib/search.js";
import { allowsBrowsing, allowsSomeKeys } from "../lib/session.js";

/**
 * @param {AbortSignal} signal
 * @param {Route} initial
 * @returns {View}
 */
export function keysPage(signal, initial) {
  const [chooser, content] = [select([]), h("div")];
  /** @type {Keyspace[]} */
  let keyspaces = [];
  /** @type {{keyspace: Keyspace, stop: AbortController, update: (route: Route) => void} | null} */
  let shown = null;
  let route = initial;
  const show = () => {
    const name = route.query.get("keyspace") ?? keyspaces.at(0)?.name;
    const keyspace = keyspaces.find((it) => it.name === name);
    if (chooser.value !== name) chooser.value = name ?? "";
    if (shown && keyspace?.name === shown.keyspace.name) {
      // The open browser sees altered settings, such as the default TTL.
      Object.assign(shown.keyspace, keyspace);
      return;
    }
    shown?.stop.abort();
    shown = null;
    if (!keyspace) {
      return replace(
        content,
        h(
          "div",
          { class: "card" },
          empty("No such keyspace", "It does not exist, or your roles do not allow it."),
        ),
      );
    }
    const stop = new AbortController();
    const { element, update } = browser(AbortSignal.any([signal, stop.signal]), keyspace);
    shown = { keyspace, stop, update };
    replace(content, element);
    update(route);
  };
  const load = () => request("GET", "/keyspaces", { signal });
  const region = live(signal, load, (/** @type {{keyspaces: Keyspace[]}} */ body) => {
    keyspaces = body.keyspaces.filter((keyspace) => allowsBrowsing(keyspace.name));
    patch(chooser, keyspaceOptions(keyspaces));
    show();
    return null;
  });
  chooser.onchange = () => (location.hash = link("keys", { keyspace: chooser.value }));
  const header = pageHeader(
    "Keys",
    "Find, view and edit the keys of a keyspace.",
    field("Keyspace", chooser),
  );
  const update = (/** @type {Route} */ next) => {
    route = next;
    region.redraw();
    shown?.update(route);
  };
  return {
    element: h("div", { class: "page" }, header, h("div", {}, region.element, content)),
    update,
  };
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
