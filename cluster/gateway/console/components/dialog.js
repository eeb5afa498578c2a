// Modal dialogs. The browser confines the focus to one, and closes it on Escape.

/** @import { Child } from "../lib/dom.js" */
import { h, replace } from "../lib/dom.js";
import { uniqueId } from "./fields.js";
import { button, errorNotice, toast } from "./widgets.js";
import { explain } from "../lib/api.js";

/**
 * @typedef {object} Form
 * @property {string} title
 * @property {Child[]} content
 * @property {string} action The text of the submit button.
 * @property {() => Promise<unknown>} submit The dialog closes if it succeeds, and shows its error
 *   otherwise.
 * @property {boolean} [isDangerous]
 * @property {boolean} [isWide]
 * @property {() => void} [onClose] Called at once, even if `submit` is still running.
 */

/**
 * Shows a form. Resolves to true once it is submitted and closed, and to false if it is cancelled.
 * @param {Form} options
 * @returns {Promise<boolean>}
 */
export function formDialog({ title, content, action, submit, isDangerous, isWide, onClose }) {
  const problem = h("div", { role: "alert" });
  const confirm = h("button", { class: isDangerous ? "danger" : "primary" }, action);
  const footer = h(
    "footer",
    {},
    button("Cancel", () => dialog.close()),
    confirm,
  );
  const form = h("form", {}, h("div", { class: "dialog-body" }, ...content, problem), footer);
  const dialog = show(title, form, isWide);
  if (onClose) dialog.addEventListener("close", onClose);
  let succeeded = Promise.resolve(false);
  const attempt = async () => {
    confirm.ariaDisabled = "true";
    replace(problem);
    try {
      await submit();
      dialog.close();
      return true;
    } catch (error) {
      if (!dialog.open) toast(explain(error), "bad");
      replace(problem, errorNotice(error));
      problem.scrollIntoView({ block: "nearest" });
      return false;
    } finally {
      confirm.ariaDisabled = null;
    }
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (!confirm.ariaDisabled) succeeded = attempt();
  });
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(succeeded)));
}

/**
 * Shows content with a button that closes it.
 * @param {string} title
 * @param {Child[]} content
 */
export function messageDialog(title, ...content) {
  const footer = h(
    "footer",
    {},
    button("Close", () => dialog.close()),
  );
  const dialog = show(title, [h("div", { class: "dialog-body" }, ...content), footer]);
  return dialog;
}

export function closeDialogs() {
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
}

/**
 * @param {string} title
 * @param {Child} content
 */
function show(title, content, isWide = false) {
  const id = uniqueId();
  const attributes = { class: isWide && "wide", "aria-labelledby": id };
  const dialog = h("dialog", attributes, h("h2", { id }, title), content);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}
