/** Second factors: codes by mail, from an authenticator app, or through the operators' hook; and recovery codes. */

import { h, s, show } from "../core/dom.js";
import { signal } from "../core/signal.js";
import { ask, mails, renewPass, user } from "../link/api.js";
import { copyable, dialog, field, SHOWN_ONCE } from "../ui/dialog.js";
import { fail, toast } from "../ui/toast.js";
import { saveButton } from "./save.js";
import { passwordField } from "./secret.js";

const KINDS = /** @type {const} */ ([
  ["totp", "Authenticator app", "An app on your phone shows a new code every 30 seconds."],
  ["email", "E-mail", "A code is mailed at each sign-in."],
  ["hook", "Message", "A code comes as the operators have arranged it, for example by SMS."],
]);

/** A QR code as a drawing. @param {string[]} rows A "1" is a dark square. */
function qr(rows) {
  const dark = rows.flatMap((row, y) => [...row].map((one, x) => (one === "1" ? `M${x} ${y}h1v1h-1z` : ""))).join("");
  return s(
    "svg",
    {
      class: "qr",
      viewBox: `0 0 ${rows.length} ${rows.length}`,
      role: "img",
      "aria-label": "QR code for the authenticator app",
    },
    s("path", { d: dark }),
  );
}

/** Asks for the password first, so that another person at an open page cannot change second factors.
 * @param {string} title @param {string} why @param {(password: string) => Promise<any>} run @param {string} does */
async function proven(title, why, run, does) {
  const password = signal("");
  return dialog(
    title,
    [h("p", {}, why), passwordField("Your password", password, { autocomplete: "current-password", autofocus: true })],
    () => run(password.value),
    { does },
  );
}

/** @param {string[]} codes */
const keep = (codes) =>
  dialog(
    "Your recovery codes",
    [
      h(
        "p",
        {},
        "They sign you in when you have no other code. Each works once. They are shown only now: keep them apart from your password.",
      ),
      h("ol", { class: "recovery" }, ...codes.map((code) => h("li", {}, h("code", {}, code)))),
      h("p", {}, saveButton("atoll-recovery-codes.txt", `${codes.join("\n")}\n`)),
    ],
    () => true,
    { does: "I have them", ...SHOWN_ONCE },
  );

/** Sets up a second factor: asks for the password, then for a first code. The first factor also brings recovery codes.
 * @param {string} kind @param {string} name */
async function switchOn(kind, name) {
  const begun = await proven(
    name,
    kind === "totp"
      ? "Have the app at hand: the next step shows a QR code to scan with it."
      : "A code is sent to you, to check that it arrives.",
    (password) => ask("/v1/auth/factors/begin", { method: "POST", json: { kind, password } }),
    "Continue",
  );
  if (!begun) return;
  const code = signal("");
  const done = await dialog(
    name,
    [
      ...(begun.qr
        ? [
          h("p", {}, "Scan this with the app, or type the secret into it. Then enter the code that it shows."),
          qr(begun.qr),
          copyable("Secret", begun.secret),
        ]
        : [
          h(
            "p",
            {},
            `A code is on its way${kind === "email" ? ` to ${user.value?.email}` : ""}. It is good for 10 minutes.`,
          ),
        ]),
      field("Code", code, {
        class: "code",
        inputmode: "numeric",
        autocomplete: "one-time-code",
        required: true,
        autofocus: true,
      }),
    ],
    () => ask("/v1/auth/factors/confirm", { method: "POST", json: { kind, code: code.value.trim() } }),
    { does: "Switch on" },
  );
  if (!done) return;
  if (done.recovery_codes?.length) await keep(done.recovery_codes);
  await renewPass();
  toast("Signing in now also needs a code");
}

/** @param {string} kind @param {string} name */
async function switchOff(kind, name) {
  const last = user.value?.factors.length === 1;
  const off = (/** @type {string} */ password) =>
    ask("/v1/auth/factors/remove", { method: "POST", json: { kind, password } }).then(() => true);
  const why = last
    ? "Your password alone is then enough to sign in. The recovery codes stop working."
    : "Signing in still needs a code, by another method.";
  if (await proven(`${name}: switch off`, why, off, "Switch off")) await renewPass();
}

async function newCodes() {
  const made = await proven(
    "New recovery codes",
    "The old codes then stop working.",
    (password) => ask("/v1/auth/factors/begin", { method: "POST", json: { kind: "recovery", password } }),
    "Create",
  );
  if (made) await keep(made.recovery_codes);
}

/** Why a second factor cannot be switched on; "" if it can. @param {string} kind */
function lacking(kind) {
  if (kind !== "email") return "";
  return mails.value ? (user.value?.email ? "" : "Needs a confirmed address.") : "This cluster sends no mails.";
}

/** This section of the account page. */
export function factors() {
  const row = (/** @type {readonly [string, string, string]} */ [kind, name, what]) => {
    const on = user.value?.factors.includes(kind);
    const lacks = on ? "" : lacking(kind);
    const change = () => (on ? switchOff(kind, name) : switchOn(kind, name)).catch(fail);
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, name, h("small", { class: "soft" }, lacks || what)),
      h("td", { class: on ? "fine number" : "soft number" }, on ? "on" : "off"),
      h(
        "td",
        { class: "number" },
        h("button", { onclick: change, disabled: Boolean(lacks) }, on ? "Switch off" : "Switch on"),
      ),
    );
  };
  return h(
    "section",
    {},
    h(
      "header",
      {},
      h("h2", {}, "A code at sign-in"),
      show(
        h("span", {}),
        () =>
          user.value?.factors.length
            ? h("button", { onclick: () => newCodes().catch(fail) }, "New recovery codes")
            : "",
      ),
    ),
    h("p", { class: "soft" }, "With a code, your password alone is not enough to sign in."),
    show(
      h("div", {}),
      () => h("table", {}, h("tbody", {}, ...KINDS.filter(([kind]) => kind !== "hook" || user.value?.phone).map(row))),
    ),
  );
}
