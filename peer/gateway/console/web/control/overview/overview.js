/** The first page: four questions with their answers, what to do next, then the ring, the peers, self-healing,
 * the last hour and the newest events. */

import { now } from "../../core/clock.js";
import { h, show, showFor } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { exactly, localTimes, time } from "../../core/format.js";
import { to } from "../../core/route.js";
import { derived, signal } from "../../core/signal.js";
import { heardAt, journal, paused, states } from "../../link/events.js";
import { fail } from "../../ui/toast.js";
import { mayAct, remove } from "../ring/act.js";
import { backups } from "../backups/backups.js";
import { coding } from "../ring/coding.js";
import { byMachine, folded, LOOKS, sentence, told } from "../log/folding.js";
import { alerts } from "./alerts.js";
import { growth } from "./growth.js";
import { space } from "./space.js";
import { addButton, backButtons, dev } from "../lab/lab.js";
import { whole } from "../peers/machines.js";
import { peerTable } from "../peers/peers.js";
import { replaceButton } from "../peers/replace.js";
import { selfHealing } from "../repair/healing.js";
import { requests } from "../requests/requests.js";
import { ring } from "../ring/ring.js";
import { advice, everybody, withCommands } from "../health/standing.js";

/** @typedef {Record<string, any>} Told */

const NEWEST = 8;
const TODO_MOST = 4;
const OLD_MS = 8_000;
const QUESTIONS = ["Can people work?", "Is anything lost?", "May a machine fail?", "When is repair done?"];

/** The state of the cluster in words, as the peers report it; null if it is not known yet.
 * @returns {Told | null} */
const summary = () => states.value.cluster?.summary ?? null;

/** Whether the last report may be outdated, because no peer has answered for a while. */
const isOld = () => heardAt.value > 0 && !paused.value && now.value - heardAt.value > OLD_MS;

function titled() {
  if (isOld()) return "No peer answers";
  return summary()?.title ?? "Asking the peers…";
}

const toldNow = () =>
  isOld()
    ? `The figures below are from ${time(heardAt.value)}. The page keeps asking all peers, and goes on by itself.`
    : localTimes(summary()?.told ?? "");

function room() {
  const { message } = states.value.cluster?.room ?? {};
  return message && !isOld() ? `${message[0].toUpperCase()}${message.slice(1)}.` : "";
}

/** The offer of five replicas, with their costs. @returns {string} */
const offer = () => (isOld() ? "" : (states.value.cluster?.coding?.offer ?? ""));

function verdict() {
  const title = derived(titled);
  const answer = (/** @type {string} */ question, /** @type {number} */ at) => {
    const one = () => summary()?.answers[at];
    return h(
      "li",
      { class: () => one()?.look ?? "" },
      h("span", {}, () => one()?.question ?? question),
      h("b", {}, () => one()?.answer ?? "…"),
      h("small", {}, () => one()?.because ?? ""),
    );
  };
  return h(
    "section",
    {
      class: () => `verdict ${isOld() || summary()?.look === "act" ? "alarm" : ""}`,
      "aria-label": "State of the cluster",
    },
    h(
      "div",
      { class: "said" },
      // Screen readers announce it when it changes. The rest changes too often for that.
      h("h1", { "aria-live": "polite" }, () => title.value),
      h("p", {}, toldNow),
      h("p", { class: "room", hidden: () => !room() }, room),
    ),
    h("ol", { class: () => (isOld() ? "answers old" : "answers") }, ...QUESTIONS.map(answer)),
    todo(),
    h("p", { class: "soft advice", hidden: () => !besides() }, besides),
    h("div", { class: () => (isOld() ? "coded old" : "coded") }, coding()),
    h("p", { class: "soft offer", hidden: () => !offer() }, withCommands(offer)),
    h("div", { class: () => (isOld() ? "coded old" : "coded") }, backups()),
    h("div", { class: () => (isOld() ? "coded old" : "coded") }, alerts()),
  );
}

/** The advice that is no remedy: that it heals by itself, or that healing is paused. */
function besides() {
  const { advice = [], remedies = [] } = summary() ?? {};
  const others = advice.filter((/** @type {string} */ line) =>
    !remedies.some((/** @type {Told} */ one) => one.remedy === line)
  );
  return others.join(" ");
}

