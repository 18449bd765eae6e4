/** The user's own account: address, password, drives, second factors, access keys, sessions. */

import { h, show } from "../core/dom.js";
import { signal } from "../core/signal.js";
import { ask, mails, renewPass, user } from "../link/api.js";
import { dialog, field } from "../ui/dialog.js";
import { changeTheme } from "../ui/shell.js";
import { fail, toast } from "../ui/toast.js";
import { ownDrives } from "./drives.js";
import { factors } from "./factors.js";
import { keys } from "./keys.js";
import { newPasswordField, passwordField } from "./secret.js";
import { sessions } from "./sessions.js";

const unconfirmed = () => /** @type {{unconfirmed_email?: string} | null} */ (user.value)?.unconfirmed_email;

async function changePassword() {
  const [old, next] = [signal(""), signal("")];
  const done = await dialog(
    "Change the password",
    [
      passwordField("Old password", old, { autocomplete: "current-password", autofocus: true }),
      newPasswordField("New password", next, "You are signed out everywhere else."),
    ],
    () => ask("/v1/auth/password", { method: "POST", json: { old: old.value, new: next.value } }).then(() => true),
    { does: "Change" },
  );
  if (done) toast("The password is changed");
}

/** Asks for the code that was mailed to an address, and confirms the address with it. @param {string} [address] */
async function confirmEmail(address) {
  const code = signal("");
  const done = await dialog(
    "Check your mail",
    [
      h(
        "p",
        {},
        `${
          address ? `A mail to ${address}` : "The mail"
        } has a link that confirms the address. Or enter its code here.`,
      ),
      field("Code", code, { class: "code", required: true, autofocus: true, autocomplete: "off", spellcheck: "false" }),
    ],
    () => ask("/v1/auth/register", { method: "POST", json: { code: code.value.trim() } }),
    { does: "Confirm" },
  );
  if (!done) return;
  await renewPass();
  toast(`${user.value?.email ?? "The address"} is confirmed`);
}

async function changeEmail() {
  const [email, password] = [signal(unconfirmed() ?? user.value?.email ?? ""), signal("")];
  const json = () => ({ email: email.value.trim(), password: password.value });
  const done = await dialog(
    user.value?.email ? "Change the e-mail address" : "Add an e-mail address",
    [
      field("E-mail", email, { type: "email", autocomplete: "email", required: true, autofocus: true }),
      passwordField("Your password", password, { autocomplete: "current-password" }),
    ],
    () => ask("/v1/auth/email", { method: "POST", json: json() }).then(() => true),
    { does: "Mail me a code" },
  );
  if (done) await Promise.all([renewPass(), confirmEmail(email.value.trim())]);
}

function who() {
  const me = user.value;
  const address = [me?.email, unconfirmed() && `${unconfirmed()} is not confirmed yet`].filter(Boolean).join("; ");
  const row = (
    /** @type {string} */ name,
    /** @type {string} */ value,
    /** @type {import("../core/dom.js").Child[]} */ ...acts
  ) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, name, h("small", { class: "soft" }, value)),
      h("td", { class: "number" }, ...acts),
    );
  const act = (/** @type {string} */ name, /** @type {() => Promise<void>} */ run) =>
    h("button", { onclick: () => run().catch(fail) }, name);
  return [
    h("header", {}, h("h2", {}, me?.name ?? ""), me?.operator ? h("span", { class: "soft" }, "Operator") : ""),
    h(
      "table",
      {},
      h(
        "tbody",
        {},
        me?.sso ? row("Sign-in", "Through your provider, which has your password and second factor") : row(
          "E-mail",
          address || "None. Without one only an operator can help if you forget your password.",
          ...(mails.value && (unconfirmed() || !me?.email) ? [act("I have a code", () => confirmEmail())] : []),
          mails.value ? act(address ? "Change" : "Add", changeEmail) : "",
        ),
        me?.sso ? "" : row("Password", "At least 8 characters", act("Change", changePassword)),
        row("Light or dark", "For this browser", h("button", { onclick: changeTheme }, "Switch")),
        me?.limited
          ? row("Your rights", "A policy limits what you and your keys may do. An operator can change it.")
          : "",
        me && me.tenant !== me.name
          ? row("Shared drives", `You share ${me.limited ? "the" : "all"} drives of ${me.tenant}`)
          : "",
      ),
    ),
  ];
}

/** The page. */
export function account() {
  return h(
    "div",
    { class: "table-page account" },
    show(h("section", {}), who),
    ownDrives(),
    user.value?.sso ? "" : factors(),
    keys(),
    sessions(),
  );
}
