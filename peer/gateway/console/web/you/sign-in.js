/** Signing in: name and password, a code if the account has a second factor, registration, a forgotten password. */

import { h, show } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { ask, domains, mails, needsOperator, Problem, registration, renewPass, user, version } from "../link/api.js";
import { field } from "../ui/dialog.js";
import { toast } from "../ui/toast.js";
import { firstOperator } from "./first-operator.js";
import { forgetMailed, mailed } from "./mailed.js";
import { providerButtons } from "./providers.js";
import { newPasswordField, passwordField } from "./secret.js";

/** @typedef {"in" | "code" | "new" | "confirm" | "forgotten" | "reset" | "invite"} Step */

const HOW = /** @type {const} */ ({
  totp: "Enter the code that your authenticator app shows.",
  email: "We mailed you a code. It expires within 5 minutes.",
  hook: "We sent you a code. It expires within 5 minutes.",
});

const UNSENT = "No code can be sent: your account lacks the address for it, or this server cannot send codes. " +
  "Enter one of your recovery codes, or ask the person who runs this Atoll.";

/** Everybody reads the same, so that nobody learns which accounts exist, or have an address. */
const OTHER_WAY = "ask the person who runs this Atoll for a new password.";

/** The error as a sentence that tells what to do. @param {unknown} error */
function sentence(error) {
  if (error instanceof Problem && !error.status) return `${error.message} Check your network, and try again.`;
  return error instanceof Error ? error.message : String(error);
}

/** A part of an address as text; "" if it is damaged. @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return "";
  }
}

/** The page for signing in, and for links in mails.
 * @param {{wrong?: string, refused?: string, challenge?: string, factors?: string[], told?: string}} [begun] As `linkResult`, and a message. */
