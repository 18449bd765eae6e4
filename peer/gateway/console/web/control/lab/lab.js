/** Break something: causes failures on purpose in clusters that `atoll dev` runs, and shows how long the others take to
 * notice and to heal. */

import { seen } from "../../core/clock.js";
import { h, show } from "../../core/dom.js";
import { duration } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { derived, effect, ended, signal, untracked } from "../../core/signal.js";
import { ask, DEV_TICKET, Problem } from "../../link/api.js";
import { journal, states } from "../../link/events.js";
import { home, lost, nameOf } from "../../link/members.js";
import { copyable } from "../../ui/dialog.js";
import { fail, toast } from "../../ui/toast.js";
import { risk, steps } from "./aftermath.js";

/** @typedef {{name: string, state: string, since: string}} Peer */
/** @typedef {import("./aftermath.js").Broken} Broken */

const ACTS = [
  ["kill", "Kill", "Its process ends at once, as in a power cut."],
  ["freeze", "Freeze", "It keeps its connections, but does not answer."],
  ["cut", "Cut off", "It runs, but nothing reaches it or leaves it."],
  ["fill", "Fill disk", "Its disk has no room for anything more."],
  ["corrupt", "Flip bits", "Some of its stored data is damaged, as by a failing disk."],
];
/** The states of broken peers in `atoll dev`: a word for each, and the act that caused it.
 * @type {Record<string, [string, string]>} */
const STATES = {
  dead: ["dead", "kill"],
  frozen: ["frozen", "freeze"],
  cut: ["cut off", "cut"],
  full: ["disk full", "fill"],
};
const SAFE = "Files stay, and people go on working. Try it while you upload.";
const OLD_TICKET = ["InvalidCredentials", "NotADevCluster"];
const LOOK_MS = 1_000;
const TICK_MS = 100;
const SETTLED_MS = 1_500;

/** Whether `atoll dev` runs this cluster. */
export const dev = signal(false);
const peers = signal(/** @type {Peer[]} */ ([]));
/** The failure whose steps are shown. */
const broken = signal(/** @type {Broken | null} */ (null));
/** The act that is being done, and its peer; "" if none is. */
const busy = signal("");
/** Explains the act that is pointed at. */
const hint = signal("");
/** Whether no peer answers. */
const silent = signal(false);
/** When the peers were asked last. */
const looked = signal(Date.now());
/** The peers' clock minus the browser's, in milliseconds. */
let ahead = 0;
const now = () => Date.now() + ahead;

/** Sends a request with the ticket, which lets an operator in while no majority of the peers can check the session. The
 * tab keeps the ticket over reloads. It ends with its run of `atoll dev`; the session then counts again.
 * @param {string} path @param {import("../../link/api.js").Ask} [options] @returns {Promise<any>} */
async function askDev(path, options = {}) {
  const ticket = sessionStorage.getItem(DEV_TICKET);
  try {
    return await ask(path, { ...options, headers: ticket ? { "x-atoll-dev": ticket } : undefined });
  } catch (error) {
    if (!ticket || !(error instanceof Problem && OLD_TICKET.includes(error.code))) throw error;
    sessionStorage.removeItem(DEV_TICKET);
    return ask(path, options);
  }
}

/** Asks for the states of the peers. Throws Problem. */
async function look() {
  const told = await askDev("/v1/dev");
  if (told.ticket) sessionStorage.setItem(DEV_TICKET, told.ticket);
  ahead = Date.parse(told.time) - Date.now();
  dev.value = told.dev;
  if (JSON.stringify(told.peers) === JSON.stringify(peers.value)) return;
  const before = peers.value;
  peers.value = told.peers;
  follow(told.peers, before);
}

/** Asks for the states of the peers every second while the page is visible, until the returned function is called. If
 * `atoll dev` does not run the cluster, it stops after one answer. */
export function watch() {
  let goes_on = true;
  const run = async () => {
    for (await seen(); goes_on; await seen()) {
      try {
        await look();
        silent.value = false;
        if (!dev.value) return;
      } catch (error) {
        if (!dev.value && error instanceof Problem && error.status !== 503) return; // asking again would not help
        silent.value = dev.value;
      }
      looked.value = now();
      await new Promise((go) => setTimeout(go, LOOK_MS));
    }
  };
  run();
  return () => {
    goes_on = false;
  };
}

