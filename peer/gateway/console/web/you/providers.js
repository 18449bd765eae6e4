/** Signing in through a provider: the buttons, and why it failed. The peers do the rest, and lead back to the page. */

import { h } from "../core/dom.js";
import { providers, query, uploading } from "../link/api.js";
import { home } from "../link/members.js";

/** By the reason in `#/~sso/REASON/PLACE`. Anybody can write that address, so it carries no text. */
const FAILURES = new Map([
  ["expired", "That sign-in took too long, or began in another browser. Try again."],
  ["denied", "The provider did not sign you in. Try again, or ask who runs it for access."],
  ["unmapped", "The provider knows you, but none of your groups has access here. Ask an operator."],
  ["groups", "You are in too many groups for the provider to name them. Ask an operator."],
  ["disabled", "Your account here is disabled. Ask an operator."],
  ["throttled", "Too many sign-ins from your network have failed. Wait up to an hour, or sign in with a password."],
  ["down", "The provider cannot be reached. Try again later, or sign in with a password if you have one."],
]);
const FAILED = "The provider's answer was not accepted. An operator finds the reason in the audit log.";

/** @param {string} reason */
export const failure = (reason) => FAILURES.get(reason) ?? FAILED;

const begin = (/** @type {string} */ provider) =>
  location.assign(`${home.value}/v1/auth/sso${query({ provider, to: location.hash.slice(1) })}`);

/** A button for each provider, and below them why the last sign-in through one has failed.
 * @param {import("../core/signal.js").Signal<string>} refused */
export function providerButtons(refused) {
  const why = h("p", { class: "wrong", role: "alert", hidden: () => !refused.value }, () => refused.value);
  return providers.value.length
    ? h(
      "div",
      { class: "providers" },
      ...providers.value.map(({ name, label }) =>
        h("button", { type: "button", onclick: () => begin(name) }, `Sign in with ${label}`)
      ),
      why,
      uploading.value ? h("small", { class: "soft" }, "That leaves this page; choose the files again afterwards.") : "",
      h("p", { class: "or soft" }, "or"),
    )
    : why;
}
