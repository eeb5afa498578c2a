// Runs Redis commands with the user's permissions, and converts them from and to text.

/** @import { Bytes } from "./bytes.js" */
import { path, request } from "./api.js";
import { bytesField, encode, escapeKey, escapeValue, parseKey, toBase64 } from "./bytes.js";
import { integer } from "./format.js";

/** A reply is shown up to this many elements, and a string up to this many bytes. */
const SHOWN_COUNT_MAX = 2000;
const SHOWN_SIZE_MAX = 32 * 1024;

/** One request names at most this many keys or fields, with about this many bytes. */
const PART_COUNT_MAX = 500;
const PART_SIZE_MAX = 2 ** 20;

/** @typedef {Bytes | string | number} Word */

/**
 * Returns each reply as null, bytes, a bigint, a status string, an error, or an array of those.
 * @param {string} keyspace
 * @param {Word[][]} commands
 * @param {AbortSignal} [signal]
 * @returns {Promise<any[]>}
 */
export async function runAll(keyspace, commands, signal) {
  const encoded = commands.map((words) =>
    words.map((word) => toBase64(typeof word === "object" ? word : encode(String(word)))),
  );
  const options = { json: { commands: encoded, base64: true }, signal };
  return replyOf((await request("POST", path`/keyspaces/${keyspace}/commands`, options)).replies);
}

/**
 * Runs one command, and throws an error reply.
 * @param {string} keyspace
 * @param {Word[]} words
 * @param {AbortSignal} [signal]
 */
export async function run(keyspace, words, signal) {
  const [reply] = await runAll(keyspace, [words], signal);
  return checked(reply);
}

/**
 * Runs commands for each part of a list of keys or fields, and throws the first error reply.
 * @param {string} keyspace
 * @param {Bytes[]} names
 * @param {(part: Bytes[]) => Word[][]} commandsOf
 * @param {AbortSignal} [signal]
 */
export async function runInParts(keyspace, names, commandsOf, signal) {
  const replies = [];
  for (let start = 0, end = 0; start < names.length; start = end) {
    let size = 0;
    while (end < names.length && end - start < PART_COUNT_MAX && size < PART_SIZE_MAX)
      size += names[end++].length;
    const commands = commandsOf(names.slice(start, end));
    replies.push(...(await runAll(keyspace, commands, signal)).map(checked));
  }
  return replies;
}

/** @type {(reply: any) => any} */
function checked(reply) {
  if (reply instanceof Error) throw new Error(reply.message.replace(/^ERR /, ""));
  return reply;
}

/** @type {(json: any) => any} */
function replyOf(json) {
  if (json === null || Array.isArray(json)) return json && json.map(replyOf);
  if ("error" in json) return new Error(json.error);
  return "integer" in json ? BigInt(json.integer) : (json.status ?? bytesField(json, "value"));
}

/** @type {(flat: any[]) => [any, any][]} */
export function pairs(flat) {
  return Array.from({ length: flat.length / 2 }, (_, at) => [flat[2 * at], flat[2 * at + 1]]);
}

/**
 * Splits a line into words. Escape sequences apply only within double quotes.
 * @param {string} line
 */
export function parseLine(line) {
  const word = /\s*(?:"((?:\\.|[^\\"])*)"|'([^']*)'|([^\s"']\S*))(?:\s+|$)/gy;
  const found = [...line.matchAll(word)];
  if (found.map(([text]) => text).join("") !== line)
    throw new Error("a quote is not closed, or no space follows it");
  return found.map(([, escaped, quoted, plain]) =>
    escaped === undefined
      ? encode(quoted ?? plain)
      : parseKey(escaped.replace(/\\./g, (it) => (it === '\\"' ? '"' : it))),
  );
}

/** @param {any} whole */
export function formatReply(whole) {
  let left = SHOWN_COUNT_MAX;
  /** @type {(reply: any, indent: string) => string} */
  const format = (reply, indent) => {
    if (reply === null) return "(nil)";
    if (typeof reply === "bigint") return `(integer) ${reply}`;
    if (typeof reply === "string") return escapeValue(encode(reply));
    if (reply instanceof Error) return `(error) ${escapeValue(encode(reply.message))}`;
    if (!Array.isArray(reply)) {
      const shown = reply.subarray(0, indent ? SHOWN_SIZE_MAX / 32 : SHOWN_SIZE_MAX);
      const rest = shown.length < reply.length ? `… (${integer(reply.length)} bytes)` : "";
      const hasLines = !indent && shown.includes(10);
      return (
        (hasLines ? escapeValue(shown).replaceAll("\\r\n", "\n") : `"${escapeKey(shown)}"`) + rest
      );
    }
    const lines = [];
    for (let at = 0; at < reply.length && 0 < left--; at++) {
      const label = `${at + 1}) `;
      lines.push(label + format(reply[at], indent + " ".repeat(label.length)));
    }
    if (lines.length < reply.length) lines.push(`… (${integer(reply.length - lines.length)} more)`);
    return lines.join(`\n${indent}`) || "(empty array)";
  };
  return format(whole, "");
}
