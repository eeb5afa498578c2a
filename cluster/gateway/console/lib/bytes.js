// Converts keys and values, which are arbitrary bytes, to and from text.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Control, format (including bidirectional) and unassigned characters, and unusual spaces. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
/** @type {Record<string, string>} */
const SHORT_ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t", "\\": "\\\\" };

/** @param {string} text */
export function encode(text) {
  return encoder.encode(text);
}

/**
 * Returns the text, or null if the bytes are not valid UTF-8.
 * @param {Bytes} bytes
 */
export function decode(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Returns the text if a text area would keep it unchanged and show all of it, and otherwise null.
 * @param {Bytes} bytes
 */
export function editableText(bytes) {
  const text = decode(bytes);
  return text === null || /(?![\n\t])[\p{Cc}\p{Bidi_Control}]/u.test(text) ? null : text;
}

/**
 * Returns the field `name` or `name_base64` of a JSON object, or null if it has neither.
 * @param {Record<string, unknown>} object
 * @param {string} name
 */
export function bytesField(object, name) {
  const [text, base64] = [object[name], object[`${name}_base64`]];
  if (typeof text === "string") return encode(text);
  if (typeof base64 !== "string") return null;
  return Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
}

/**
 * Compares in byte order, which is the order of an ordered index.
 * @param {Bytes} a
 * @param {Bytes} b
 */
export function compareBytes(a, b) {
  for (let at = 0; at < a.length && at < b.length; at++) {
    if (a[at] !== b[at]) return a[at] - b[at];
  }
  return a.length - b.length;
}

/** @param {Bytes} bytes */
export function toBase64(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** @param {Bytes} bytes */
export function toBase64Url(bytes) {
  return toBase64(bytes).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** @param {number} byte */
export function hexByte(byte) {
  return byte.toString(16).padStart(2, "0");
}

/** @param {Bytes} bytes */
export function toHex(bytes) {
  const separator = (/** @type {number} */ index) => (index % 16 === 15 ? "\n" : " ");
  return Array.from(bytes, (byte, index) => hexByte(byte) + separator(index))
    .join("")
    .trimEnd();
}

/** @param {string} text Pairs of hexadecimal digits, with any white space. */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2 === 1) {
    throw new Error("a hex value must consist of pairs of the digits 0 to 9 and a to f");
  }
  const byteAt = (/** @type {number} */ at) => parseInt(digits.slice(at, at + 2), 16);
  return new Uint8Array(digits.length / 2).map((_, index) => byteAt(2 * index));
}

/**
 * Escapes the characters that are invisible or that reorder the text around them.
 * @param {string} text
 * @param {string} [kept] The characters to leave as they are.
 */
export function escapeText(text, kept = "") {
  return text.replace(INVISIBLE, (character) => {
    const code = character.codePointAt(0) ?? 0;
    if (kept.includes(character)) return character;
    return (
      SHORT_ESCAPES[character] ??
      (code < 0x80 ? `\\x${hexByte(code)}` : `\\u{${code.toString(16)}}`)
    );
  });
}

/**
 * Returns a value as lines of text, with invalid UTF-8 and invisible characters escaped.
 * @param {Bytes} bytes
 */
export function escapeValue(bytes) {
  return escapeBytes(bytes, (text) => escapeText(text, "\n\t"));
}

/**
 * Returns a key as one line of text. Different keys give different texts.
 * @param {Bytes} bytes
 */
export function escapeKey(bytes) {
  const escaped = escapeBytes(bytes, (text) => escapeText(text.replaceAll("\\", "\\\\")));
  return escaped.replace(/^ | $/g, "\\x20");
}

/**
 * The inverse of `escapeKey`. A backslash that starts no escape sequence stands for itself.
 * The special characters of a pattern may be escaped too.
 * @param {string} text
 */
export function parseKey(text) {
  const parts = text.split(
    /(\\(?:[\\nrt*?[\]]|x[0-9a-fA-F]{2}|u\{(?:10|[0-9a-fA-F])?[0-9a-fA-F]{1,4}\}))/,
  );
  const bytes = parts.flatMap((part, index) => {
    if (index % 2 === 0) return [...encode(part)];
    if ("*?[]".includes(part[1])) return [...encode(part[1])];
    if (part[1] === "x") return [parseInt(part.slice(2), 16)];
    if (part[1] === "u") return [...encode(String.fromCodePoint(parseInt(part.slice(3), 16)))];
    return [...encode(Object.keys(SHORT_ESCAPES).find((it) => SHORT_ESCAPES[it] === part) ?? "")];
  });
  return Uint8Array.from(bytes);
}

/**
 * @param {Bytes} bytes
 * @param {(text: string) => string} escape Escapes the parts that are valid UTF-8.
 */
function escapeBytes(bytes, escape) {
  let [text, start, at] = ["", 0, 0];
  while (at < bytes.length) {
    const size = characterSize(bytes, at);
    if (size === 0) {
      if (start < at) text += escape(decoder.decode(bytes.subarray(start, at)));
      text += `\\x${hexByte(bytes[at])}`;
      start = at + 1;
    }
    at += size || 1;
  }
  return text + escape(decoder.decode(bytes.subarray(start)));
}

/**
 * Returns the length of the UTF-8 sequence at an offset, or 0 if it is invalid.
 * @param {Bytes} bytes
 * @param {number} at
 */
function characterSize(bytes, at) {
  const first = bytes[at];
  if (first < 0x80) return 1;
  if (first < 0xc2 || first > 0xf4) return 0;
  const size = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  // The range of the second byte excludes overlong forms, surrogates and values above U+10FFFF.
  const min = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  const max = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  if (!(bytes[at + 1] >= min && bytes[at + 1] <= max)) return 0;
  for (let index = 2; index < size; index++) {
    if ((bytes[at + index] & 0xc0) !== 0x80) return 0;
  }
  return size;
}