/** Updates `broken` from the states of the peers. So the page also shows a failure that a shell command caused, or that
 * began before the page was opened. A peer that has just been added is not up yet, which is no failure.
 * @param {Peer[]} told @param {Peer[]} before */
function follow(told, before) {
  const known = broken.value;
  const its = told.find((one) => one.name === known?.peer);
  const since = Date.parse(its?.since ?? "");
  if (known && its && !known.back && known.verb !== "corrupt") {
    if (STATES[its.state]?.[1] === known.verb) broken.value = { ...known, at: since };
    else if (its.state === "runs" && since > known.at) broken.value = { ...known, back: since };
    return;
  }
  const ran = (/** @type {Peer} */ one) => before.some((each) => each.name === one.name && !STATES[each.state]);
  const ill = told.filter((one) => STATES[one.state] && (!before.length || ran(one))).sort((
    a,
    b,
  ) => (a.since < b.since ? 1 : -1))[0];
  const at = Date.parse(ill?.since ?? "");
  if (ill && at > (known?.back ?? known?.at ?? 0)) {
    broken.value = { verb: STATES[ill.state]?.[1] ?? "", peer: ill.name, at };
  }
}

/** Notes when the cluster is healthy again. Only events that are newer than the end of the failure count. */
effect(() => {
  const told = states.value.requests;
  const known = broken.value;
  if (!known?.back || known.whole || !told) return;
  const time = Date.parse(told.time);
  if (time > known.back + SETTLED_MS && states.value.cluster?.verdict === "healthy") {
    broken.value = { ...known, whole: time };
  }
});

/** Notes when this page went on at another peer. */
effect(() => {
  const known = broken.value;
  if (known && !known.moved && !known.back && lost() === known.peer && nameOf(home.value) !== known.peer) {
    broken.value = { ...known, moved: { at: now(), to: nameOf(home.value) } };
  }
});

/** Lets `atoll dev` carry out an act, and shows what follows. After `corrupt` it starts scrub, so that the damage is found
 * at once.
 * @param {string} verb @param {string} [peer] */
async function act(verb, peer = "") {
  busy.value = `${verb} ${peer}`;
  try {
    const { said } = await askDev(`/v1/dev/${verb}`, { method: "POST", json: peer ? { peer } : {} });
    if (ACTS.some(([name]) => name === verb)) broken.value = { verb, peer, at: now() };
    else toast(said.charAt(0).toUpperCase() + said.slice(1));
    if (verb === "corrupt") await ask(`/v1/cluster/workers/scrub/start?node=${peer}`, { method: "POST", json: {} });
    await look();
  } catch (error) {
    fail(error);
  }
  busy.value = "";
}

/** A button that brings a broken peer back. @param {string} name */
export const backButton = (name) =>
  h(
    "button",
    { class: "main", disabled: () => busy.value !== "", onclick: () => act("start", name) },
    icon("undo"),
    () => (busy.value === `start ${name}` ? "One moment…" : `Bring ${name} back`),
  );

/** A `backButton` for each broken peer, for use on other pages; none if `atoll dev` does not run the cluster. */
export const backButtons = () => peers.value.filter((one) => STATES[one.state]).map((one) => backButton(one.name));

/** What to do on a page that was loaded while no majority can say who is signed in. */
export function rescue() {
  if (sessionStorage.getItem(DEV_TICKET)) ended(watch());
  return h(
    "div",
    { class: "rescue" },
    "Start the peers that are down. On a peer's machine, ",
    h("code", {}, "atoll status"),
    " tells more.",
    show(h("div", { class: "ways" }), backButtons),
  );
}

/** A button that starts one more peer. */
export const addButton = () =>
  h(
    "button",
    { disabled: () => busy.value !== "", onclick: () => act("add") },
    icon("plus"),
    () => (busy.value === "add " ? "Starting one…" : "Add a peer"),
  );

