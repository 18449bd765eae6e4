/** Which peers consider each other alive: a sentence that explains it, and a matrix in which rows that differ come first. */

import { h, show } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { to } from "../../core/route.js";
import { derived } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { sentence, told as named } from "../log/folding.js";
import { beliefOf, columnsOf, rowsOf } from "./opinions.js";

/** @typedef {Record<string, any>} Told */

/** From this many peers on, those with the same view share a row. */
const FOLD_FROM = 13;
const MARKS = /** @type {Record<string, [string, string]>} */ ({
  alive: ["●", "fine"],
  suspect: ["?", "mind"],
  dead: ["✕", "act"],
  left: ["–", "act"],
  unknown: ["○", "act"],
});

const word = (/** @type {string} */ state) => (state === "left" ? "stopped" : state);

/** The views of the peers, in sentences. */
function said() {
  const told = states.value.views;
  return told
    ? told.opinion.sentences.map((/** @type {string} */ one) => sentence(one) + (one.endsWith("?") ? "" : "."))
    : ["Asking the peers…"];
}

/** The first of these sentences, which is the most important one. */
export const inShort = () => said()[0];

/** A row for each view, a column for each member. @param {Told} told */
function matrix(told) {
  const columns = columnsOf(told, FOLD_FROM);
  if (!columns.length) return h("p", { class: "soft" }, "Every peer considers all others alive.");
  const cell = (/** @type {import("./opinions.js").Row} */ row, /** @type {Told} */ member) => {
    const view =
      /** @type {import("./opinions.js").View} */ (row.views.find((one) => one.id !== member.id) ?? row.views[0]);
    const state = beliefOf(view, member.id);
    const [mark, look] = MARKS[state] ?? ["", ""];
    const words = view.id === member.id ? "itself" : word(state) || "not known";
    return h(
      "td",
      {
        class: `${look} ${row.odd.has(member.id) ? "odd" : ""}`,
        title: `${view.name} on ${member.name}: ${words}`,
      },
      h("span", { "aria-hidden": "true" }, mark || "·"),
      h("span", { class: "unseen" }, words),
    );
  };
  const row = (/** @type {import("./opinions.js").Row} */ one) => {
    const silent = !one.views[0]?.believes;
    const names = one.views.map((view) => view.name);
    return h(
      "tr",
      { class: one.odd.size ? "odd" : "" },
      h(
        "th",
        { scope: "row", title: names.join(", ") },
        named(names),
        silent ? h("small", { class: "soft" }, " view unknown") : "",
      ),
      ...columns.map((/** @type {Told} */ member) => cell(one, member)),
    );
  };
  const rest = told.members.length - columns.length;
  return [
    h(
      "div",
      { class: "scrolls", tabindex: 0, role: "region", "aria-label": "What each peer believes" },
      h(
        "table",
        { class: "matrix" },
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            h("th", { scope: "col" }, "View of"),
            ...columns.map((/** @type {Told} */ one) => h("th", { scope: "col" }, one.name)),
          ),
        ),
        h("tbody", {}, ...rowsOf(told, FOLD_FROM).map(row)),
      ),
    ),
    rest ? h("p", { class: "soft" }, `All consider the other ${count(rest)} alive.`) : "",
  ];
}

/** The page. */
export function beliefs() {
  const key = derived(() => {
    const told = states.value.views;
    return told ? JSON.stringify(told.views.map((/** @type {Told} */ one) => [one.id, one.answers, one.believes])) : "";
  });
  const marks = Object.entries(MARKS).map(([state, [mark, look]]) =>
    h("li", {}, h("span", { class: look, "aria-hidden": "true" }, mark), ` ${word(state)}`)
  );
  return [
    h("p", { class: "back" }, h("a", { href: to("~control", "ring") }, "← Ring")),
    h("h1", {}, "Gossip: which peers consider each other alive"),
    h("p", { class: "lead", "aria-live": "polite" }, inShort),
    show(h("ul", { class: "reasons" }), () => said().slice(1).map((/** @type {string} */ one) => h("li", {}, one))),
    show(
      h("div", {}),
      () => (key.value
        ? matrix(/** @type {Told} */ (states.value.views))
        : h("p", { class: "soft" }, "Asking the peers…")),
    ),
    h("ul", { class: "legend marks" }, ...marks),
    h(
      "p",
      { class: "soft" },
      "News about a peer reaches all others within seconds. If views differ for longer, check the network between these peers, and whether one of them hangs.",
    ),
  ];
}
