// The keys that match a search, in byte order. Without an ordered index the node returns them in any
// order and over many requests, so the list sorts those found within a count and a time limit.

/** @import { Keyspace } from "../types.js" */
/** @import { Bytes } from "../lib/bytes.js" */
/** @import { TreeRow } from "../lib/key-tree.js" */
/** @import { Entry, Item, Metadata } from "../lib/keys.js" */
/** @import { Search } from "../lib/search.js" */
import { compareBytes, escapeKey } from "../lib/bytes.js";
import { h, patch } from "../lib/dom.js";
import { NONE, count, size, timeLeft, typeName } from "../lib/format.js";
import { treeRows } from "../lib/key-tree.js";
import { listKeys } from "../lib/keys.js";
import { parseSearch, resemblesPattern } from "../lib/search.js";
import { allowsSomeKeys } from "../lib/session.js";
import { deleteMatches } from "./bulk-forms.js";
import { icon } from "./icons.js";
import { paginate, table } from "./table.js";
import { button, empty, errorNotice, loading } from "./widgets.js";

const PAGE_SIZE = 50;
/** A search pauses when it has found this many more keys. */
const SEARCH_KEY_COUNT = 500;
const TREE_SEARCH_KEY_COUNT = 10_000;
const SEARCH_MS_MAX = 10_000;
const TTL_INTERVAL_MS = 1000;
/** The style sheet has a class for each depth up to this. */
const INDENT_COUNT_MAX = 5;

export class KeyList {
  #search = parseSearch("");
  #isTree = false;
  /** Whether the search box shows another text than was searched for. */
  #isEdited = false;
  /** @type {Set<string>} The prefixes of the tree whose keys are visible. */
  #opened = new Set();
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
  #onDeleted;

  element = h("section", { class: "card key-list", "aria-label": "Matching keys" });

