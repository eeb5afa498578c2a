// The small elements that all pages share.

/** @import { Child } from "../lib/dom.js" */
import { explain } from "../lib/api.js";
import { escapeText } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { icon } from "./icons.js";

/** @typedef {"good" | "warn" | "bad" | "info"} Tone */

const TOAST_MS = 6000;

/**
 * @param {string} title
 * @param {Child} description
 * @param {Child[]} actions
 */
export function pageHeader(title, description, ...actions) {
  return h(
    "div",
    { class: "page-header" },
    h("div", {}, h("h1", { tabindex: -1 }, title), h("p", { class: "muted" }, description)),
    h("div", { class: "actions" }, ...actions),
  );
}

/**
 * @param {string} title
 * @param {Child} actions
 * @param {Child[]} content
 */
export function card(title, actions, ...content) {
  const header = h("header", {}, h("h2", {}, title), h("div", { class: "actions" }, actions));
  return h("section", { class: "card", "aria-label": title }, header, ...content);
}

/**
 * @param {string} text
 * @param {() => unknown} onclick
 * @param {{kind?: string, label?: string, disabled?: boolean}} [options] `label` is the accessible
 *   name, for a button whose text does not say what it acts on.
 */
export function button(text, onclick, { kind, label, disabled } = {}) {
  // Unlike `disabled`, `aria-disabled` lets the button keep the focus.
  const state = { "aria-label": label, "aria-disabled": disabled && "true", "data-key": text };
  return h(
    "button",
    { type: "button", class: kind, ...state, onclick: !disabled && onclick },
    text,
  );
}

/**
 * Returns the button of a table row.
 * @param {string} verb
 * @param {string} subject
 * @param {() => unknown} onclick
 */
export function rowButton(verb, subject, onclick) {
  return button(verb, onclick, { kind: "small", label: `${verb} ${subject}` });
}

/**
 * @param {string} text
 * @param {() => unknown} onclick
 */
export function createButton(text, onclick, kind = "primary") {
  return h("button", { type: "button", class: kind, onclick }, icon("add"), text);
}

/**
 * @param {Tone | "plain"} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return h("span", { class: `badge ${tone}` }, text);
}

/**
 * @param {Tone} tone
 * @param {Child[]} content
 */
export function notice(tone, ...content) {
  return h("div", { class: `notice ${tone}` }, icon(tone), h("div", {}, ...content));
}

/** @param {unknown} error */
export function errorNotice(error) {
  return notice("bad", message(explain(error)));
}

/**
 * Shows a message of the node, with the parts in backticks as code.
 * @param {string} text
 */
export function message(text) {
  const parts = escapeText(text).split(/`([^`]*)`/);
  return parts.map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/**
 * @param {string} title
 * @param {Child} [hint]
 */
export function empty(title, hint) {
  return h("div", { class: "empty" }, h("strong", {}, title), hint && h("p", {}, hint));
}

export function loading(text = "Loading…") {
  return h("div", { class: "empty" }, h("span", { class: "spinner" }), text);
}

/**
 * Shows an amount as text above a bar.
 * @param {number} value
 * @param {number} max
 * @param {string} text
 */
export function usage(value, max, text) {
  const bar = h("progress", { value, max: Math.max(max, 1), "aria-hidden": "true" });
  return h("div", { class: "usage" }, text, bar);
}

/**
 * Reports a result for a few seconds, also to screen readers.
 * @param {string} text
 * @param {Tone} [tone]
 */
export function toast(text, tone = "good") {
  const element = notice(tone, message(text));
  document.getElementById("toasts")?.replaceChildren(element);
  setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Returns a button that copies an element's text.
 * @param {HTMLElement} source
 */
export function copyButton(source) {
  const status = h("span", { class: "muted", role: "status" });
  const copy = async () => {
    getSelection()?.selectAllChildren(source);
    try {
      await navigator.clipboard.writeText(source.textContent);
      status.textContent = "Copied.";
    } catch {
      // Browsers offer the clipboard only over HTTPS and on localhost.
      status.textContent = "The text is selected. Copy it with the keyboard.";
    }
  };
  return h("div", { class: "actions" }, button("Copy", copy), status);
}
