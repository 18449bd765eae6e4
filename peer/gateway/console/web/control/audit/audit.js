/** The audit log: who did what to accounts and the cluster, and from where. The newest comes first. */

import { h, show } from "../../core/dom.js";
import { exactly, localTimes, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { signal } from "../../core/signal.js";
import { fail } from "../../ui/toast.js";
import { waiting } from "../../ui/waiting.js";
import { newest } from "./audit-rows.js";

/** @typedef {import("./audit-rows.js").Row} Row */

/** The audit log, as a section of the page People.
 * @param {import("../../core/signal.js").Signal<string>} who The user that it is about; "" for all. @param {import("../../core/signal.js").Signal<number>} changes Read again when this changes. */
export function audit(who, changes) {
  const found = signal(/** @type {{rows: Row[], more: boolean} | null} */ (null));
  let turn = 0;
  const load = async (/** @type {string} */ name, /** @type {string} */ until = "") => {
    turn += 1;
    const mine = turn;
    const told = await newest(name, until || undefined);
    if (mine !== turn) return;
    found.value = until ? { rows: [...(found.value?.rows ?? []), ...told.rows], more: told.more } : told;
  };
  const row = (/** @type {Row} */ one) =>
    h(
      "li",
      { class: one.result === "ok" || one.result === "SecondFactorRequired" ? "" : "refused" },
      h(
        "time",
        { datetime: one.time, title: `${exactly(Date.parse(one.time))}, from ${one.network || "a peer"}` },
        when(Date.parse(one.time)),
      ),
      h(
        "span",
        {},
        // Rows about shares have an unquoted path, which may contain a time.
        one.kind.startsWith("share.") ? one.text : localTimes(one.text),
        one.network && (one.kind.startsWith("session.") || one.result !== "ok")
          ? h("small", { class: "soft" }, ` from ${one.network}`)
          : "",
      ),
    );
  const rows = () => {
    if (!found.value) return waiting();
    const { rows, more } = found.value;
    const oldest = rows.at(-1)?.time;
    return [
      rows.length ? h("ol", {}, ...rows.map(row)) : h("p", { class: "soft" }, "Nothing in the last 400 days."),
      more && oldest
        ? h("button", { class: "bare link", onclick: () => load(who.value, oldest).catch(fail) }, "Show older")
        : "",
    ];
  };
  show(h("i", {}), () => {
    const name = who.value;
    if (changes.value >= 0) load(name).catch(fail);
    return "";
  });
  return h(
    "section",
    { class: "audit", "aria-label": "Audit log" },
    show(h("header", {}), () => [
      h("h2", {}, who.value ? `About ${who.value}` : "Audit log"),
      who.value ? h("button", { class: "bare", onclick: () => (who.value = "") }, icon("close"), "Show all") : "",
    ]),
    show(h("div", {}), rows),
  );
}