export function signIn({ wrong: first = "", refused: reason = "", challenge = "", factors = [], told = "" } = {}) {
  const link = mailed.value;
  const step = signal(/** @type {Step} */ (link?.step ?? (challenge ? "code" : "in")));
  const [name, email, password, code] = [
    signal(decoded(link?.name ?? "")),
    signal(""),
    signal(""),
    signal(link?.code ?? ""),
  ];
  const [busy, wrong, refused, said] = [signal(false), signal(first), signal(reason), signal(told)];
  /** The kinds of codes that are accepted and can reach the user. */
  const kinds = signal(factors);
  const spare = signal(false);

  const turn = (/** @type {Step} */ next, /** @type {string} */ why = "") => {
    wrong.value = refused.value = "";
    said.value = why;
    code.value = "";
    if (next === "new" || next === "reset") password.value = "";
    spare.value = false;
    step.value = next;
    forgetMailed();
  };
  /** A link leads to the step "code" before the page has learned what the server offers. */
  const startOver = async () => {
    if (!version.value) await renewPass();
    turn("in");
  };
  const come = async (/** @type {string} */ token) => {
    await renewPass(token);
    forgetMailed();
    mailed.value = null;
  };
  const login = async () => {
    try {
      const json = { user: name.value, password: password.value };
      await come((await ask("/v1/auth/login", { method: "POST", json })).token);
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      if (error.code === "NotConfirmed") return turn("confirm");
      if (error.code !== "SecondFactorRequired") throw error;
      challenge = String(error.more.challenge);
      kinds.value = /** @type {string[]} */ (error.more.factors ?? []);
      turn("code");
    }
  };
  const register = () => {
    const json = { user: name.value.trim(), email: email.value || undefined, password: password.value };
    return ask("/v1/auth/register", { method: "POST", json });
  };
  const WORK = {
    in: login,
    code: async () => {
      try {
        const json = { challenge, code: code.value.trim() };
        await come((await ask("/v1/auth/code", { method: "POST", json, single: true })).token);
      } catch (error) {
        if (!(error instanceof Problem && error.code === "CodeExpired")) throw error;
        await startOver();
        wrong.value = "That took too long, or too many codes were wrong. Sign in again.";
      }
    },
    new: async () => {
      const { state } = await register();
      if (state !== "active") return turn("confirm");
      await login();
      if (email.value && user.value) toast(`A mail to ${email.value} has a link that confirms the address`);
    },
    confirm: async () => {
      await ask("/v1/auth/register", { method: "POST", json: { code: code.value.trim() } });
      if (user.value) {
        await renewPass();
        mailed.value = null;
        toast("The address is confirmed");
      } else if (name.value && password.value) await login();
      else turn("in", "The address is confirmed. Sign in.");
    },
    forgotten: async () => {
      await ask("/v1/auth/reset", { method: "POST", json: { user: name.value } });
      turn("reset", "If this account exists and has an e-mail address, a code is on its way there.");
    },
    reset: async () => {
      await ask("/v1/auth/reset", { method: "POST", json: { code: code.value.trim(), password: password.value } });
      if (name.value) return login();
      password.value = "";
      turn("in", "The new password is set. Sign in with it.");
    },
    invite: async () => {
      const json = { code: code.value, password: password.value };
      const refused = await ask("/v1/auth/reset", { method: "POST", json }).then(() => false, (error) => {
        if (error.code !== "CodeExpired") throw error;
        return true;
      });
      // Also if it was refused: the answer to an earlier try may have been lost.
      await login().catch((error) => {
        if (!refused) return turn("in", "Your password is set. Sign in with it.");
        if (!error.status) throw error;
        turn("in");
        wrong.value = "This invitation was used already, or is too old. Sign in, or ask for another one.";
      });
    },
  };
  const busily = async (/** @type {() => Promise<void>} */ work) => {
    if (busy.value) return;
    busy.value = true;
    wrong.value = refused.value = said.value = "";
    try {
      await work();
    } catch (error) {
      wrong.value = sentence(error);
    }
    busy.value = false;
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    busily(WORK[step.value]);
  };
  const send = (/** @type {string} */ kind) => () =>
    busily(async () => {
      await ask("/v1/auth/code", { method: "POST", json: { challenge, send: kind } });
      said.value = "A new code is on its way. Earlier ones are void.";
    });
  const mail_again = () =>
    busily(async () => {
      await register();
      said.value = "Another mail is on its way.";
    });

  const nameField = (/** @type {string} */ label) =>
    field(label, name, {
      name: "username",
      autocomplete: "username",
      required: true,
      autofocus: true,
      autocapitalize: "none",
      autocorrect: "off",
      spellcheck: "false",
    });
  /** @param {"digits" | "letters"} kind */
  const codeField = (kind) =>
    field(kind === "letters" && step.value === "code" ? "Recovery code" : "Code", code, {
      name: "code",
      class: "code",
      inputmode: kind === "digits" ? "numeric" : "text",
      autocomplete: kind === "digits" ? "one-time-code" : "off",
      autocapitalize: "none",
      spellcheck: "false",
      required: true,
      autofocus: true,
    });
  const messages = [
    h("p", { class: "said", role: "status", hidden: () => !said.value }, () => said.value),
    h("p", { class: "wrong", role: "alert", hidden: () => !wrong.value }, () => wrong.value),
  ];
  /** The messages and the button of a form. @param {string} does */
  const end = (does) => [
    ...messages,
    h(
      "button",
      { class: "main", type: "submit", disabled: () => busy.value },
      () => (busy.value ? "One moment…" : does),
    ),
  ];
  const act = (/** @type {string} */ text, /** @type {() => void} */ run) =>
    h("button", { class: "bare link", type: "button", onclick: run }, text);
  const way = (/** @type {string} */ text, /** @type {Step} */ next) => act(text, () => turn(next));
  const others = (/** @type {import("../core/dom.js").Child[]} */ ...links) => h("p", { class: "others" }, ...links);

  const FORMS = {
    in: () => [
      h("h1", {}, "Sign in"),
      firstOperator(),
      providerButtons(refused),
      nameField("Name or e-mail"),
      passwordField("Password", password, { name: "password", autocomplete: "current-password" }),
      ...end("Sign in"),
      others(
        way("Password forgotten?", "forgotten"),
        registration.value === "off"
          ? h("span", { class: "soft", hidden: () => needsOperator.value }, "Operators make the accounts here.")
          : way("Create an account", "new"),
      ),
    ],
    code: () => {
      const [kind] = kinds.value;
      const sent = kinds.value.filter((one) => one !== "totp");
      const how = kinds.value.includes("totp") ? HOW.totp : HOW[/** @type {keyof typeof HOW} */ (kind)];
      const recovery = "Enter one of the recovery codes that you have kept. Each works once.";
      return [
        h("h1", {}, "One more step"),
        kind ? h("p", { class: "soft" }, spare.value ? recovery : how) : h("p", { class: "wrong" }, UNSENT),
        codeField(spare.value || !kind ? "letters" : "digits"),
        ...end("Continue"),
        others(
          ...(spare.value
            ? []
            : sent.map((one) => act(one === "email" ? "Mail me a new code" : "Send a new code", send(one)))),
          kind && act(spare.value ? "Enter a usual code" : "Use a recovery code", () => {
            code.value = "";
            spare.value = !spare.value;
          }),
          act("Back", () => busily(startOver)),
        ),
      ];
    },
    new: () => [
      h("h1", {}, "Create an account"),
      nameField("Name"),
      mails.value
        ? field(
          "E-mail",
          email,
          {
            name: "email",
            type: "email",
            autocomplete: "email",
            required: registration.value !== "open" || domains.value.length > 0,
          },
          domains.value.length
            ? `An address at ${domains.value.join(" or ")}.`
            : `For codes, and if you forget your password.${
              registration.value === "open" ? " You may leave it out." : ""
            }`,
        )
        : "",
      newPasswordField("Password", password, "", { name: "password" }),
      ...end("Create account"),
      others(way("I have an account", "in")),
    ],
    confirm: () =>
      link?.step === "confirm"
        ? [
          h("h1", {}, "Confirm your address"),
          h("p", { class: "soft" }, "Then it belongs to your account."),
          codeField("letters"),
          ...end("Confirm"),
        ]
        : [
          h("h1", {}, "Check your mail"),
          h(
            "p",
            { class: "soft" },
            email.value
              ? `We sent a mail to ${email.value}. Press its link, or enter its code here.`
              : "Your account is not confirmed yet. Press the link in the mail, or enter its code here.",
          ),
          codeField("letters"),
          ...end("Open my account"),
          others(
            email.value ? act("Send again", mail_again) : way("Ask for another mail", "new"),
            way("Back", "in"),
          ),
        ],
    forgotten: () => [
      h("h1", {}, "Password forgotten"),
      ...(mails.value
        ? [
          h("p", { class: "soft" }, `A code can be mailed if your account has an e-mail address. If not, ${OTHER_WAY}`),
          nameField("Name or e-mail"),
          ...end("Mail me a code"),
          others(way("I have a code", "reset"), way("Back", "in")),
        ]
        : [
          h("p", { class: "soft" }, `No mails are sent from here, so ${OTHER_WAY}`),
          others(way("Back", "in")),
        ]),
    ],
    invite: () => [
      h("h1", {}, "Welcome"),
      h("p", { class: "soft" }, "An account was made for you. Choose its password."),
      field("Name", name, { name: "username", autocomplete: "username", readonly: true }),
      newPasswordField("Password", password, "", { name: "password" }),
      ...end("Open my account"),
      others(way("I have chosen one already", "in")),
    ],
    reset: () => [
      h("h1", {}, "Choose a new password"),
      codeField("letters"),
      newPasswordField("New password", password, "You are signed out everywhere else.", { name: "password" }),
      ...end("Save password"),
      link ? "" : h("p", { class: "soft" }, `If no mail comes, ${OTHER_WAY}`),
      others(way("Ask for another code", "forgotten"), way("Back", "in")),
    ],
  };
  const fields = show(h("div", { class: "fields" }), () => {
    // Browsers obey `autofocus` only once after a page was loaded.
    queueMicrotask(() => {
      const empty = [...fields.querySelectorAll("input")].find((one) => !one.value);
      /** @type {HTMLElement | null} */ (empty ?? fields.querySelector('[type="submit"]'))?.focus();
    });
    return FORMS[step.value]();
  });
  return h(
    "main",
    { class: "sign-in" },
    h("p", { class: "brand" }, icon("atoll"), "Atoll"),
    h("form", { onsubmit: submit }, fields),
  );
}
