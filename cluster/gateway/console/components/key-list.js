// The keys that match a search, in byte order. Without an ordered index the node returns them in any
// order and over many requests, so the list sorts those found within a count and a time limit.

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Entry, Item, Metadata } from "../lib/keys.js" */
import { compareBytes, escapeKey } from "../lib/bytes.js";
import { now } from "../lib/clock.js";
import { h, patch } from "../lib/dom.js";
import { NONE, count, duration, size, typeName } from "../lib/format.js";
import { listKeys } from "../lib/keys.js";
import { parseSearch } from "../lib/search.js";
import { paginate, table } from "./table.js";
import { empty, errorNotice, loading } from "./widgets.js";

const PAGE_SIZE = 50;
/** A search pauses when it has found this many more keys. */
const SEARCH_KEY_COUNT = 500;
const SEARCH_MS_MAX = 10_000;
const TTL_INTERVAL_MS = 1000;

export class KeyList {
  #text = "";
  #search = parseSearch("");
  /** @type {string | null} Where the search continues, or null at the end of the keyspace. */
  #next = null;
  /** @type {Entry[]} Sorted by key. */
  #entries = [];
  #page = 0;
  /** @type {string | null} */
  #selected = null;
  /** @type {unknown} */
  #error = null;
  /** @type {AbortController | null} Set while a search runs. */
  #running = null;
  #signal;
  #keyspace;
  #href;

  element = h("section", { class: "card key-list", "aria-label": "Matching keys" });

  /**
   * @param {AbortSignal} signal
   * @param {string} keyspace
   * @param {(key: string) => string} href
   */
  constructor(signal, keyspace, href) {
    this.#signal = signal;
    this.#keyspace = keyspace;
    this.#href = href;
    const timer = setInterval(() => this.#draw(), TTL_INTERVAL_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** @param {string} text A prefix or a pattern. */
  search(text) {
    this.#text = text;
    this.#search = parseSearch(text);
    this.#next = "";
    this.#entries = [];
    this.#page = 0;
    void this.#fill();
  }

  /** @param {string | null} key */
  select(key) {
    this.#selected = key;
    this.#draw();
  }

  /** @param {Bytes} key A key that the user has created. */
  add(key) {
    if (this.#search.matches(key)) this.#merge([{ key }]);
    this.#draw();
  }

  /** @param {Item} item A key that was just read. Its row is updated or removed. */
  update(item) {
    const { key, collection } = item;
    const { value, expiresAtMs } = item.siblings.find((sibling) => sibling.value) ?? item;
    const index = this.#entries.findIndex((it) => compareBytes(it.key, key) === 0);
    if (index < 0) return;
    const { type, length } = collection ?? { type: "string", length: value?.length ?? 0 };
    const metadata = { type, length, expiresAtMs: collection?.expiresAtMs ?? expiresAtMs };
    if (value || collection) this.#entries[index] = { key, metadata };
    else this.#entries.splice(index, 1);
    this.#draw();
  }

  /** @param {Entry[]} entries They replace those with the same key, which a scan may list twice. */
  #merge(entries) {
    this.#entries = [...entries, ...this.#entries]
      .sort((a, b) => compareBytes(a.key, b.key))
      .filter((it, index, all) => index === 0 || compareBytes(all[index - 1].key, it.key) !== 0);
  }

  async #fill() {
    this.#running?.abort();
    const running = new AbortController();
    const signal = AbortSignal.any([this.#signal, running.signal]);
    const deadline = performance.now() + SEARCH_MS_MAX;
    const wanted = this.#entries.length + SEARCH_KEY_COUNT;
    this.#running = running;
    this.#error = null;
    try {
      while (this.#next !== null && this.#entries.length < wanted && performance.now() < deadline) {
        this.#draw();
        const { entries, next } = await listKeys(this.#keyspace, this.#search, this.#next, signal);
        signal.throwIfAborted();
        this.#merge(entries);
        this.#next = next;
      }
    } catch (error) {
      if (!signal.aborted) this.#error = error;
    }
    if (this.#running !== running) return;
    this.#running = null;
    this.#draw();
  }

  #draw() {
    const [running, isPartial] = [this.#running, this.#next !== null];
    const found = count(this.#entries.length, "key");
    const state = running ? "Searching…" : "Search paused.";
    const caveat = this.#entries.length > 1 ? "; others may sort between them" : "";
    const status = isPartial ? `${state} ${found} so far${caveat}.` : found;
    // One button stops and continues the search, so that it keeps the focus.
    const onclick = () => (running ? running.abort() : this.#fill());
    const toggle = h(
      "button",
      { type: "button", class: "small", onclick },
      running ? "Stop" : "Continue",
    );
    const { rows, controls } = paginate(this.#entries, this.#page, PAGE_SIZE, (page) => {
      this.#page = page;
      this.#draw();
    });
    patch(
      this.element,
      h("header", {}, h("span", { class: "muted", role: "status" }, status), isPartial && toggle),
      this.#error ? errorNotice(this.#error) : rows.length === 0 && this.#placeholder(),
      rows.length > 0 && h("div", { "data-key": this.#page }, this.#table(rows)),
      controls,
    );
  }

  /** @param {Entry[]} entries */
  #table(entries) {
    const link = (/** @type {string} */ name) =>
      h(
        "a",
        { href: this.#href(name), title: name, "aria-current": name === this.#selected && "true" },
        name || h("em", {}, "empty key"),
      );
    return table(
      entries.map(({ key, metadata }) => ({ name: escapeKey(key), ...metadata })),
      [
        { title: "Key", kind: "wide", cell: (it) => link(it.name) },
        { title: "Type", kind: "nowrap", cell: (it) => (it.type ? typeName(it.type) : NONE) },
        { title: "TTL", kind: "number", cell: (it) => ttl(it.expiresAtMs) },
        { title: "Size", kind: "number", cell: (it) => sizeOf(it) },
      ],
      ({ name }) => ({ key: name, kind: name === this.#selected && "selected" }),
    );
  }

  #placeholder() {
    if (this.#running) return loading("Searching…");
    if (this.#next !== null)
      return empty("No match so far", "Continue to search the rest of the keyspace.");
    if (this.#text === "") return empty("No keys");
    return empty("No key matches", "Enter a prefix or a pattern. Write \\* for a literal *.");
  }
}

/** @param {Partial<Metadata>} metadata */
function sizeOf({ type, length }) {
  if (length === undefined) return NONE;
  return type === "string" ? size(length) : count(length, "element");
}

/** @param {number | null | undefined} expiresAtMs Undefined if it is not known. */
function ttl(expiresAtMs) {
  if (expiresAtMs === undefined) return NONE;
  if (expiresAtMs === null) return "None";
  return expiresAtMs <= now() ? "Expired" : duration(expiresAtMs - now());
}
