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
 * @param {boolean} [isPolled] If false, the region loads only at first, on `refresh` and after a
 *   failure.
 * @returns {Region}
 */
export function live(signal, load, render, isPolled = true) {
  const [problem, content] = [h("div", { role: "status" }), h("div", {}, loading())];
  /** @type {Data | undefined} */
  let data;
  const redraw = () => data !== undefined && patch(content, render(data));
  let isDue = true;
  const wake = poll(signal, INTERVAL_MS, async () => {
    if (!isDue && (!isPolled || document.hidden)) return;
    isDue = false;
    try {
      data = await load();
    } catch (error) {
      isDue = true;
      if (data === undefined) patch(content);
      return patch(problem, retryNotice(error, data !== undefined));
    }
    patch(problem);
    redraw();
  });
  const refresh = () => {
    isDue = true;
    wake();
  };
  document.addEventListener("visibilitychange", wake, { signal });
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
