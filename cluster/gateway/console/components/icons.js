// Line icons on a 20 by 20 grid. They are decoration: text always carries the meaning.

import { svg } from "../lib/dom.js";

const CIRCLE = "M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 1 0 0-15";
const PATHS = {
  overview: "M2.5 11h3l2.5-7l4 12l2.5-5h3",
  nodes: "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.5M6 14h.5",
  keyspaces: "M10 3l7.5 3.5L10 10L2.5 6.5zM2.5 10.2l7.5 3.5l7.5-3.5M2.5 13.8l7.5 3.5l7.5-3.5",
  keys: "M8.5 3a5.5 5.5 0 1 0 0 11a5.5 5.5 0 1 0 0-11M12.5 12.5l4.5 4.5",
  memory: "M4 16.5v-6M10 16.5v-13M16 16.5v-9",
  commands: "M3.5 5l5 5l-5 5M10.5 15h6",
  activity: `${CIRCLE}M10 6v4.3l2.8 1.7`,
  access: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3M10 12.3v1.4",
  good: `${CIRCLE}M6.7 10.2l2.3 2.3l4.3-4.7`,
  bad: `${CIRCLE}M10 6v4.7M10 13.7v.1`,
  warn: "M10 3l8 13.5H2zM10 8.2v3.6M10 14.1v.1",
  info: `${CIRCLE}M10 9.3V14M10 6.3v.1`,
  theme: "M16.8 11.8A7 7 0 1 1 8.2 3.2a5.9 5.9 0 0 0 8.6 8.6z",
  open: "M5.5 8l4.5 4.5L14.5 8",
  closed: "M8 5.5l4.5 4.5L8 14.5",
  add: "M10 4.5v11M4.5 10h11",
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  const attributes = { class: "icon", viewBox: "0 0 20 20", "aria-hidden": "true" };
  return svg("svg", attributes, svg("path", { d: PATHS[name] }));
}
