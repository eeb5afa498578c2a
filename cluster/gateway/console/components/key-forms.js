// The dialogs that change a key. Each resolves to true if the page should read the key again.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Item } from "../lib/keys.js" */
/** @import { Form } from "./dialog.js" */
import { hasStatus } from "../lib/api.js";
import { compareBytes, escapeKey, parseKey } from "../lib/bytes.js";
import { createCollection } from "../lib/collections.js";
import { run } from "../lib/commands.js";
import { h, replace } from "../lib/dom.js";
import { typeName } from "../lib/format.js";
import { TYPES, absentItem, deleteItem, readItem, writeItem } from "../lib/keys.js";
import { allowsKey } from "../lib/session.js";
import { formDialog } from "./dialog.js";
import { elementEditor, remainingTtl, ttlEditor, valueEditor } from "./editors.js";
import { field, input, select } from "./fields.js";
import { toast } from "./widgets.js";

const MULTI_MASTER_TYPES = ["string", "hash", "set", "zset"];
const KEY_HINT = "Write \\xff for a byte and \\\\ for a backslash.";
const CONFLICT =
  "the key was changed or deleted after you opened it, so nothing was saved. " +
  "Close this dialog to see its current value";

/**
 * @param {Keyspace} keyspace
 * @param {string} initial The start of the key's name.
 * @param {(key: Bytes) => void} onCreated
 */
export async function createKey(keyspace, initial, onCreated) {
  const name = input({ required: true, class: "mono", value: initial });
  const [editor, ttl] = [valueEditor(new Uint8Array()), ttlEditor(keyspace, null)];
  const isMultiMaster = keyspace.replication === "multi-master";
  const [type, body] = [
    select((isMultiMaster ? MULTI_MASTER_TYPES : TYPES).map((it) => [it, typeName(it)])),
    h("div", {}, editor.element),
  ];
  /** @type {ReturnType<typeof elementEditor> | null} */
  let first = null;
  type.onchange = () => {
    first = type.value === "string" ? null : elementEditor(type.value);
    replace(body, (first ?? editor).element);
  };
  const submit = async () => {
    const key = parseKey(name.value);
    const exists = new Error("a key of this name already exists, so nothing was saved");
    let item = absentItem(keyspace.name, key);
    if (first) {
      const collection = { ...item, type: type.value, isMultiMaster };
      if (await createCollection(collection, first.read(), await ttl.read())) return;
      throw exists;
    }
    // A multi-master keyspace has no conditional writes.
    if (isMultiMaster) {
      item = allowsKey("read", keyspace.name, key)
        ? await readItem(keyspace.name, key)
        : { ...item, context: "" };
      if (item.collection || item.siblings.some((sibling) => sibling.value)) throw exists;
    }
    await writeItem(item, editor.read(), await ttl.read()).catch((error) => {
      throw hasStatus(error, 412) ? exists : error;
    });
  };
  const content = [field("Key", name, KEY_HINT), field("Type", type), body, ttl.element];
  if (
    await formDialog({
      title: `Create a key in ${keyspace.name}`,
      content,
      action: "Create",
      submit,
      isWide: true,
    })
  ) {
    toast("The key was created.");
    onCreated(parseKey(name.value));
  }
}

/**
 * Edits the value. With siblings it starts from the latest value, and replaces them all.
 * @param {Keyspace} keyspace
 * @param {Item} item
 */
export function editKey(keyspace, item) {
  const { value, expiresAtMs } = item.siblings.find((sibling) => sibling.value) ?? item;
  const [editor, ttl] = [valueEditor(value ?? new Uint8Array()), ttlEditor(keyspace, expiresAtMs)];
  const isMerge = item.siblings.length > 1;
  return change(item, "The key was saved.", {
    title: isMerge ? "Merge the siblings" : "Edit the key",
    content: [
      isMerge && h("p", {}, "This value replaces all siblings that you have seen."),
      editor.element,
      ttl.element,
    ],
    action: "Save",
    submit: async () => writeItem(item, editor.read(), await ttl.read()),
    isWide: true,
  });
}

/**
 * @param {Keyspace} keyspace
 * @param {Item} item
 */
export function editTtl(keyspace, item) {
  const ttl = ttlEditor(keyspace, item.expiresAtMs, "after");
  const submit = async () => {
    if (item.value) return writeItem(item, item.value, await ttl.read());
    const ttlMs = (await ttl.read()) ?? keyspace.default_ttl_ms;
    const reply = await run(
      item.keyspace,
      ttlMs ? ["PEXPIRE", item.key, ttlMs] : ["PERSIST", item.key],
    );
    if (ttlMs && !reply) throw new Error(CONFLICT);
  };
  return change(item, "The TTL was saved.", {
    title: "Set the TTL",
    content: [ttl.element],
    action: "Save",
    submit,
  });
}

/**
 * @param {Item} item
 * @param {(key: Bytes) => void} onRenamed
 */
export function renameKey(item, onRenamed) {
  const name = input({ required: true, class: "mono", value: escapeKey(item.key) });
  const replaces = h("input", { type: "checkbox" });
  const submit = async () => {
    const key = parseKey(name.value);
    if (compareBytes(key, item.key) === 0) throw new Error("the key already has this name");
    const command = [replaces.checked ? "RENAME" : "RENAMENX", item.key, key];
    if ((await run(item.keyspace, command)) === 0n)
      throw new Error("a key of this name already exists, so nothing was renamed");
    onRenamed(key);
  };
  return change(item, "The key was renamed.", {
    title: "Rename the key",
    content: [
      field("New name", name, KEY_HINT),
      h("div", { class: "checkboxes" }, h("label", {}, replaces, "Replace a key of that name")),
    ],
    action: "Rename",
    submit,
  });
}

/**
 * @param {Item} item
 * @param {Bytes} value
 * @param {number | null} expiresAtMs
 * @param {number} number
 */
export function keepSibling(item, value, expiresAtMs, number) {
  return change(item, "The siblings were resolved.", {
    title: `Keep sibling ${number}?`,
    content: [h("p", {}, "Its value replaces all siblings that you have seen.")],
    action: "Keep",
    submit: async () =>
      writeItem(item, value, expiresAtMs === null ? null : await remainingTtl(expiresAtMs)),
  });
}

/** @param {Item} item */
export function deleteKey(item) {
  return change(item, "The key was deleted.", {
    title: "Delete the key?",
    content: [h("p", {}, "This cannot be undone.")],
    action: "Delete",
    submit: () => deleteItem(item),
    isDangerous: true,
  });
}

/**
 * @param {Pick<Item, "key">} item
 * @param {string} result
 * @param {Form} form
 */
export async function change(item, result, form) {
  let wasAttempted = false;
  const submit = () => {
    wasAttempted = true;
    return form.submit().catch((error) => {
      throw hasStatus(error, 412) ? new Error(CONFLICT) : error;
    });
  };
  const subject = h(
    "p",
    { class: "mono subject" },
    escapeKey(item.key) || h("em", {}, "empty key"),
  );
  if (await formDialog({ ...form, content: [subject, ...form.content], submit })) toast(result);
  return wasAttempted;
}
