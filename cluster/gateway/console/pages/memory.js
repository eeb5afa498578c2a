// The largest keys, and the memory by prefix, from a scan that the browser runs.

/** @import { Keyspace, Route } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
import { field, input } from "../components/fields.js";
import { keyspacePage } from "../components/keyspace-page.js";
import { table } from "../components/table.js";
import { button, card, errorNotice, usage } from "../components/widgets.js";
import { escapeKey, parseKey } from "../lib/bytes.js";
import { runInParts } from "../lib/commands.js";
import { h, patch } from "../lib/dom.js";
import { count, integer, size } from "../lib/format.js";
import { nextPrefix } from "../lib/key-tree.js";
import { listPage } from "../lib/keys.js";
import { link } from "../lib/route.js";
import { allowsKey } from "../lib/session.js";

const ROW_COUNT = 20;
/** Further prefixes are counted with the keys that have none. */
const PREFIX_COUNT_MAX = 100_000;
const RUN_MS_MAX = 10_000;

/** @typedef {{name: string, bytes: number, keys: number}} Row */

class Analysis {
  /** @type {Map<string, Row>} */
  prefixes = new Map();
  /** @type {Row[]} */
  largest = [];
  total = { bytes: 0, keys: 0 };
  /** @type {string | null} Null once all keys are counted. */
  token = "";

  /**
   * @param {string} keyspace
   * @param {Bytes} prefix
   */
  constructor(keyspace, prefix) {
    this.keyspace = keyspace;
    this.prefix = prefix;
  }

  /**
   * Counts one page of keys, or nothing if it fails.
   * @param {AbortSignal} signal
   */
  async advance(signal) {
    const { keyspace, prefix, token } = this;
    const page = await listPage(
      keyspace,
      { prefix, token: token ?? "", hasMetadata: false },
      signal,
    );
    const keys = page.entries.map((it) => it.key).filter((key) => allowsKey("read", keyspace, key));
    const usageOf = (/** @type {Bytes[]} */ part) => part.map((key) => ["MEMORY", "USAGE", key]);
    const sizes = await runInParts(keyspace, keys, usageOf, signal);
    keys.forEach((key, at) => sizes[at] !== null && this.#add(key, Number(sizes[at])));
    [this.largest, this.token] = [top(this.largest), page.next];
  }

  /** @type {(key: Bytes, bytes: number) => void} */
  #add(key, bytes) {
    let name = escapeKey(nextPrefix(key, this.prefix.length));
    if (PREFIX_COUNT_MAX <= this.prefixes.size && !this.prefixes.has(name)) name = "";
    const row = this.prefixes.get(name) ?? { name, bytes: 0, keys: 0 };
    this.prefixes.set(name, row);
    for (const it of [row, this.total]) [it.bytes, it.keys] = [it.bytes + bytes, it.keys + 1];
    this.largest.push({ name: escapeKey(key), bytes, keys: 1 });
  }
}

/** @param {Iterable<Row>} rows */
function top(rows) {
  return [...rows].sort((a, b) => b.bytes - a.bytes).slice(0, ROW_COUNT);
}

/**
 * @param {AbortSignal} signal
 * @param {Route} route
 */
export function memoryPage(signal, route) {
  return keyspacePage(
    signal,
    route,
    ["Memory", "The size of one copy of each key that you may read."],
    analyzer,
  );
}

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 */
function analyzer(signal, { name }) {
  const [text, results] = [input({ class: "mono" }), h("div", { class: "page" })];
  let stop = new AbortController();
  const scan = async (/** @type {Analysis} */ analysis) => {
    stop.abort();
    stop = new AbortController();
    const [current, endMs] = [
      AbortSignal.any([signal, stop.signal]),
      performance.now() + RUN_MS_MAX,
    ];
    /** @type {(state: string, problem?: HTMLElement) => void} */
    const draw = (state, problem) => {
      const summary = `${state}: ${size(analysis.total.bytes)} in ${count(analysis.total.keys, "key")}`;
      const more =
        state === "Paused" && button("Continue", () => scan(analysis), { kind: "small" });
      const status = h("div", { class: "actions" }, h("span", { role: "status" }, summary), more);
      if (!current.aborted) patch(results, status, problem, tables(analysis));
    };
    try {
      while (analysis.token !== null && performance.now() < endMs) {
        draw("Scanning");
        await analysis.advance(current);
      }
      draw(analysis.token === null ? "Complete" : "Paused");
    } catch (error) {
      draw("Paused", errorNotice(error));
    }
  };
  const start = () => scan(new Analysis(name, parseKey(text.value)));
  const form = h(
    "form",
    { class: "card search" },
    field("Key prefix", text),
    h("button", {}, "Analyze"),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    start();
  };
  const update = (/** @type {Route} */ { query }) => {
    text.value = query.get("prefix") ?? "";
    start();
  };
  return { element: h("div", { class: "page" }, form, results), update };
}

/** @param {Analysis} analysis */
function tables({ keyspace, prefixes, largest, total }) {
  /** @type {(rows: Row[], title: string, cell: (row: Row) => HTMLElement) => HTMLElement} */
  const list = (rows, title, cell) =>
    table(
      rows,
      [
        { title, kind: "wide", cell },
        title === "Prefix" && { title: "Keys", kind: "number", cell: (it) => integer(it.keys) },
        { title: "Size", cell: (it) => usage(it.bytes, total.bytes, size(it.bytes)) },
      ],
      (it) => ({ key: it.name }),
    );
  const prefixLink = (/** @type {Row} */ { name }) =>
    name
      ? h("a", { class: "mono", href: link("memory", { keyspace, prefix: name }) }, name)
      : h("em", {}, "Other keys");
  const keyLink = (/** @type {Row} */ { name }) =>
    h("a", { class: "mono", href: link("keys", { keyspace, key: name }) }, name || "empty key");
  return [
    card("By prefix", null, list(top(prefixes.values()), "Prefix", prefixLink)),
    card("Largest keys", null, list(largest, "Key", keyLink)),
  ];
}
