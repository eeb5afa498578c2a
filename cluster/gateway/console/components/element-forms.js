// The dialogs that change an element. Each resolves to true if the page should read the key again.

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Collection, Found } from "../lib/collections.js" */
import { escapeKey } from "../lib/bytes.js";
import { insertElement, removeElement, replaceElement, setFieldTtl } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { elementEditor, ttlEditor, valueEditor } from "./editors.js";
import { field, input } from "./fields.js";
import { change } from "./key-forms.js";

/** @param {Collection} collection */
export function addElement(collection) {
  const editor = elementEditor(collection.type);
  const submit = async () => {
    if (!(await insertElement(collection, editor.read())))
      throw new Error("this element already exists, so nothing was saved");
  };
  return change(collection, "The element was added.", {
    title: "Add an element",
    content: [editor.element],
    action: "Add",
    submit,
    isWide: true,
  });
}

/**
 * @param {Collection} collection
 * @param {Found} old
 */
export function editElement(collection, old) {
  const [editor, score] = [valueEditor(old.value), input({ required: true, value: old.score })];
  return change(collection, "The element was saved.", {
    title: "Edit the element",
    content: [nameOf(old), old.score ? field("Score", score) : editor.element],
    action: "Save",
    submit: async () =>
      replaceElement(collection, old, old.score ? score.value.trim() : editor.read()),
    isWide: true,
  });
}

/**
 * @param {Collection} collection
 * @param {Found} old A field of a hash.
 */
export function editFieldTtl(collection, old) {
  // A keyspace's default TTL applies only to keys.
  const ttl = ttlEditor({ default_ttl_ms: 0 }, old.expiresAtMs ?? null, "after");
  return change(collection, "The TTL was saved.", {
    title: "Set the TTL of the field",
    content: [nameOf(old), ttl.element],
    action: "Save",
    submit: async () => setFieldTtl(collection, /** @type {Bytes} */ (old.field), await ttl.read()),
  });
}

/**
 * @param {Collection} collection
 * @param {Found} old
 */
export function deleteElement(collection, old) {
  return change(collection, "The element was removed.", {
    title: "Remove the element?",
    content: [nameOf(old)],
    action: "Remove",
    submit: () => removeElement(collection, old),
    isDangerous: true,
  });
}

/** @param {Found} element */
function nameOf({ field, value }) {
  return h("p", { class: "mono subject" }, escapeKey((field ?? value).subarray(0, 200)));
}
