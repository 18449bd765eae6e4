/** A field for a password, which can be shown while it is typed. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { field } from "../ui/dialog.js";

/** The field, with a button that shows what is typed.
 * @param {string} label @param {import("../core/signal.js").Signal<string>} value @param {Record<string, unknown>} [props] @param {string} [hint] */
export function passwordField(label, value, props = {}, hint = "") {
  const shown = signal(false);
  const type = () => (shown.value ? "text" : "password");
  const box = field(
    label,
    value,
    { type, autocapitalize: "none", spellcheck: "false", required: true, ...props },
    hint,
  );
  const change = () => {
    shown.value = !shown.value;
  };
  const eye = h(
    "button",
    {
      type: "button",
      class: "bare only-icon",
      "aria-label": "Show what I type",
      "aria-pressed": () => String(shown.value),
      onclick: change,
    },
    icon("eye"),
  );
  box.classList.add("secret");
  box.querySelector("input")?.after(eye);
  return box;
}

/** A field for a new password.
 * @param {string} label @param {import("../core/signal.js").Signal<string>} value @param {string} [more] @param {Record<string, unknown>} [props] */
export const newPasswordField = (label, value, more = "", props = {}) =>
  passwordField(
    label,
    value,
    { autocomplete: "new-password", minlength: 8, ...props },
    `At least 8 characters.${more && ` ${more}`}`,
  );
