// One page of the keys that have a prefix. Without an ordered index the node examines the keyspace
// in parts, so filling a page can take many requests. They stop after a time limit.

/** @import { Bytes } from "../lib/bytes.js" */
import { escapeKey } from "../lib/bytes.js";
import { h, patch } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { listKeys } from "../lib/keys.js";
import { button, empty, errorNotice, loading } from "./widgets.js";

const PAGE_SIZE = 50;
const SEARCH_MS_MAX = 10_000;

export class KeyList {
  /** @type {Bytes} */
  #prefix = new Uint8Array();
  /** The token at which each page up to the current one starts. */
  #starts = [""];
  /** @type {string | null} Where the search continues, or null at the end of the keyspace. */
  #next = null;
  /** @type {string[]} Escaped. */
  #keys = [];
  /** @type {string | null} */
  #selected = null;
  /** @type {unknown} */
  #error = null;
  /** @type {AbortController | null} Set while a search runs. */
  #search = null;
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
  }

  /** @param {Bytes} prefix */
  search(prefix) {
    this.#prefix = prefix;
    this.#open([""]);
  }

  /** @param {string | null} key */
  select(key) {
    this.#selected = key;
    this.#draw();
  }

  /** @param {Bytes} key A key that the user has created. */
  add(key) {
    if (this.#prefix.every((byte, index) => key[index] === byte)) {
      this.#keys = [...new Set([escapeKey(key), ...this.#keys])];
      this.#draw();
    }
  }

  /** @param {Bytes} key A key that the user has deleted. */
  remove(key) {
    this.#keys = this.#keys.filter((it) => it !== escapeKey(key));
    this.#draw();
  }

  /** @param {string[]} starts */
  #open(starts) {
    this.#starts = starts;
    this.#next = starts[starts.length - 1];
    this.#keys = [];
    void this.#fill();
  }

  async #fill() {
    this.#search?.abort();
    const search = new AbortController();
    const signal = AbortSignal.any([this.#signal, search.signal]);
    const deadline = performance.now() + SEARCH_MS_MAX;
    this.#search = search;
    this.#error = null;
    try {
      while (this.#next !== null && this.#keys.length < PAGE_SIZE && performance.now() < deadline) {
        this.#draw();
        const wanted = {
          prefix: this.#prefix,
          limit: PAGE_SIZE - this.#keys.length,
          token: this.#next,
        };
        const { keys, next } = await listKeys(this.#keyspace, wanted, signal);
        signal.throwIfAborted();
        // A scan may list a key twice.
        this.#keys = [...new Set([...this.#keys, ...keys.map(escapeKey)])];
        this.#next = next;
        // Sorting one of several pages would suggest that the keys between its entries do not exist.
        if (next === null && this.#starts.length === 1) this.#keys.sort();
      }
    } catch (error) {
      if (!signal.aborted) this.#error = error;
    }
    if (this.#search !== search) return;
    this.#search = null;
    this.#draw();
  }

  #draw() {
    const [keys, next, starts, search] = [this.#keys, this.#next, this.#starts, this.#search];
    const isPaused = !search && next !== null && keys.length < PAGE_SIZE;
    const state = search ? "Searching… " : isPaused ? "Search paused. " : "";
    const item = (/** @type {string} */ key) => {
      const attributes = {
        href: this.#href(key),
        "aria-current": key === this.#selected && "true",
      };
      return h("li", { "data-key": key }, h("a", attributes, key || h("em", {}, "empty key")));
    };
    // One button stops and continues the search, so that it keeps the focus.
    const toggle = h(
      "button",
      { type: "button", class: "small", onclick: () => (search ? search.abort() : this.#fill()) },
      search ? "Stop" : "Continue",
    );
    const status = h(
      "span",
      { class: "muted", role: "status" },
      `${state}${count(keys.length, "key")}`,
    );
    patch(
      this.element,
      h("header", {}, status, (search || isPaused) && toggle),
      this.#error ? errorNotice(this.#error) : keys.length === 0 && this.#placeholder(),
      keys.length > 0 && h("ul", { "data-key": starts.length }, keys.map(item)),
      h(
        "footer",
        {},
        h("span", { class: "muted" }, `Page ${starts.length}`),
        button("Previous", () => this.#open(starts.slice(0, -1)), {
          kind: "small",
          disabled: starts.length === 1,
        }),
        button("Next", () => this.#open([...starts, next ?? ""]), {
          kind: "small",
          disabled: next === null || keys.length < PAGE_SIZE,
        }),
      ),
    );
  }

  #placeholder() {
    if (this.#search) return loading("Searching…");
    if (this.#next !== null)
      return empty("No match so far", "Continue to search the rest of the keyspace.");
    if (this.#starts.length > 1) return empty("No more keys");
    return empty(this.#prefix.length > 0 ? "No key has this prefix" : "No keys");
  }
}
