// The frame around every page: navigation, health, theme and the user.

/** @import { IconName } from "./icons.js" */
import { cluster, onClusterChange } from "../lib/cluster.js";
import { escapeText } from "../lib/bytes.js";
import { h, patch } from "../lib/dom.js";
import { link } from "../lib/route.js";
import { allows, session } from "../lib/session.js";
import { health } from "./health.js";
import { themeButton } from "./theme.js";
import { icon } from "./icons.js";
import { badge, button } from "./widgets.js";

export function brand() {
  const src = new URL("../icon.svg", import.meta.url).href;
  return h("div", { class: "brand" }, h("img", { src, alt: "" }), "Evenkeel");
}

/**
 * @param {{id: IconName, title: string}[]} pages
 * @param {() => void} signOut
 */
export function shell(pages, signOut) {
  const main = h("main", { tabindex: -1 });
  const links = pages.map(({ id, title }) => h("a", { href: link(id) }, icon(id), title));
  const [state, origin] = [h("span", { role: "status" }), h("span", { class: "muted origin" })];
  if (allows("monitor")) {
    onClusterChange(session.signal, () => {
      const [{ tone, word }, { status }] = [health(), cluster];
      patch(state, badge(tone, word));
      patch(
        origin,
        status && ["Served by ", h("b", {}, status.node), ` · version ${status.version}`],
      );
    });
  }
  const { authentication, user, roles } = session.identity;
  const account = authentication
    ? [
        h("span", { class: "user", title: `Roles: ${roles.join(", ")}` }, escapeText(user)),
        button("Sign out", signOut, { kind: "small" }),
      ]
    : h("span", { class: "muted" }, "Authentication is off");
  const element = h(
    "div",
    { class: "shell" },
    h(
      "div",
      { class: "sidebar" },
      button("Skip to content", () => main.focus(), { kind: "skip" }),
      h("nav", { "aria-label": "Pages" }, brand(), links),
    ),
    h(
      "header",
      { class: "topbar" },
      state,
      origin,
      h("div", { class: "actions" }, account, themeButton()),
    ),
    main,
  );
  const markCurrent = (/** @type {string} */ id) =>
    links.forEach((it, index) => (it.ariaCurrent = pages[index].id === id ? "page" : null));
  return { element, main, markCurrent };
}
