// Shows a value as text, as indented JSON or as a hex dump. A large value is shown in steps.

/** @import { Bytes } from "../lib/bytes.js" */
import { decode, editableText, escapeText, escapeValue, hexByte } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { size } from "../lib/format.js";
import { segmented } from "./fields.js";
import { button } from "./widgets.js";

/** The number of bytes that are shown at first. */
const FIRST_PART_SIZE = 16 * 1024;
/** Maximum indentation of JSON, in levels. It bounds the size of the output. */
const DEPTH_MAX = 24;
/** Maximum number of JSON tokens that get a color, and thus an element. */
const COLORED_COUNT_MAX = 5000;

/** @param {Bytes} value */
export function valueView(value) {
  const json = jsonText(value);
  const output = h("pre", { tabindex: 0, role: "group", "aria-label": "Value" });
  const rest = h("div", { class: "actions" });
  let format =
    json !== null && /^\s*[[{]/.test(json) ? "JSON" : editableText(value) === null ? "Hex" : "Text";
  let limit = FIRST_PART_SIZE;
  const showMore = () => {
    limit *= 4;
    draw();
    (rest.querySelector("button") ?? output).focus();
  };
  const draw = () => {
    const part = value.subarray(0, limit);
    output.className = format.toLowerCase();
    if (value.length === 0) replace(output, h("em", {}, "empty value"));
    else if (format === "JSON") replace(output, indent(new TextDecoder().decode(part)));
    else replace(output, format === "Hex" ? hexDump(part) : escapeValue(part));
    const note = h("span", { class: "muted" }, `The first ${size(limit)} of ${size(value.length)}`);
    replace(rest, limit < value.length && [note, button("Show more", showMore, { kind: "small" })]);
  };
  const formats = segmented(
    "Format",
    json === null ? ["Text", "Hex"] : ["Text", "JSON", "Hex"],
    format,
    (next) => {
      format = next;
      draw();
    },
  );
  draw();
  const toolbar = h(
    "div",
    { class: "actions spread" },
    formats,
    button("Download", () => download(value), { kind: "small" }),
  );
  return h("div", { class: "value-view" }, toolbar, output, rest);
}

/**
 * Returns the text of a value that is JSON, and otherwise null.
 * @param {Bytes} value
 */
function jsonText(value) {
  const text = decode(value);
  try {
    JSON.parse(text ?? "");
    return text;
  } catch {
    return null;
  }
}

/**
 * Indents JSON token by token. Parsing and printing it would round large numbers and drop
 * duplicate names.
 * @param {string} json Valid JSON, or the start of it.
 */
function indent(json) {
  const tokens = json.match(/"[^"\\]*(?:\\.[^"\\]*)*"?|\[\s*\]|\{\s*\}|[^\s"[\]{}:,]+|\S/g) ?? [];
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  const parts = tokens.map((token, index) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (token === "{" || token === "[" || token === ",") return token + newline();
    if (token === "}" || token === "]") return newline() + token;
    if (token === ":") return ": ";
    if (/^[[{]/.test(token)) return token.replace(/\s/g, "");
    const kind = tokens[index + 1] === ":" ? "name" : token[0] === '"' ? "string" : "literal";
    return index < COLORED_COUNT_MAX
      ? h("span", { class: `json-${kind}` }, escapeText(token))
      : escapeText(token);
  });
  return [...parts.slice(0, COLORED_COUNT_MAX), parts.slice(COLORED_COUNT_MAX).join("")];
}

/**
 * @param {Bytes} bytes
 */
function hexDump(bytes) {
  const columns = matchMedia("(max-width: 700px)").matches ? 8 : 16;
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += columns) {
    const row = [...bytes.subarray(offset, offset + columns)];
    const text = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : "."));
    const hex = row
      .map(hexByte)
      .join(" ")
      .padEnd(columns * 3);
    lines.push(`${offset.toString(16).padStart(5, "0")}  ${hex} ${text.join("")}`);
  }
  return lines.join("\n");
}

/** @param {Bytes} value */
function download(value) {
  const href = URL.createObjectURL(new Blob([value], { type: "application/octet-stream" }));
  h("a", { href, download: "value.bin" }).click();
  URL.revokeObjectURL(href);
}
