// A table. On a narrow screen the style sheet shows each row as a list of labelled values.

/** @import { Child } from "../lib/dom.js" */
import { h } from "../lib/dom.js";
import { integer } from "../lib/format.js";
import { button } from "./widgets.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {"number" | "buttons" | "wide" | "nowrap"} [kind]
 */

/**
 * @template Row
 * @param {Row[]} rows
 * @param {(Column<Row> | false)[]} columns
 * @param {(row: Row) => {key: string | number, kind?: string | false}} identify
 */
export function table(rows, columns, identify) {
  const shown = columns.filter((column) => column !== false);
  const heading = (/** @type {Column<Row>} */ { title, kind }) =>
    h(
      "th",
      { scope: "col", class: kind },
      h("span", { class: kind === "buttons" && "unseen" }, title),
    );
  const line = (/** @type {Row} */ row) => {
    const { key, kind } = identify(row);
    const cells = shown.map((column) =>
      h("td", { class: column.kind, "data-label": column.title }, h("div", {}, column.cell(row))),
    );
    return h("tr", { "data-key": key, class: kind }, cells);
  };
  const head = h("thead", {}, h("tr", {}, shown.map(heading)));
  return h("div", { class: "table" }, h("table", {}, head, h("tbody", {}, rows.map(line))));
}

/**
 * Returns one page of the rows, and the controls that select another if there is one.
 * @template Row
 * @param {Row[]} all
 * @param {number} wanted The page's number, from 0.
 * @param {number} size
 * @param {(page: number) => void} select
 */
export function paginate(all, wanted, size, select) {
  const last = Math.max(0, Math.ceil(all.length / size) - 1);
  const page = Math.min(wanted, last);
  const rows = all.slice(page * size, (page + 1) * size);
  const range = `${integer(page * size + 1)}–${integer(page * size + rows.length)}`;
  const controls = h(
    "footer",
    {},
    h("span", { class: "muted" }, `${range} of ${integer(all.length)}`),
    button("Previous", () => select(page - 1), { kind: "small", disabled: page === 0 }),
    button("Next", () => select(page + 1), { kind: "small", disabled: page === last }),
  );
  return { rows, controls: last > 0 && controls };
}
