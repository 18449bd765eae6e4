/** The journals of all peers in one live list, the newest first. What several peers say of one event is folded. */

import { h } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, exactly, time, when } from "../../core/format.js";
import { shortcut } from "../../core/keys.js";
import { to } from "../../core/route.js";
import { derived, ended, signal } from "../../core/signal.js";
import { ask, user } from "../../link/api.js";
import { addOlder, journal, states } from "../../link/events.js";
import { folded, isWanted, LOOKS, sentence, told } from "./folding.js";

const SHOWN = 200;
const LEVELS = /** @type {const} */ ([["", "Everything"], ["warning", "Warnings and errors"], ["error", "Errors"]]);

export function log() {
  const [peer, level, words, most] = [signal(""), signal(""), signal(""), signal(SHOWN)];
  const silent = signal(/** @type {string[]} */ ([]));
  // The events bring only the newest entries; this adds all that the peers keep.
  ask("/v1/cluster/log").then(
    (answer) => {
      addOlder(answer.events);
      silent.value = answer.failed.map((/** @type {any} */ one) => one.node);
    },
    () => {},
  );
  const all = derived(() => folded(journal.value));
  const found = derived(() =>
    all.value.filter((one) => isWanted(one, { peer: peer.value, level: level.value, words: words.value }))
  );
  const shown = () => found.value.slice(0, most.value);
  const choose = (/** @type {{value: string}} */ into) => (/** @type {Event} */ event) => {
    into.value = /** @type {HTMLSelectElement} */ (event.target).value;
  };
  const names = () => ["", ...(states.value.cluster?.nodes ?? []).map((/** @type {any} */ one) => one.name)];
  const find = h("input", {
    type: "search",
    "aria-label": "Find in the log",
    placeholder: "Find",
    oninput: choose(words),
  });
  ended(shortcut("/", "Find in the log", () => find.focus()));
  const row = (/** @type {{value: import("./folding.js").Folded}} */ one) => {
    const { at } = one.value;
    const today = new Date(at).toDateString() === new Date().toDateString();
    return h(
      "li",
      { class: LOOKS[one.value.level] ?? "" },
      h("time", { datetime: new Date(at).toISOString(), title: exactly(at) }, today ? "" : `${when(at)} `, time(at)),
      h(
        "span",
        {},
        () => sentence(one.value.message),
        " ",
        h(
          "small",
          { class: "soft", title: () => one.value.names.join(", ") },
          () => `${one.value.names.length === 1 ? "says" : "say"} ${told(one.value.names)}`,
        ),
      ),
    );
  };
  return h(
    "section",
    { class: "log long" },
    h("h1", {}, "Log"),
    h(
      "p",
      { class: "soft", hidden: () => !user.value?.operator },
      "This is what the peers report. Who changed accounts, buckets or the cluster is in the ",
      h("a", { href: to("~control", "people", "audit") }, h("u", {}, "audit log")),
      ".",
    ),
    h(
      "div",
      { class: "filters" },
      each(
        h("select", { "aria-label": "Peer", onchange: choose(peer) }),
        names,
        (name) => name,
        (name) => h("option", { value: name.value }, name.value || "All peers"),
      ),
      h(
        "select",
        { "aria-label": "Level", onchange: choose(level) },
        ...LEVELS.map(([value, name]) => h("option", { value }, name)),
      ),
      find,
    ),
    h(
      "p",
      { class: "notice-line", hidden: () => !silent.value.length },
      () => `No entries from ${silent.value.join(", ")}: no answer when this page was opened.`,
    ),
    each(h("ol", {}), shown, (one) => one.id, row),
    h(
      "p",
      { class: "soft", hidden: () => found.value.length > 0 },
      () => (journal.value.length ? "No entry matches." : "Nothing has happened yet."),
    ),
    h(
      "button",
      {
        hidden: () => found.value.length <= most.value,
        onclick: () => {
          most.value += SHOWN;
        },
      },
      () => `Show older ones: ${count(found.value.length - most.value)}`,
    ),
  );
}
