// Asks for an API key or a token.

import { field, input } from "../components/fields.js";
import { brand } from "../components/shell.js";
import { themeButton } from "../components/theme.js";
import { errorNotice, notice } from "../components/widgets.js";
import { request, storeToken } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";

/**
 * @param {string | undefined} reason Why the user must sign in again.
 * @param {() => void} onSignedIn
 */
export function signInPage(reason, onSignedIn) {
  const secret = input({ type: "password", required: true, class: "mono" });
  const problem = h("div", { role: "alert" }, reason && notice("warn", reason));
  const isExposed = !isSecureContext;
  const form = h(
    "form",
    { class: "card" },
    h("div", { class: "actions spread" }, brand(), themeButton()),
    h("h1", {}, "Sign in"),
    field("API key or token", secret, "It is kept until you sign out or close this tab."),
    isExposed &&
      notice("warn", "This connection does not use TLS, so the key is sent unencrypted."),
    problem,
    h("button", { class: "primary" }, "Sign in"),
  );
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const token = secret.value.trim();
    try {
      if (!/^[ -~]+$/.test(token))
        throw new Error("a key or token has only printable ASCII characters");
      await request("GET", "/auth/whoami", { token });
    } catch (error) {
      replace(problem, errorNotice(error));
      return secret.select();
    }
    storeToken(token);
    onSignedIn();
  });
  return h("main", { class: "sign-in" }, form);
}
