// The fields for a value, an element and a TTL.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Word } from "../lib/commands.js" */
import { editableText, encode, fromHex, parseKey, toHex } from "../lib/bytes.js";
import { now, synchronizeClock } from "../lib/clock.js";
import { h, replace } from "../lib/dom.js";
import { dateTime, duration, size } from "../lib/format.js";
import { TIME_UNITS, field, input, quantity, segmented, select } from "./fields.js";
import { button, errorNotice } from "./widgets.js";

const VALUE_SIZE_MAX = 8 * 2 ** 20;

/**
 * `read` gives the command that adds the element, without the key.
 * @param {string} type
 */
export function elementEditor(type) {
  const [score, end] = [
    input({ required: true }),
    select([
      ["RPUSH", "At the end"],
      ["LPUSH", "At the start"],
    ]),
  ];
  const parts = h("div", { class: "stack" });
  /** @type {(() => Word[])[]} */
  const readers = [];
  const addPart = () => {
    const name = ["hash", "stream"].includes(type) && input({ class: "mono" });
    const editor = valueEditor(new Uint8Array(), 4);
    parts.append(name ? field("Field", name) : "", editor.element);
    readers.push(() => [...(name ? [parseKey(name.value)] : []), editor.read()]);
  };
  addPart();
  const element = h(
    "div",
    { class: "stack" },
    parts,
    type === "list" && field("Position", end),
    type === "zset" && field("Score", score),
    type === "stream" && h("div", {}, button("Another field", addPart, { kind: "small" })),
  );
  const read = () => {
    const starts = {
      hash: ["HSETNX"],
      set: ["SADD"],
      zset: ["ZADD", "NX", score.value.trim()],
      stream: ["XADD", "*"],
    }[type];
    return [...(starts ?? [end.value]), ...readers.flatMap((it) => it())];
  };
  return { element, read };
}

/** @param {Bytes} initial */
export function valueEditor(initial, rows = 10) {
  const area = h("textarea", {
    class: "mono",
    rows,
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
 * @param {Pick<Keyspace, "default_ttl_ms">} keyspace
 * @param {number | null} expiresAtMs
 */
export function ttlEditor({ default_ttl_ms: defaultMs }, expiresAtMs, initial = "keep") {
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
    if (mode.value === "after" && !ttl.read()) throw new Error("a TTL must be more than 0");
    return mode.value === "after" ? ttl.read() : null;
  };
  return { element: h("div", { class: "field-grid" }, field("Expires", mode), ttlField), read };
}

/** @param {number} expiresAtMs */
export async function remainingTtl(expiresAtMs) {
  await synchronizeClock();
  const ttlMs = Math.round(expiresAtMs - now());
  if (ttlMs < 1) throw new Error("the TTL has ended, so nothing was saved");
  return ttlMs;
}
