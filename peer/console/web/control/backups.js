/** The cluster's backups: up to when each is complete, and when it was checked. */

import { h, show } from "../core/dom.js";
import { exactly, when } from "../core/format.js";
import { derived } from "../core/signal.js";
import { states } from "../link/events.js";

/** @typedef {Record<string, any>} Told */

/** @param {string} title @param {string | null} moment @param {string} never */
function dated(title, moment, never) {
  const at = moment ? Date.parse(moment) : 0;
  return h("div", {}, h("span", {}, title), h("strong", { title: at ? exactly(at) : "" }, at ? when(at) : never));
}

/** @param {Told} one */
const row = ({ name, state, look, told, copied_up_to, was_copied_up_to, checked }) =>
  h(
    "li",
    { class: look },
    h("div", {}, h("span", {}, `Backup ${name}`), h("b", {}, state[0].toUpperCase() + state.slice(1))),
    h("p", {}, told),
    dated(was_copied_up_to ? "Was up to" : "Copied up to", copied_up_to ?? was_copied_up_to, "Not yet"),
    dated("Last checked", checked, "Not yet"),
  );

/** One row for each backup; nothing if there is none. */
export function backups() {
  // To the minute, so that the rows are not drawn anew with every event.
  const rows = derived(() =>
    JSON.stringify((states.value.cluster?.backups ?? []).map((/** @type {Told} */ one) => ({
      ...one,
      message: "",
      behind_s: 0,
      copied_up_to: one.copied_up_to && `${one.copied_up_to.slice(0, 16)}Z`,
    })))
  );
  return show(h("ul", { class: "answers backups", "aria-label": "Backups" }), () => JSON.parse(rows.value).map(row));
}
