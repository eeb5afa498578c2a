// A region that shows polled data, with its loading and error states.

/** @import { Child } from "../lib/dom.js" */
import { explain } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { loading, message, notice } from "./widgets.js";

const INTERVAL_MS = 3000;

/**
 * @typedef {object} Region
 * @property {HTMLElement} element
 * @property {() => void} refresh Loads the data again.
 * @property {() => void} redraw Renders the last data again.
 */

/**
 * After a failure, the region keeps the last data below the error. It does not poll in a hidden tab.
 * @template Data
 * @param {AbortSignal} signal
 * @param {() => Promise<Data>} load
 * @param {(data: Data) => Child} render
 * @returns {Region}
 */
export function live(signal, load, render) {
  const [problem, content] = [h("div", { role: "status" }), h("div", {}, loading())];
  /** @type {Data | undefined} */
  let data;
  const redraw = () => data !== undefined && patch(content, render(data));
  const refresh = poll(signal, INTERVAL_MS, async () => {
    if (document.hidden && data !== undefined) return;
    try {
      data = await load();
    } catch (error) {
      if (data === undefined) patch(content);
      return patch(problem, retryNotice(error, data !== undefined));
    }
    patch(problem);
    redraw();
  });
  document.addEventListener("visibilitychange", refresh, { signal });
  return { element: h("div", { class: "live" }, problem, content), refresh, redraw };
}

/**
 * @param {unknown} error
 * @param {boolean} hasData Whether the page still shows earlier data.
 */
export function retryNotice(error, hasData) {
  const rest = hasData ? " The data below is out of date. Retrying…" : " Retrying…";
  const element = notice(hasData ? "warn" : "bad", message(explain(error)), rest);
  element.classList.toggle("stale", hasData);
  return element;
}
