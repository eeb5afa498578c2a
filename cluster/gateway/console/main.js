// Starts the console: finds out who the user is, and shows the page that the URL names.

/** @import { Identity, Route, View } from "./types.js" */
/** @import { IconName } from "./components/icons.js" */
import { closeDialogs } from "./components/dialog.js";
import { shell } from "./components/shell.js";
import { applyTheme } from "./components/theme.js";
import { empty, loading, message, notice, pageHeader } from "./components/widgets.js";
import { apiEvents, explain, hasStatus, request, storeToken, storedToken } from "./lib/api.js";
import { synchronizeClock } from "./lib/clock.js";
import { cluster, onClusterChange, reportFailure, watchCluster } from "./lib/cluster.js";
import { h, patch, replace } from "./lib/dom.js";
import { poll } from "./lib/poll.js";
import { currentRoute } from "./lib/route.js";
import { allows, allowsBrowsing, session } from "./lib/session.js";
import { accessPage } from "./pages/access.js";
import { activityPage } from "./pages/activity.js";
import { commandsPage } from "./pages/commands.js";
import { keysPage } from "./pages/keys.js";
import { keyspacesPage } from "./pages/keyspaces.js";
import { memoryPage } from "./pages/memory.js";
import { nodesPage } from "./pages/nodes.js";
import { overviewPage } from "./pages/overview.js";
import { signInPage } from "./pages/sign-in.js";

const IDENTITY_INTERVAL_MS = 3000;
const IDENTITY_TIMEOUT_MS = 8000;

const isMonitor = () => allows("monitor");
const hasKeys = () => session.identity.grants.some((grant) => allowsBrowsing(grant.keyspace));

/**
 * @type {{id: IconName, title: string, isAllowed: () => boolean,
 *   build: (signal: AbortSignal, route: Route) => View}[]}
 */
const PAGES = [
  { id: "overview", title: "Overview", isAllowed: isMonitor, build: overviewPage },
  { id: "nodes", title: "Nodes", isAllowed: isMonitor, build: nodesPage },
  { id: "keyspaces", title: "Keyspaces", isAllowed: () => true, build: keyspacesPage },
  { id: "keys", title: "Keys", isAllowed: hasKeys, build: keysPage },
  { id: "memory", title: "Memory", isAllowed: hasKeys, build: memoryPage },
  { id: "commands", title: "Commands", isAllowed: hasKeys, build: commandsPage },
  { id: "activity", title: "Activity", isAllowed: isMonitor, build: activityPage },
  { id: "access", title: "Access", isAllowed: () => allows("admin"), build: accessPage },
];

const app = /** @type {HTMLElement} */ (document.getElementById("app"));
const connection = /** @type {HTMLElement} */ (document.getElementById("connection"));
let lifetime = new AbortController();

/** Stops everything that the previous screen started. */
function reset() {
  lifetime.abort();
  lifetime = new AbortController();
  session.signal = lifetime.signal;
  closeDialogs();
  patch(connection);
  return lifetime.signal;
}

/**
 * Polls the user's identity. That detects a revoked key, changed grants and an unreachable node.
 * @param {Identity} [known] The identity whose pages to show meanwhile.
 */
function start(known) {
  const signal = reset();
  if (known) showConsole(signal, known);
  else replace(app, loading());
  poll(signal, IDENTITY_INTERVAL_MS, async () => {
    let identity;
    try {
      identity = await request("GET", "/auth/whoami", { signal, timeoutMs: IDENTITY_TIMEOUT_MS });
    } catch (error) {
      if (signal.aborted) return;
      reportFailure(error);
      return patch(connection, connectionNotice(error));
    }
    patch(connection);
    if (!known) await synchronizeClock();
    if (!signal.aborted && summary(identity) !== (known && summary(known))) start(identity);
  });
}

/** @param {Identity} identity */
function summary({ authentication, user, roles, grants }) {
  return JSON.stringify([authentication, user, roles, grants]);
}

/** @param {unknown} error */
function connectionNotice(error) {
  if (!hasStatus(error, 0)) return notice("bad", message(explain(error)), " Retrying…");
  return notice(
    "bad",
    h("strong", {}, `The node at ${location.host} is unreachable. `),
    "What you see is out of date. The console retries every few seconds, and every other node serves it too.",
  );
}

/** @param {string} [reason] */
function showSignIn(reason) {
  reset();
  storeToken(null);
  document.getElementById("toasts")?.replaceChildren();
  document.title = "Sign in · Evenkeel";
  replace(
    app,
    signInPage(reason, () => start()),
  );
  app.querySelector("input")?.focus();
}

/**
 * @param {AbortSignal} signal
 * @param {Identity} identity
 */
function showConsole(signal, identity) {
  session.identity = identity;
  if (isMonitor()) watchCluster(signal);
  onClusterChange(signal, () => cluster.error || patch(connection));
  const pages = PAGES.filter((page) => page.isAllowed());
  const { element, main, markCurrent } = shell(pages, () => showSignIn());
  replace(app, element);
  /** @type {{route: Route, view: View, stop: AbortController} | undefined} */
  let shown;
  const navigate = () => {
    const route = currentRoute();
    route.page ||= pages[0].id;
    closeDialogs();
    if (shown?.view.update && shown.route.page === route.page) {
      return shown.view.update(route);
    }
    const [previous, stop] = [shown, new AbortController()];
    previous?.stop.abort();
    const page = pages.find(({ id }) => id === route.page);
    const view = page?.build(AbortSignal.any([signal, stop.signal]), route) ?? missingPage(route);
    shown = { route, view, stop };
    document.title = `${page?.title ?? "Not available"} · Evenkeel`;
    markCurrent(route.page);
    replace(main, view.element);
    if (previous) {
      scrollTo(0, 0);
      main.querySelector("h1")?.focus({ preventScroll: true });
    }
  };
  addEventListener("hashchange", navigate, { signal });
  navigate();
}

/** @param {Route} route */
function missingPage(route) {
  const exists = PAGES.some(({ id }) => id === route.page);
  const reason = exists ? "Your roles do not allow this page" : "There is no such page";
  const content = h("div", { class: "card" }, empty(reason, "Choose a page from the navigation."));
  return { element: h("div", { class: "page" }, pageHeader("Not available", ""), content) };
}

apiEvents.addEventListener("unauthenticated", () => {
  const reason = "Your key or token has expired or was revoked. Sign in again.";
  showSignIn(storedToken() === null ? undefined : reason);
});
applyTheme();
start();
