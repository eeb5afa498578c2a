// A page about the keys of one keyspace, which the URL's query names.

/** @import { Keyspace, Route, View } from "../types.js" */
import { request } from "../lib/api.js";
import { h, patch, replace } from "../lib/dom.js";
import { link } from "../lib/route.js";
import { allowsBrowsing } from "../lib/session.js";
import { field, select } from "./fields.js";
import { keyspaceOptions } from "./keyspace-options.js";
import { live } from "./live.js";
import { empty, pageHeader } from "./widgets.js";

/**
 * @param {AbortSignal} signal
 * @param {Route} initial
 * @param {[title: string, description: string]} heading
 * @param {(signal: AbortSignal, keyspace: Keyspace) => View} build
 * @returns {View}
 */
export function keyspacePage(signal, initial, heading, build) {
  const [chooser, content] = [select([]), h("div")];
  /** @type {Keyspace[]} */
  let keyspaces = [];
  /** @type {{keyspace: Keyspace, stop: AbortController, update: View["update"]} | null} */
  let shown = null;
  let route = initial;
  const show = () => {
    const name = route.query.get("keyspace") ?? keyspaces.at(0)?.name;
    const keyspace = keyspaces.find((it) => it.name === name);
    if (chooser.value !== name) chooser.value = name ?? "";
    if (shown && keyspace?.name === shown.keyspace.name) {
      // The open page sees altered settings, such as the default TTL.
      Object.assign(shown.keyspace, keyspace);
      return;
    }
    shown?.stop.abort();
    shown = null;
    if (!keyspace) {
      return replace(
        content,
        h(
          "div",
          { class: "card" },
          empty("No such keyspace", "It does not exist, or your roles do not allow it."),
        ),
      );
    }
    const stop = new AbortController();
    const { element, update } = build(AbortSignal.any([signal, stop.signal]), keyspace);
    shown = { keyspace, stop, update };
    replace(content, element);
    update?.(route);
  };
  const load = () => request("GET", "/keyspaces", { signal });
  const region = live(signal, load, (/** @type {{keyspaces: Keyspace[]}} */ body) => {
    keyspaces = body.keyspaces.filter((keyspace) => allowsBrowsing(keyspace.name));
    patch(chooser, keyspaceOptions(keyspaces));
    show();
    return null;
  });
  chooser.onchange = () => (location.hash = link(route.page, { keyspace: chooser.value }));
  const header = pageHeader(...heading, field("Keyspace", chooser));
  const update = (/** @type {Route} */ next) => {
    route = next;
    region.redraw();
    shown?.update?.(route);
  };
  return {
    element: h("div", { class: "page" }, header, h("div", {}, region.element, content)),
    update,
  };
}
