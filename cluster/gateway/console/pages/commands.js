// A command line. Its history stays in the page, because commands may hold secrets.

/** @import { Keyspace, Route } from "../types.js" */
import { confirmCommand } from "../components/bulk-forms.js";
import { field, input } from "../components/fields.js";
import { keyspacePage } from "../components/keyspace-page.js";
import { button } from "../components/widgets.js";
import { explain } from "../lib/api.js";
import { escapeText } from "../lib/bytes.js";
import { formatReply, parseLine, runAll } from "../lib/commands.js";
import { h, replace } from "../lib/dom.js";

const SHOWN_COUNT_MAX = 100;

/**
 * @param {AbortSignal} signal
 * @param {Route} route
 */
export function commandsPage(signal, route) {
  return keyspacePage(
    signal,
    route,
    ["Commands", "Run Redis commands with your own permissions."],
    commandLine,
  );
}

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 */
function commandLine(signal, keyspace) {
  const { name } = keyspace;
  const line = input({ class: "mono", required: true, placeholder: "HGETALL user:7" });
  const log = h("div", { class: "stack", role: "log" });
  /** @type {string[]} */
  const history = [];
  let [position, previous] = [0, Promise.resolve()];
  const form = h(
    "form",
    { class: "card search" },
    field("Command", line),
    h("button", { class: "primary" }, "Run"),
    button("Clear", () => replace(log)),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    const [text, output] = [line.value.trim(), h("samp", {}, "…")];
    if (!text) return;
    [position, line.value] = [history.push(text), ""];
    log.prepend(
      h("pre", { tabindex: 0 }, h("strong", {}, `${name}> ${escapeText(text)}\n`), output),
    );
    log.children.item(SHOWN_COUNT_MAX)?.remove();
    // Commands run in the order in which they were entered.
    previous = previous
      .then(() => execute(signal, keyspace, text))
      .catch((error) => `(error) ${explain(error)}`)
      .then((result) => replace(output, result));
  };
  line.onkeydown = (event) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    position = Math.max(0, Math.min(position + step, history.length));
    line.value = history[position] ?? "";
  };
  return { element: h("div", { class: "page" }, form, log) };
}

/**
 * Runs a line, and returns the text to show.
 * @type {(signal: AbortSignal, keyspace: Keyspace, line: string) => Promise<string>}
 */
async function execute(signal, keyspace, line) {
  signal.throwIfAborted();
  const words = parseLine(line);
  if (!(await confirmCommand(keyspace, words))) return "(cancelled)";
  const [reply] = await runAll(keyspace.name, [words], signal);
  return formatReply(reply);
}