/** The most urgent thing to do, and what to do about each disk or machine, with their buttons. */
function todo() {
  const things = () => {
    const { todo, remedies = [] } = summary() ?? {};
    const faults = (states.value.cluster?.reasons ?? []).map((/** @type {Told} */ one) => one.code);
    const more = remedies.slice(1).filter((/** @type {Told} */ one) =>
      (one.machine || one.steps || faults.includes(one.code)) && one.remedy !== todo.remedy
    );
    return todo ? [todo, ...more].slice(0, TODO_MOST) : [];
  };
  const key = (/** @type {Told} */ one) =>
    [one.code, ...(one.nodes ?? []), (one.machine || one.steps || !one.nodes?.length) && one.remedy, dev.value].join(
      " ",
    );
  // The headline names the cause of what has steps.
  const brief = (/** @type {Told} */ one) => (one.steps ? { remedy: one.remedy } : one);
  const row = (/** @type {{value: Told}} */ one) =>
    h(
      "div",
      { class: "todo" },
      advice(() => brief(one.value), toldNow),
      replaceButton(one.value),
      ...buttons(one.value),
    );
  return each(h("div", { class: "next" }), things, key, row);
}

/** @param {Told} one */
function buttons({ code, nodes = [], machine: name, removable: spared }) {
  const toBackups = (
    /** @type {string} */ name,
  ) => [h("a", { class: "button", href: to("~control", "backups") }, name)];
  if (code.startsWith("backup_")) return toBackups("Look at the backups");
  if (code === "objects_damaged") return toBackups("Look at the damage");
  if (code === "too_few_peers" && dev.value) return [addButton()];
  const machine = states.value.cluster?.machines?.each.find((/** @type {Told} */ one) => one.name === name);
  const removable = mayAct() && spared;
  if (machine) {
    const away = () => remove(whole(machine, everybody())).catch(fail);
    return [
      h("a", { class: "button", href: to("~control", "peers", "machine", name) }, `Look at ${name}`),
      machine.down && removable ? h("button", { onclick: away }, "Remove…") : "",
    ];
  }
  const peer = states.value.cluster?.nodes.find((/** @type {Told} */ node) => node.name === nodes[0]);
  if (!peer || code === "no_quorum") {
    return [h("a", { class: "button", href: to("~control", "peers") }, "Look at the peers")];
  }
  const down = code === "peer_down" && mayAct();
  const look = () => h("a", { class: "button", href: to("~control", "peers", peer.name) }, `Look at ${peer.name}`);
  // `atoll dev` can start its peers again.
  const back = () => {
    const found = backButtons();
    return found.length ? found : look();
  };
  return [
    down ? show(h("div", { class: "backs" }), back) : look(),
    down && removable ? h("button", { onclick: () => Promise.resolve(remove(peer)).catch(fail) }, "Remove…") : "",
  ];
}

function happened() {
  const events = derived(() => {
    const { machines, nodes } = states.value.cluster ?? {};
    const machine_of = new Map(machines ? nodes.map((/** @type {Told} */ one) => [one.name, one.zone]) : []);
    return byMachine(folded(journal.value), machine_of).slice(0, NEWEST);
  });
  const row = (/** @type {{value: import("../log/folding.js").Folded}} */ one) => {
    const { at, level } = one.value;
    return h(
      "li",
      { class: LOOKS[level] ?? "" },
      h("time", { datetime: new Date(at).toISOString(), title: exactly(at) }, time(at)),
      h(
        "span",
        { title: () => `${sentence(one.value.message)}, reported by ${told(one.value.names)}` },
        () => sentence(one.value.message),
      ),
    );
  };
  return h(
    "section",
    { class: "log" },
    h("header", {}, h("h2", {}, "What happened"), h("a", { href: to("~control", "log") }, "Open the log")),
    each(h("ol", {}), () => events.value, (one) => one.id, row),
  );
}

export function overview() {
  const lit = signal("");
  const drawn = derived(() => {
    const cluster = states.value.cluster;
    const peers = cluster?.nodes.map((/** @type {Told} */ { id, name, zone, state, share, standing }) => ({
      id,
      name,
      machine: cluster.machines ? zone : "",
      state: !standing?.down ? state : standing.look === "act" ? "dead" : "suspect",
      share,
    }));
    return cluster ? JSON.stringify([peers, cluster.partitions]) : "";
  });
  const map = (/** @type {string} */ json) => {
    if (!json) return "";
    const [peers, { total, full }] = JSON.parse(json);
    return ring(peers, total ? 1 - full / total : 0, lit);
  };
  return [
    verdict(),
    h(
      "div",
      { class: () => (isOld() ? "rooms old" : "rooms") },
      showFor(h("section", { class: "map", "aria-label": "Ring" }), drawn, map),
      h("section", { class: "peers", "aria-label": "Peers" }, peerTable(lit)),
      selfHealing(),
      requests(),
      happened(),
      growth(),
      space(),
    ),
  ];
}