  /**
   * @param {AbortSignal} signal
   * @param {Keyspace} keyspace
   * @param {(change: {key: string | null, prefix?: string, forcesPattern?: boolean}) => string} href
   * @param {() => void} onDeleted Called after a deletion of the matching keys.
   */
  constructor(signal, keyspace, href, onDeleted) {
    this.#signal = signal;
    this.#keyspace = keyspace;
    this.#href = href;
    this.#onDeleted = onDeleted;
    const timer = setInterval(() => this.#draw(), TTL_INTERVAL_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  /**
   * @param {Search} search
   * @param {boolean} isTree
   */
  search(search, isTree) {
    this.#search = search;
    this.#isTree = isTree;
    this.#isEdited = false;
    this.#next = "";
    this.#entries = [];
    this.#page = 0;
    void this.#fill();
  }

  /** @param {string} text What the search box shows. A deletion must not seem to apply to that. */
  noteTyped(text) {
    this.#isEdited = text !== this.#search.text;
    this.#draw();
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

  /** @param {Bytes} key A key that the user has renamed. */
  remove(key) {
    this.#entries = this.#entries.filter((it) => compareBytes(it.key, key) !== 0);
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
    const matches = (value || collection) && (this.#search.type ?? type) === type;
    if (matches) this.#entries[index] = { key, metadata };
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
    const wanted = this.#entries.length + (this.#isTree ? TREE_SEARCH_KEY_COUNT : SEARCH_KEY_COUNT);
    this.#running = running;
    this.#error = null;
    try {
      while (this.#next !== null && this.#entries.length < wanted && performance.now() < deadline) {
        this.#draw();
        const { entries, next } = await listKeys(
          this.#keyspace.name,
          this.#search,
          this.#next,
          signal,
        );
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
    const canDelete =
      !this.#isEdited && this.#entries.length > 0 && allowsSomeKeys("delete", this.#keyspace.name);
    const actions = h(
      "div",
      { class: "actions" },
      isPartial && toggle,
      canDelete && button("Delete all", () => this.#deleteMatches(), { kind: "small destructive" }),
    );
    const all = this.#isTree
      ? treeRows(this.#entries, this.#search.prefix.length, this.#opened)
      : this.#entries.map((entry) => ({ ...entry, depth: 0 }));
    const { rows, controls } = paginate(all, this.#page, PAGE_SIZE, (page) => {
      this.#page = page;
      this.#draw();
      if (this.element.getBoundingClientRect().top < 0) this.element.scrollIntoView();
    });
    patch(
      this.element,
      h("header", {}, h("span", { class: "muted", role: "status" }, status), actions),
      this.#error ? errorNotice(this.#error) : rows.length === 0 && this.#placeholder(),
      rows.length > 0 && h("div", { "data-key": this.#page }, this.#table(rows)),
      controls,
    );
  }

  /** @param {TreeRow[]} rows */
  #table(rows) {
    const named = rows.map((row) => ({ ...row, ...row.metadata, name: escapeKey(row.key) }));
    // A pattern has further conditions, which a search for a prefix would drop.
    const hasSearchLinks = !this.#search.isPattern && rows.some((row) => row.keyCount);
    return table(
      named,
      [
        { title: "Key", kind: "wide", cell: (it) => this.#nameCell(it) },
        {
          title: "Type",
          kind: "nowrap",
          cell: (it) => !it.keyCount && (it.type ? typeName(it.type) : NONE),
        },
        { title: "TTL", kind: "number", cell: (it) => !it.keyCount && timeLeft(it.expiresAtMs) },
        {
          title: "Size",
          kind: "number",
          cell: (it) => (it.keyCount ? count(it.keyCount, "key") : sizeOf(it)),
        },
        hasSearchLinks && {
          title: "Actions",
          kind: "buttons",
          cell: (it) => !!it.keyCount && this.#searchLink(it),
        },
      ],
      // A key may have the name of a prefix.
      ({ name, keyCount }) => ({
        key: `${keyCount ? "prefix" : "key"} ${name}`,
        kind: !keyCount && name === this.#selected && "selected",
      }),
    );
  }

  /** @param {TreeRow & {name: string}} row */
  #nameCell({ name, depth, keyCount, isOpen }) {
    const common = { title: name, class: `name depth-${Math.min(depth, INDENT_COUNT_MAX)}` };
    if (!keyCount) {
      const state = { href: this.#href({ key: name }), "aria-current": name === this.#selected && "true" };
      return h("a", { ...common, ...state }, name || h("em", {}, "empty key"));
    }
    const onclick = () => {
      if (!this.#opened.delete(name)) this.#opened.add(name);
      this.#draw();
    };
    const state = { type: "button", "aria-expanded": String(isOpen), onclick };
    return h("button", { ...common, ...state }, icon(isOpen ? "open" : "closed"), name);
  }

  /** @param {{name: string}} prefix */
  #searchLink({ name }) {
    const href = this.#href({ key: null, prefix: name.replaceAll("*", "\\*") });
    return h("a", { href, "aria-label": `Search ${name}` }, "Search");
  }

  async #deleteMatches() {
    const found = { count: this.#entries.length, isComplete: this.#next === null };
    this.#running?.abort();
    if (await deleteMatches(this.#signal, this.#keyspace, this.#search, found)) this.#onDeleted();
  }

  #placeholder() {
    if (this.#running) return loading("Searching…");
    const offer = resemblesPattern(this.#search) && this.#patternOffer();
    if (this.#next !== null)
      return empty("No match so far", ["Continue to search the rest of the keyspace. ", offer]);
    if (this.#search.text === "" && this.#search.type === null) return empty("No keys");
    const hint = offer || "Enter a prefix or a pattern. Write \\* for a literal *.";
    return empty("No key matches", hint);
  }

  #patternOffer() {
    const href = this.#href({ key: null, forcesPattern: true });
    return [
      "Without *, the text is a prefix, in which ? and […] are not wildcards. ",
      h("a", { href }, "Search as a pattern"),
    ];
  }
}

/** @param {Partial<Metadata>} metadata */
function sizeOf({ type, length }) {
  if (length === undefined) return NONE;
  return type === "string" ? size(length) : count(length, "element");
}
