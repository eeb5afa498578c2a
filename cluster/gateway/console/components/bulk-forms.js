// The dialogs that precede the deletion of many keys.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Search } from "../lib/search.js" */
import { escapeKey, escapeText } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { count, typeName } from "../lib/format.js";
import { deleteKeys, listKeys } from "../lib/keys.js";
import { allowsKey } from "../lib/session.js";
import { formDialog } from "./dialog.js";
import { confirmation } from "./fields.js";
import { notice, toast } from "./widgets.js";

/**
 * Deletes the keys that match a search, page by page, until the dialog is closed. Resolves to true
 * if some may have been deleted.
 * @param {AbortSignal} signal
 * @param {Keyspace} described
 * @param {Search} search
 * @param {{count: number, isComplete: boolean}} found What the search has found so far.
 */
export async function deleteMatches(signal, described, search, found) {
  const keyspace = described.name;
  const [typed, progress] = [confirmation(keyspace, "deleted"), h("p", { role: "status" })];
  const stop = new AbortController();
  const running = AbortSignal.any([signal, stop.signal]);
  const totals = { deleted: 0, forbidden: 0, wasAttempted: false };
  const summary = () =>
    `Deleted ${count(totals.deleted, "key")}.` +
    (totals.forbidden ? ` Kept ${count(totals.forbidden, "key")} that you may not delete.` : "");
  const submit = async () => {
    typed.check();
    [totals.forbidden, totals.wasAttempted] = [0, true];
    /** @type {string | null} */
    let token = "";
    while (token !== null && !running.aborted) {
      replace(progress, `Deleting… ${summary()}`);
      try {
        const page = await listKeys(keyspace, search, token, signal, false);
        const keys = page.entries.map((it) => it.key);
        const allowed = keys.filter((key) => allowsKey("delete", keyspace, key));
        totals.forbidden += keys.length - allowed.length;
        if (!running.aborted) totals.deleted += await deleteKeys(keyspace, allowed);
        token = page.next;
      } finally {
        replace(progress, summary());
      }
    }
  };
  const number = found.isComplete
    ? `The search has found ${count(found.count, "key")}, and more may have been written since.`
    : `The search has found ${count(found.count, "key")} so far, and there may be many more.`;
  const subject = search.type === null ? "keys" : `keys of the type ${typeName(search.type)}`;
  const content = [
    h(
      "p",
      {},
      `All ${subject} in ${placeOf(described)}`,
      search.text && ` that ${verbOf(search)}:`,
    ),
    search.text && h("p", { class: "mono subject" }, escapeText(search.text)),
    notice("bad", `${number} Deleting them all cannot be undone.`),
    typed.element,
    progress,
  ];
  const isEveryKey = /^\**$/.test(search.text) && search.type === null;
  const title = isEveryKey ? `Delete every key of ${keyspace}?` : "Delete all matching keys?";
  const form = { title, content, action: "Delete keys", submit };
  if (await formDialog({ ...form, isDangerous: true, onClose: () => stop.abort() }))
    toast(summary());
  return totals.wasAttempted;
}

/** @param {Keyspace} keyspace */
function placeOf({ name, replication }) {
  return replication === "local" ? `${name} on this node` : name;
}

/** @param {Search} search */
function verbOf({ isPattern }) {
  return isPattern ? "match the pattern" : "start with";
}

/**
 * Asks before a command that deletes all keys of a keyspace. Resolves to true if it may run.
 * @param {Keyspace} keyspace
 * @param {Bytes[]} words
 */
export async function confirmCommand(keyspace, words) {
  const [name, group, verb] = words.slice(0, 3).map((it) => escapeKey(it).toUpperCase());
  let [text, target] = ["", keyspace.name];
  if (name === "FLUSHDB") text = `FLUSHDB deletes all keys of ${placeOf(keyspace)}.`;
  if (name === "FLUSHALL") [text, target] = ["FLUSHALL deletes the keys of every keyspace.", "all"];
  if (name === "EVENKEEL" && group === "KEYSPACE" && verb === "DROP" && words.length > 3) {
    target = escapeKey(words[3]);
    text = `This deletes the keyspace ${target} and all of its keys.`;
  }
  if (!text) return true;
  const typed = confirmation(target, "deleted");
  return formDialog({
    title: "Delete all keys?",
    content: [notice("bad", `${text} It cannot be undone.`), typed.element],
    action: "Run command",
    submit: async () => typed.check(),
    isDangerous: true,
  });
}
