/** Where the user is signed in, and buttons to end these sessions. */

import { h, show } from "../core/dom.js";
import { when } from "../core/format.js";
import { ended, signal, untracked } from "../core/signal.js";
import { ask, request, user } from "../link/api.js";
import { fail, toast } from "../ui/toast.js";
import { deviceOf } from "./device.js";

/** This section of the account page. */
export function sessions() {
  const found = signal(/** @type {any[]} */ ([]));
  const load = () => user.value && ask("/v1/auth/sessions").then((told) => (found.value = told.sessions), fail);
  untracked(load);
  // Several dialogs of the page end sessions, such as those that change the password or revoke a key.
  addEventListener("close", load, { capture: true });
  ended(() => removeEventListener("close", load, { capture: true }));
  const end = (/** @type {string} */ id, /** @type {string} */ said) =>
    request(`/v1/auth/sessions${id}`, { method: "DELETE" }).then(() => toast(said)).catch(fail).then(load);
  const row = (/** @type {any} */ one) => {
    const { name, network } = deviceOf(one.client);
    return h(
      "tr",
      {},
      h("th", { scope: "row", title: one.client }, name, h("small", { class: "soft" }, network && `from ${network}`)),
      h(
        "td",
        { class: one.current ? "fine number" : "soft number" },
        one.current ? "this one" : `used ${when(Date.parse(one.used))}`,
      ),
      h(
        "td",
        { class: "number" },
        one.current ? "" : h("button", { onclick: () => end(`/${one.id}`, `${name} is signed out`) }, "End"),
      ),
    );
  };
  return h(
    "section",
    {},
    h(
      "header",
      {},
      h("h2", {}, "Where you are signed in"),
      show(
        h("span", {}),
        () => (found.value.length > 1
          ? h("button", { onclick: () => end("", "You are signed out everywhere else") }, "End all others")
          : ""),
      ),
    ),
    show(h("div", {}), () => h("table", {}, h("tbody", {}, ...found.value.map(row)))),
  );
}
