// One key: its metadata, its value, elements or siblings, and the actions that the user may take.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Item, Sibling } from "../lib/keys.js" */
/** @import { Position } from "./collection-view.js" */
import { escapeKey } from "../lib/bytes.js";
import { now } from "../lib/clock.js";
import { h, replace } from "../lib/dom.js";
import { count, dateTime, duration, size, typeName } from "../lib/format.js";
import { readItem } from "../lib/keys.js";
import { allowsKey } from "../lib/session.js";
import { collectionView, firstPosition } from "./collection-view.js";
import { consumerGroups } from "./consumer-groups.js";
import { addElement } from "./element-forms.js";
import { deleteKey, editKey, editTtl, keepSibling, renameKey } from "./key-forms.js";
import { valueView } from "./value-view.js";
import { button, empty, errorNotice, loading, notice } from "./widgets.js";

/** @typedef {(change: Promise<boolean>) => Promise<void>} After Reloads the key after a dialog. */

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 * @param {(item: Item) => void} onRead Called after each read, also if the key does not exist.
 * @param {(old: Bytes, key: Bytes) => void} onRenamed
 */
export function keyDetail(signal, keyspace, onRead, onRenamed) {
  const element = h("section", { class: "card key-detail", "aria-label": "Selected key" });
  let stop = new AbortController();
  /** @type {(key: Bytes | null, takesFocus: boolean, position?: Position) => Promise<void>} */
  const show = async (key, takesFocus, position = firstPosition()) => {
    stop.abort();
    stop = new AbortController();
    const current = AbortSignal.any([signal, stop.signal]);
    if (!key)
      return replace(
        element,
        empty("No key is selected", "Choose a key, or enter its name and open it."),
      );
    const title = h(
      "h2",
      { class: "mono", tabindex: -1 },
      escapeKey(key) || h("em", {}, "empty key"),
    );
    const [actions, body] = [h("div", { class: "actions" }), h("div", {}, loading())];
    replace(element, h("header", {}, title, actions), body);
    if (takesFocus) title.focus();
    if (!allowsKey("read", keyspace.name, key))
      return replace(body, empty("Your roles do not allow reading this key"));
    const reload = button("Reload", () => show(key, true, position), { kind: "small" });
    /** @type {After} */
    const after = async (change) => {
      if ((await change) && !current.aborted) await show(key, true, position);
    };
    try {
      const item = await readItem(keyspace.name, key, current);
      const rename = async () => {
        let renamed = /** @type {Bytes | null} */ (null);
        const wasAttempted = await renameKey(item, (it) => (renamed = it));
        if (renamed && !current.aborted) onRenamed(key, renamed);
        else await after(Promise.resolve(wasAttempted));
      };
      replace(actions, reload, itemActions(keyspace, item, after, rename));
      replace(body, content(current, keyspace, item, after, position));
      onRead(item);
    } catch (error) {
      replace(actions, reload);
      replace(body, errorNotice(error));
    }
  };
  return { element, show };
}

/**
 * @param {Keyspace} keyspace
 * @param {Item} item
 * @param {After} after
 * @param {() => Promise<void>} rename
 */
function itemActions(keyspace, item, after, rename) {
  const hasConflict = isInConflict(item);
  const canWrite = allowsKey("write", keyspace.name, item.key);
  const canDelete = allowsKey("delete", keyspace.name, item.key);
  if (!item.value && !item.collection && !hasConflict) return [];
  const type = item.collection?.type;
  const isMultiMaster = keyspace.replication === "multi-master";
  return [
    canWrite &&
      type &&
      button("Add element", () => after(addElement({ ...item, type, isMultiMaster })), {
        kind: "small",
      }),
    canWrite &&
      !type &&
      button(hasConflict ? "Merge" : "Edit", () => after(editKey(keyspace, item)), {
        kind: "small",
      }),
    canWrite &&
      !hasConflict &&
      button("Set TTL", () => after(editTtl(keyspace, item)), { kind: "small" }),
    canWrite && canDelete && !isMultiMaster && button("Rename", rename, { kind: "small" }),
    canDelete && button("Delete", () => after(deleteKey(item)), { kind: "small destructive" }),
  ];
}

/** @param {Item} item */
function isInConflict({ siblings }) {
  return siblings.length > 1 && siblings.some((sibling) => sibling.value);
}

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 * @param {Item} item
 * @param {After} after
 * @param {Position} position
 */
function content(signal, keyspace, item, after, position) {
  const { value, version, expiresAtMs, siblings, collection } = item;
  if (collection) {
    const summary = factList({
      Type: typeName(collection.type),
      Size: count(collection.length, "element"),
      Expires: expiry(collection.expiresAtMs),
    });
    const isMultiMaster = keyspace.replication === "multi-master";
    return [
      summary,
      collection.type === "stream" && consumerGroups(signal, item),
      collectionView(signal, { ...item, ...collection, isMultiMaster }, position, after),
    ];
  }
  if (isInConflict(item)) {
    const title = h("strong", {}, `This key has ${count(siblings.length, "sibling")}. `);
    const text = "They were written concurrently, and all are kept until one write replaces them.";
    return [
      notice("warn", title, text),
      siblings.map((sibling, index) => siblingView(keyspace, item, sibling, index + 1, after)),
    ];
  }
  if (!value) return empty("This key does not exist", "It may have expired or been deleted.");
  const written = siblings.at(0)?.writtenAtMs;
  const facts = {
    Type: typeName("string"),
    Size: size(value.length),
    Expires: expiry(expiresAtMs),
    Version: version,
    Written: written && dateTime(written),
  };
  return [factList(facts), valueView(value)];
}

/**
 * @param {Keyspace} keyspace
 * @param {Item} item
 * @param {Sibling} sibling
 * @param {number} number
 * @param {After} after
 */
function siblingView(keyspace, item, sibling, number, after) {
  const { value, writtenAtMs, expiresAtMs } = sibling;
  const keep = () => after(value ? keepSibling(item, value, expiresAtMs, number) : deleteKey(item));
  const canKeep = allowsKey(value ? "write" : "delete", keyspace.name, item.key);
  return h(
    "section",
    { class: "sibling", "aria-label": `Sibling ${number}` },
    h(
      "div",
      { class: "actions spread" },
      h("h3", {}, `Sibling ${number}`),
      canKeep && button("Keep this one", keep, { kind: "small" }),
    ),
    factList({
      Written: dateTime(writtenAtMs),
      Size: value && size(value.length),
      Expires: value && expiry(expiresAtMs),
    }),
    value
      ? valueView(value)
      : h("p", { class: "muted" }, "This sibling is a delete, or has expired."),
  );
}

/** @param {Record<string, string | 0 | null | undefined>} facts */
function factList(facts) {
  const entries = Object.entries(facts).map(([name, text]) =>
    text ? h("div", {}, h("dt", {}, name), h("dd", {}, text)) : null,
  );
  return h("dl", { class: "facts" }, entries);
}

/** @param {number | null} atMs */
function expiry(atMs) {
  return atMs === null ? "Never" : `${dateTime(atMs)} (in ${duration(atMs - now())})`;
}
