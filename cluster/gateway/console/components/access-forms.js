// The dialogs that change users, roles and API keys.

/** @import { ApiKey, Grant, Role, User } from "../types.js" */
import { path, request, sentence } from "../lib/api.js";
import { escapeText } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { formDialog, messageDialog } from "./dialog.js";
import { TIME_UNITS, checkboxes, field, input, quantity, select } from "./fields.js";
import { button, copyButton, createButton, message, notice, toast } from "./widgets.js";

const PERMISSIONS = ["read", "write", "delete", "scan", "publish", "subscribe", "monitor", "admin"];

/**
 * @param {User | null} user Null creates one.
 * @param {Role[]} roles
 * @param {User[]} users
 */
export async function editUser(user, roles, users) {
  const name = nameField("user", user, users);
  const chosen = checkboxes(
    "Roles",
    [...new Set([...roles.map((role) => role.name), ...(user?.roles ?? [])])],
    user?.roles ?? [],
  );
  const keyspace = input();
  keyspace.value = user?.keyspace ?? "";
  const submit = async () => {
    const json = { roles: chosen.read(), keyspace: keyspace.value.trim() };
    await request("PUT", path`/auth/users/${name.read()}`, { json });
  };
  const hint = "Where Redis clients start. If empty, the node's setting applies.";
  const content = [name.element, chosen.element, field("Initial keyspace", keyspace, hint)];
  if (await formDialog({ ...name.labels, content, submit })) {
    toast("The user was saved.");
  }
}

/**
 * @param {Role | null} role Null creates one.
 * @param {Role[]} roles
 */
export async function editRole(role, roles) {
  const name = nameField("role", role, roles);
  const list = h("div", { class: "grants" });
  /** @type {Set<ReturnType<typeof grantEditor>>} */
  const editors = new Set();
  const add = (/** @type {Grant} */ grant) => {
    const editor = grantEditor(grant, () => {
      editors.delete(editor);
      editor.element.remove();
      addButton.focus();
    });
    editors.add(editor);
    list.append(editor.element);
    editor.element.querySelector("input")?.focus();
  };
  /** @type {Grant} */
  const initial = { permissions: ["read"], keyspace: "", prefix: "" };
  const addButton = createButton("Add grant", () => add(initial), "small");
  (role?.grants ?? [initial]).forEach(add);
  /** @type {string[]} */
  let warnings = [];
  const submit = async () => {
    const grants = [...editors].map((editor) => editor.read());
    const reply = await request("PUT", path`/auth/roles/${name.read()}`, { json: { grants } });
    warnings = reply.warnings ?? [];
  };
  const content = [name.element, list, h("div", {}, addButton)];
  if (!(await formDialog({ ...name.labels, content, submit, isWide: true }))) return;
  if (warnings.length === 0) return toast("The role was saved.");
  const notices = warnings.map((warning) => notice("warn", message(sentence(warning))));
  messageDialog("The role was saved with warnings", notices);
}

/** @param {User[]} users */
export async function createApiKey(users) {
  const [user, description] = [select(users.map(({ name }) => name)), input()];
  const ttl = quantity("the lifetime", TIME_UNITS.slice(2), null, "days");
  ttl.amount.placeholder = "Unlimited";
  const secret = h("code", { class: "secret" });
  const submit = async () => {
    const json = {
      user: user.value,
      description: description.value || undefined,
      ttl_ms: ttl.read() ?? undefined,
    };
    secret.textContent = (await request("POST", "/auth/keys", { json })).secret;
  };
  const content = [
    field("User", user),
    field("Description", description, "What the key is for."),
    field("Lifetime", ttl.element),
  ];
  if (await formDialog({ title: "Create an API key", content, action: "Create", submit })) {
    const warning = notice(
      "warn",
      "Copy the key now. The cluster stores only its hash, so it cannot be shown again.",
    );
    messageDialog(`New API key for ${escapeText(user.value)}`, warning, secret, copyButton(secret));
  }
}

/** @param {User} user */
export function deleteUser({ name }) {
  return destroy(
    "Delete",
    `the user ${name}`,
    "Its API keys are revoked.",
    path`/auth/users/${name}`,
  );
}

/** @param {Role} role */
export function deleteRole({ name }) {
  return destroy(
    "Delete",
    `the role ${name}`,
    "A role can be deleted only if no user has it.",
    path`/auth/roles/${name}`,
  );
}

/** @param {ApiKey} key */
export function revokeApiKey({ id, user }) {
  const effect = `Clients that use this key of ${user} lose their access. This cannot be undone.`;
  return destroy("Revoke", `the key ${id}`, effect, path`/auth/keys/${id}`);
}

/**
 * @param {"Delete" | "Revoke"} action
 * @param {string} subject
 * @param {string} effect
 * @param {string} resource
 */
async function destroy(action, subject, effect, resource) {
  const [title, content] = [escapeText(`${action} ${subject}?`), [h("p", {}, escapeText(effect))]];
  const submit = () => request("DELETE", resource);
  if (await formDialog({ title, content, action, submit, isDangerous: true }))
    toast(`${action}d ${subject}.`);
}

/**
 * Asks for the name of a new user or role. `PUT` would replace an existing one, so `read` refuses it.
 * @param {string} noun
 * @param {{name: string} | null} edited
 * @param {{name: string}[]} existing
 */
function nameField(noun, edited, existing) {
  const control = input({ required: true });
  const read = () => {
    const name = control.value.trim();
    if (edited) return edited.name;
    if (/^\.{0,2}$/.test(name)) throw new Error(`\`${name}\` is not a valid name`);
    if (existing.some((it) => it.name === name))
      throw new Error(`the ${noun} \`${name}\` already exists`);
    return name;
  };
  const labels = edited
    ? { title: `Edit the ${noun} ${escapeText(edited.name)}`, action: "Save" }
    : { title: `Create a ${noun}`, action: "Create" };
  return { element: !edited && field("Name", control), labels, read };
}

/**
 * @param {Grant} grant
 * @param {() => void} onRemove
 */
function grantEditor(grant, onRemove) {
  const keyspace = input({ required: true, value: grant.keyspace });
  const prefix = input({ class: "mono", value: grant.prefix });
  // A text input drops line breaks, which must not widen a grant that the user leaves unchanged.
  const shownPrefix = prefix.value;
  const permissions = checkboxes("Permissions", PERMISSIONS, grant.permissions);
  const element = h(
    "div",
    { class: "grant", role: "group", "aria-label": "Grant" },
    h(
      "div",
      { class: "field-grid" },
      field("Keyspace", keyspace, "* stands for all keyspaces."),
      field("Key prefix", prefix, "Empty for all keys."),
    ),
    h(
      "div",
      { class: "actions spread" },
      permissions.element,
      button("Remove grant", onRemove, { kind: "small" }),
    ),
  );
  const read = () => ({
    permissions: permissions.read(),
    keyspace: keyspace.value.trim(),
    prefix: prefix.value === shownPrefix ? grant.prefix : prefix.value,
  });
  return { element, read };
}