/** @param {string} name */
function row(name) {
  const its = () => peers.value.find((one) => one.name === name);
  const ill = () => STATES[its()?.state ?? ""]?.[0];
  const outside = () =>
    its()?.state === "dead" &&
    states.value.cluster?.nodes.every((/** @type {{name: string}} */ one) => one.name !== name);
  const age = () => duration((looked.value - Date.parse(its()?.since ?? "")) / 1000);
  const button = (/** @type {string[]} */ [verb = "", label = "", says = ""]) => {
    const explain = () => {
      hint.value = `${label}: ${says}`;
    };
    const props = { onclick: () => act(verb, name), onpointerenter: explain, onfocus: explain };
    return h("button", { "aria-label": `${label} ${name}`, disabled: () => busy.value !== "", ...props }, label);
  };
  return h(
    "li",
    { class: () => (ill() && !outside() ? "ill" : "") },
    h("b", {}, name),
    h(
      "span",
      { class: "condition" },
      h("i", {}),
      () => (outside() ? "removed from the ring" : ill() ? `${ill()} for ${age()}` : "runs"),
      h("small", {}, () => (!ill() && nameOf(home.value) === name ? "serves this page" : "")),
    ),
    h("div", { class: "ways", hidden: () => Boolean(ill()) }, ...ACTS.map(button)),
    h("div", { class: "ways", hidden: () => !ill() }, backButton(name)),
  );
}

/** Whether the broken peer has left the ring. */
const removed = derived(() =>
  states.value.cluster?.nodes.every((/** @type {{name: string}} */ one) => one.name !== broken.value?.peer)
);

/** The steps with their seconds. For the next one, the clock is running. */
function clock() {
  const known = broken.value;
  if (!known) return h("p", { class: "soft" }, "Here you see how long the others take to notice, and to heal.");
  const all = steps(known, /** @type {import("./aftermath.js").Entry[]} */ (journal.value), removed.value);
  const next = all.find((one) => one.after_s === null);
  const step = (/** @type {import("./aftermath.js").Step} */ one, /** @type {number} */ at) => {
    const time = one === next ? running(known.at) : h("time", {}, one.after_s === null ? "" : seconds(one.after_s));
    return h(
      "li",
      { class: one === next ? "next" : one.after_s === null ? "coming" : at ? "" : "cause" },
      time,
      one.name,
    );
  };
  return h("ol", {}, ...all.map(step), removed.value ? h("li", {}, h("time", {}), "removed from the ring") : "");
}

const seconds = (/** @type {number} */ s) => `${s.toFixed(1)} s`;

/** The seconds since `at`, updated ten times a second while they are shown. @param {number} at */
function running(at) {
  const text = () => seconds(Math.max(0, (now() - at) / 1000));
  const shown = h("time", { "aria-live": "off", "aria-hidden": "true" }, text());
  const timer = setInterval(() => {
    if (shown.isConnected) shown.textContent = text();
    else clearInterval(timer);
  }, TICK_MS);
  return shown;
}

/** What to do if this page can do nothing. */
function help() {
  if (!dev.value) return h("p", { class: "notice" }, "Only clusters that `atoll dev` runs can be broken on purpose.");
  if (!silent.value) return "";
  return h(
    "div",
    { class: "notice" },
    h("p", {}, "No peer answers any more. In a terminal, this brings all of them back:"),
    copyable("", "atoll dev reset"),
  );
}

/** The page. */
export function lab() {
  const names = derived(() => peers.value.map((one) => one.name).join("\n"));
  const ill = () => peers.value.filter((one) => STATES[one.state]).map((one) => one.name);
  const risky = derived(() => risk(states.value.cluster, ill()));
  const rows = () => names.value.split("\n").filter(Boolean).map((one) => untracked(() => row(one)));
  const page = h(
    "section",
    { class: "lab" },
    h("h1", {}, "Break a peer, and watch the others"),
    h("p", { class: () => (risky.value ? "wrong" : "soft"), role: "status" }, () => risky.value || SAFE),
    show(h("div", {}), help),
    show(h("ul", { class: "victims" }), rows),
    h(
      "div",
      { class: "ways" },
      addButton(),
      h(
        "button",
        { disabled: () => busy.value !== "" || !ill().length, onclick: () => act("reset") },
        icon("undo"),
        "Bring all back",
      ),
      h("p", { class: "soft" }, () => hint.value),
    ),
    h("h2", {}, "What follows"),
    show(h("div", { class: "aftermath" }), clock),
  );
  return page;
}
