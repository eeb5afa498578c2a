// Labelled form fields.

/** @import { Attributes, Child } from "../lib/dom.js" */
import { h } from "../lib/dom.js";

/** @type {[string, number][]} */
export const TIME_UNITS = [
  ["milliseconds", 1],
  ["seconds", 1000],
  ["minutes", 60_000],
  ["hours", 3_600_000],
  ["days", 86_400_000],
];
/** @type {[string, number][]} */
export const SIZE_UNITS = [
  ["bytes", 1],
  ["KiB", 2 ** 10],
  ["MiB", 2 ** 20],
  ["GiB", 2 ** 30],
];

let lastId = 0;

export function uniqueId() {
  return `id-${++lastId}`;
}

/**
 * @param {string} label
 * @param {HTMLElement} control An input, or an element whose first input gets the label.
 * @param {Child} [hint]
 */
export function field(label, control, hint) {
  const target = control.querySelector("input") ?? control;
  const hintId = uniqueId();
  target.id = uniqueId();
  if (hint) target.setAttribute("aria-describedby", hintId);
  return h(
    "div",
    { class: "field" },
    h("label", { for: target.id }, label),
    control,
    hint && h("p", { class: "hint", id: hintId }, hint),
  );
}

/** @param {Attributes} [attributes] */
export function input(attributes) {
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  return h("input", { type: "text", ...plain, ...attributes });
}

/**
 * Returns a field in which the user repeats a name. `check` throws unless it has that name.
 * @param {string} name
 * @param {string} participle What is not done without it, such as "deleted".
 */
export function confirmation(name, participle) {
  const typed = input({ required: true });
  const check = () => {
    if (typed.value !== name)
      throw new Error(`the text is not \`${name}\`, so nothing was ${participle}`);
  };
  return { element: field(`Type ${name} to confirm`, typed), check };
}

/**
 * @param {(string | [value: string, text: string])[]} options
 * @param {string | null} [selected]
 */
export function select(options, selected) {
  const pairs = options.map((option) => (typeof option === "string" ? [option, option] : option));
  return h(
    "select",
    {},
    pairs.map(([value, text]) => h("option", { value, selected: value === selected }, text)),
  );
}

/**
 * Returns a number with a choice of unit. `read` gives null if the number is empty.
 * @param {string} name
 * @param {[string, number][]} units In ascending order.
 * @param {number | null} value In the smallest unit.
 * @param {string} defaultUnit The unit if there is no value.
 */
export function quantity(name, units, value, defaultUnit) {
  const exact = value ? units.findLast(([, factor]) => value % factor === 0) : undefined;
  const amount = input({
    type: "number",
    min: 0,
    step: "any",
    value: value && exact ? value / exact[1] : "",
  });
  const unit = select(
    units.map(([text]) => text),
    exact?.[0] ?? defaultUnit,
  );
  unit.ariaLabel = `Unit of ${name}`;
  const read = () =>
    amount.value === "" ? null : Math.ceil(amount.valueAsNumber * units[unit.selectedIndex][1]);
  return { element: h("div", { class: "quantity" }, amount, unit), amount, read };
}

/**
 * @param {string} legend
 * @param {string[]} values
 * @param {string[]} checked
 */
export function checkboxes(legend, values, checked) {
  const boxes = values.map((value) =>
    h("input", { type: "checkbox", value, checked: checked.includes(value) }),
  );
  const labels = boxes.map((box) => h("label", {}, box, box.value));
  const element = h("fieldset", { class: "checkboxes" }, h("legend", {}, legend), labels);
  return { element, read: () => boxes.filter((box) => box.checked).map((box) => box.value) };
}

/**
 * Returns radio buttons that look like a row of tabs.
 * @param {string} label
 * @param {string[]} values
 * @param {string} selected
 * @param {(value: string) => void} onChange
 */
export function segmented(label, values, selected, onChange) {
  const name = uniqueId();
  const option = (/** @type {string} */ value) => {
    const radio = h("input", { type: "radio", name, value, checked: value === selected });
    radio.addEventListener("change", () => onChange(value));
    return h("label", {}, radio, value);
  };
  return h(
    "div",
    { class: "segmented", role: "radiogroup", "aria-label": label },
    values.map(option),
  );
}
