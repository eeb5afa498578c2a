// Users, roles and API keys.

/** @import { ApiKey, Grant, Role, User, View } from "../types.js" */
import {
  createApiKey,
  deleteRole,
  deleteUser,
  editRole,
  editUser,
  revokeApiKey,
} from "../components/access-forms.js";
import { live } from "../components/live.js";
import { table } from "../components/table.js";
import {
  badge,
  button,
  card,
  createButton,
  empty,
  message,
  notice,
  pageHeader,
  rowButton,
} from "../components/widgets.js";
import { request } from "../lib/api.js";
import { escapeText } from "../lib/bytes.js";
import { now } from "../lib/clock.js";
import { h } from "../lib/dom.js";
import { NONE, dateTime } from "../lib/format.js";
import { session } from "../lib/session.js";

/**
 * @typedef {{users: User[], roles: Role[], keys: ApiKey[]}} Directory
 * @typedef {(dialog: () => Promise<unknown>) => () => Promise<void>} Run Makes a click handler that
 *   opens a dialog and then reloads the page's data.
 */

/**
 * @param {AbortSignal} signal
 * @returns {View}
 */
export function accessPage(signal) {
  /** @returns {Promise<Directory>} */
  const load = async () => {
    const names = ["users", "roles", "keys"];
    const [{ users }, { roles }, { keys }] = await Promise.all(
      names.map((name) => request("GET", `/auth/${name}`, { signal })),
    );
    return { users, roles, keys };
  };
  /** @type {Run} */
  const run = (dialog) => () => dialog().then(region.refresh);
  const render = (/** @type {Directory} */ directory) =>
    h(
      "div",
      { class: "page" },
      [usersCard, keysCard, rolesCard].map((it) => it(directory, run)),
    );
  // The node writes each listing to its audit log, so this page does not poll.
  const region = live(signal, load, render, false);
  const warning =
    "Authentication is off, so every client has full access. These settings apply once `auth.enabled` is true.";
  const header = pageHeader(
    "Access",
    "A user signs in with an API key, and may do what its roles grant.",
    button("Reload", region.refresh),
  );
  const isOff = !session.identity.authentication;
  return {
    element: h(
      "div",
      { class: "page" },
      header,
      isOff && notice("warn", message(warning)),
      region.element,
    ),
  };
}

/**
 * @param {Directory} directory
 * @param {Run} run
 */
function usersCard({ users, roles, keys }, run) {
  const actions = (/** @type {User} */ user) => [
    rowButton(
      "Edit",
      `user ${user.name}`,
      run(() => editUser(user, roles, users)),
    ),
    rowButton(
      "Delete",
      `user ${user.name}`,
      run(() => deleteUser(user)),
    ),
  ];
  const list = table(
    users,
    [
      { title: "User", cell: (it) => h("strong", {}, escapeText(it.name)) },
      {
        title: "Roles",
        cell: (it) =>
          h(
            "div",
            { class: "badges" },
            it.roles.map((role) => badge("plain", escapeText(role))),
          ),
      },
      { title: "Initial keyspace", cell: (it) => it.keyspace ?? NONE },
      {
        title: "API keys",
        kind: "number",
        cell: (it) => String(keys.filter((key) => key.user === it.name).length),
      },
      { title: "Actions", kind: "buttons", cell: actions },
    ],
    ({ name }) => ({ key: name }),
  );
  const create = createButton(
    "Create user",
    run(() => editUser(null, roles, users)),
    "small",
  );
  return card(
    "Users",
    create,
    users.length > 0 ? list : empty("No users", "Create a user, and then an API key for it."),
  );
}

/**
 * @param {Directory} directory
 * @param {Run} run
 */
function keysCard({ users, keys }, run) {
  const expiry = (/** @type {ApiKey} */ { expires_at_ms: atMs }) => {
    if (atMs == null) return "Never";
    return atMs <= now() ? badge("bad", "Expired") : dateTime(atMs);
  };
  const list = table(
    keys,
    [
      { title: "ID", kind: "nowrap", cell: (it) => h("span", { class: "mono" }, it.id) },
      { title: "User", cell: (it) => escapeText(it.user) },
      { title: "Description", cell: (it) => escapeText(it.description || NONE) },
      { title: "Created", kind: "nowrap", cell: (it) => dateTime(it.created_at_ms) },
      { title: "Expires", kind: "nowrap", cell: expiry },
      {
        title: "Actions",
        kind: "buttons",
        cell: (it) =>
          rowButton(
            "Revoke",
            `key ${it.id}`,
            run(() => revokeApiKey(it)),
          ),
      },
    ],
    ({ id }) => ({ key: id }),
  );
  const create =
    users.length > 0 &&
    createButton(
      "Create API key",
      run(() => createApiKey(users)),
      "small",
    );
  const none = empty("No API keys", "The key in a node's admin key file is not listed here.");
  return card("API keys", create, keys.length > 0 ? list : none);
}

/**
 * @param {Directory} directory
 * @param {Run} run
 */
function rolesCard({ roles }, run) {
  const actions = (/** @type {Role} */ role) =>
    role.built_in
      ? h("span", { class: "muted" }, "Built in")
      : [
          rowButton(
            "Edit",
            `role ${role.name}`,
            run(() => editRole(role, roles)),
          ),
          rowButton(
            "Delete",
            `role ${role.name}`,
            run(() => deleteRole(role)),
          ),
        ];
  const list = table(
    roles,
    [
      { title: "Role", cell: (it) => h("strong", {}, escapeText(it.name)) },
      { title: "Grants", cell: (it) => (it.grants.length > 0 ? it.grants.map(grantLine) : "None") },
      { title: "Actions", kind: "buttons", cell: actions },
    ],
    ({ name }) => ({ key: name }),
  );
  return card(
    "Roles",
    createButton(
      "Create role",
      run(() => editRole(null, roles)),
      "small",
    ),
    list,
  );
}

/** @param {Grant} grant */
function grantLine({ permissions, keyspace, prefix }) {
  const code = (/** @type {string} */ text) => h("code", {}, escapeText(text));
  const scope = h(
    "span",
    { class: "muted" },
    prefix ? ["on keys that start with ", code(prefix), " in "] : "on ",
    keyspace === "*" ? "all keyspaces" : code(keyspace),
  );
  return h(
    "div",
    { class: "badges" },
    permissions.map((permission) => badge("plain", permission)),
    scope,
  );
}
