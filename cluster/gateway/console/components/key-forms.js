// The dialogs that change a key. Each resolves to true if the page should read the key again.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Item } from "../lib/keys.js" */
/** @import { Form } from "./dialog.js" */
import { hasStatus } from "../lib/api.js";
import { editableText, encode, escapeKey, fromHex, parseKey, toHex } from "../lib/bytes.js";
import { now, synchronizeClock } from "../lib/clock.js";
import { h, replace } from "../lib/dom.js";
import { dateTime, duration, size } from "../lib/format.js";
import { absentItem, deleteItem, readItem, writeItem } from "../lib/keys.js";
import { allowsKey } from "../lib/session.js";
import { formDialog } from "./dialog.js";
import { TIME_UNITS, field, input, quantity, segmented, select } from "./fields.js";
import { errorNotice, toast } from "./widgets.js";

const VALUE_SIZE_MAX = 8 * 2 ** 20;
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
  const submit = async () => {
    const key = parseKey(name.value);
    const exists = new Error("a key of this name already exists, so nothing was saved");
    let item = absentItem(keyspace.name, key);
    // A multi-master keyspace has no conditional writes.
    if (keyspace.replication === "multi-master") {
      item = allowsKey("read", keyspace.name, key)
        ? await readItem(keyspace.name, key)
        : { ...item, context: "" };
      if (item.siblings.some((sibling) => sibling.value)) throw exists;
    }
    await writeItem(item, editor.read(), await ttl.read()).catch((error) => {
      throw hasStatus(error, 412) ? exists : error;
    });
  };
  const content = [
    field("Key", name, "Write \\xff for a byte and \\\\ for a backslash."),
    editor.element,
    ttl.element,
  ];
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
  const submit = async () => writeItem(item, item.value ?? new Uint8Array(), await ttl.read());
  return change(item, "The TTL was saved.", {
    title: "Set the TTL",
    content: [ttl.element],
    action: "Save",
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
 * @param {Item} item
 * @param {string} result
 * @param {Form} form
 */
async function change(item, result, form) {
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

/** @param {Bytes} initial */
function valueEditor(initial) {
  const area = h("textarea", {
    class: "mono",
    rows: 10,
    spellcheck: "false",
    autofocus: initial.length > 0,
  });
  const problem = h("div", { role: "alert" });
  let format = editableText(initial) === null ? "Hex" : "Text";
  area.value = editableText(initial) ?? toHex(initial);
  area.setSelectionRange(0, 0);
  const parse = () => (format === "Hex" ? fromHex(area.value) : encode(area.value));
  const formats = segmented("Format of the editor", ["Text", "Hex"], format, (next) => {
    try {
      const text = next === "Hex" ? toHex(parse()) : editableText(parse());
      if (text === null)
        throw new Error("the value has control characters or is not UTF-8, so edit it as hex");
      [area.value, format] = [text, next];
      replace(problem);
    } catch (error) {
      formats
        .querySelectorAll("input")
        .forEach((radio) => (radio.checked = radio.value === format));
      replace(problem, errorNotice(error));
    }
  });
  const read = () => {
    const bytes = parse();
    if (bytes.length <= VALUE_SIZE_MAX) return bytes;
    throw new Error(`the value is ${bytes.length} bytes, but the limit is ${size(VALUE_SIZE_MAX)}`);
  };
  return { element: h("div", { class: "editor" }, field("Value", area), formats, problem), read };
}

/**
 * `read` gives the TTL to send, or null for the keyspace's default.
 * @param {Keyspace} keyspace
 * @param {number | null} expiresAtMs
 */
function ttlEditor({ default_ttl_ms: defaultMs }, expiresAtMs, initial = "keep") {
  /** @type {[string, string][]} */
  const options = [
    ["default", defaultMs ? `After the default TTL, ${duration(defaultMs)}` : "Never"],
    ["after", "After a TTL"],
  ];
  if (expiresAtMs !== null) options.unshift(["keep", `As before, ${dateTime(expiresAtMs)}`]);
  const mode = select(options, initial);
  const ttl = quantity("the TTL", TIME_UNITS, null, "minutes");
  const ttlField = field("TTL", ttl.element);
  mode.onchange = () => {
    ttl.amount.required = mode.value === "after";
    ttlField.hidden = ttl.amount.disabled = !ttl.amount.required;
  };
  mode.dispatchEvent(new Event("change"));
  const read = async () => {
    if (mode.value === "keep" && expiresAtMs !== null) return remainingTtl(expiresAtMs);
    return mode.value === "after" ? ttl.read() : null;
  };
  return { element: h("div", { class: "field-grid" }, field("Expires", mode), ttlField), read };
}

/** @param {number} expiresAtMs */
async function remainingTtl(expiresAtMs) {
  await synchronizeClock();
  const ttlMs = Math.round(expiresAtMs - now());
  if (ttlMs < 1) throw new Error("the key has expired, so nothing was saved");
  return ttlMs;
}
