/** Users, tenants and policies, with the audit log beside them. */

import { h, show } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { place, to } from "../../core/route.js";
import { derived, signal, untracked } from "../../core/signal.js";
import { user } from "../../link/api.js";
import { fail } from "../../ui/toast.js";
import { audit } from "../audit/audit.js";
import { policies } from "./policies.js";
import { tenants } from "./tenants.js";
import { users } from "./users.js";

const TYPING_MS = 250;

/** The page. */
export function people() {
  const who = signal("");
  const changes = signal(0);
  const changed = () => {
    changes.value += 1;
  };
  const which = derived(() => ["tenants", "policies"].find((one) => one === place.value[2]) ?? "users");
  const tenant = derived(() => place.value[3] || (user.value?.tenant ?? ""));
  /** Whether the log is shown alone: on narrow pages there is no room for it beside the list. */
  const log = () => place.value[2] === "audit";
  const tab = (/** @type {string} */ name, /** @type {string} */ title, /** @type {() => boolean} */ here, look = "") =>
    h(
      "a",
      {
        class: look,
        href: name ? to("~control", "people", name) : to("~control", "people"),
        "aria-current": () => here() && "page",
      },
      title,
    );
  const accounts = () => {
    const shown = which.value === "tenants" ? tenants(changed) : users(who, changed);
    shown.list.load();
    let timer = 0;
    const search = (/** @type {Event} */ event) => {
      clearTimeout(timer);
      const text = /** @type {HTMLInputElement} */ (event.target).value;
      timer = setTimeout(() => shown.list.search(text), TYPING_MS);
    };
    const tools = [
      h("input", { type: "search", "aria-label": shown.hint, placeholder: shown.hint, oninput: search }),
      h("button", { onclick: () => shown.make().catch(fail) }, icon("plus"), shown.name),
    ];
    return { tools, table: shown.table };
  };
  const main = () => {
    const of = which.value === "policies" && tenant.value;
    const shown = of ? untracked(() => policies(of, changed)) : accounts();
    return [
      h(
        "header",
        { class: "people-bar" },
        h(
          "nav",
          { class: "switch", "aria-label": "Who" },
          tab("", "Users", () => which.value === "users" && !log()),
          tab("tenants", "Tenants", () => which.value === "tenants"),
          tab("policies", "Policies", () => which.value === "policies"),
          tab("audit", "Audit log", log, "narrow"),
        ),
        ...shown.tools,
      ),
      shown.table,
    ];
  };
  return [
    h("h1", {}, "People"),
    h(
      "div",
      { class: () => (log() ? "people log-shown" : "people") },
      show(h("section", { class: "folk" }), main),
      audit(who, changes),
    ),
  ];
}
