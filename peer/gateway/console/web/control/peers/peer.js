/** The page of one peer: its state, and all that is known of it. */

import { h, show, showFor } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, duration, exactly, localTimes, size, tenths, time } from "../../core/format.js";
import { to } from "../../core/route.js";
import { derived, ended, signal, untracked } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { journal, states } from "../../link/events.js";
import { copyable } from "../../ui/dialog.js";
import { fail } from "../../ui/toast.js";
import { drain, mayAct, remove, setCapacity, setZone, undrain } from "../ring/act.js";
import { folded, LOOKS, sentence } from "../log/folding.js";
import { isDown, standingOf } from "../health/judged.js";
import { backButton, dev } from "../lab/lab.js";
import { advice, everybody, heardOf, stateWord, usedBar } from "../health/standing.js";
import { replaceDisk } from "./replace.js";
import { WORK } from "../repair/work.js";

/** @typedef {Record<string, any>} Peer */
/** @typedef {import("../../core/dom.js").Child} Child */

const AGAIN_MS = 5_000;
const ENTRIES = 12;

/** @param {string} name @param {Child | Child[]} value */
const fact = (name, value) => h("div", {}, h("dt", {}, name), h("dd", {}, ...[value].flat()));

/** @param {string} title @param {Child[]} facts */
const group = (title, facts) =>
  h("section", { class: "card" }, h("h2", {}, title), h("dl", { class: "peer-facts" }, ...facts));

/** The page of a peer. @param {string} name */
export function onePeer(name) {
  const back = h("p", { class: "back" }, h("a", { href: to("~control", "peers") }, "← All peers"));
  const peer = derived(() => {
    const all = everybody();
    return all.length ? all.find((one) => one.name === name) ?? null : undefined;
  });
  // A peer that replaces it may have its name.
  const id = derived(() => peer.value && peer.value.id);
  let was_there = false;
  const page = () => {
    if (id.value === undefined) return h("p", { class: "soft" }, "Asking the peers…");
    was_there ||= id.value !== null;
    if (id.value) return untracked(() => inFull(/** @type {{value: Peer}} */ (peer)));
    const why = was_there ? "It has left the ring." : "It is not in the ring: it has left, or was never a member.";
    return [h("h1", {}, name), h("p", { role: "status" }, why)];
  };
  return [back, show(h("div", { class: "one-peer" }), page)];
}

/** What a peer reports about itself, asked every 5 s. `told_ms`: when it answered last. `silent`: it does not answer now.
 * @param {string} id */
function details(id) {
  const found = signal(/** @type {Peer | null} */ (null));
  const load = () =>
    ask(`/v1/cluster/nodes/${id}`).then(
      (told) => {
        // When it stops answering, its last report stays.
        found.value = told.process ? { ...told, told_ms: Date.now() } : { ...(found.value ?? told), silent: true };
      },
      () => {},
    );
  load();
  const timer = setInterval(() => document.hidden || load(), AGAIN_MS);
  ended(() => clearInterval(timer));
  return found;
}

/** @param {{value: Peer}} peer */
function inFull(peer) {
  const first = peer.value;
  const told = details(first.id);
  const more =
    (/** @type {(one: Peer) => unknown} */ words) => () => (told.value?.process ? words(told.value) : "not known");
  const ring = derived(() => peer.value?.ring ?? "active");
  const state = derived(() => JSON.stringify(standingOf(peer.value ?? first)));
  const down = derived(() => isDown(peer.value ?? first) || told.value?.silent === true);
  return [
    h(
      "header",
      { class: "heading" },
      h(
        "div",
        {},
        h("h1", {}, first.name),
        h(
          "p",
          { class: "soft" },
          showFor(h("span", {}), state, () => stateWord(peer.value)),
          () => (peer.value.self ? ", serves you" : `, last seen ${heardOf(peer.value)}`),
          () => (told.value?.process && !told.value.silent ? `, up ${duration(told.value.process.uptime_s)}` : ""),
          () => `, version ${peer.value.version ?? "not known"}`,
        ),
      ),
      show(h("div", { class: "acts" }), () => (mayAct() ? actions(peer, ring.value) : "")),
    ),
    showFor(h("div", {}), down, (is) => (is ? comeBack(peer.value, told) : "")),
    h(
      "div",
      { class: "cards" },
      group("Where it is", [
        fact("API", copyable("", first.api_url)),
        fact("S3", copyable("", first.s3_url)),
        fact("Peers", copyable("", first.peer_address)),
        fact("IP address", () => told.value?.network?.ip ?? first.host),
        fact("MAC address", () => told.value?.network?.mac ?? "none known"),
        states.value.cluster?.machines
          ? fact(
            "Machine",
            h("a", { href: () => to("~control", "peers", "machine", peer.value.zone) }, () => peer.value.zone),
          )
          : fact("Zone", () => peer.value.zone),
      ]),
      group("Disk", [
        first.disk ? fact("Path", () => peer.value.disk?.path) : "",
        first.disk?.hardware ? fact("Model", () => peer.value.disk?.hardware) : "",
        fact("Used", usedBar(() => peer.value)),
        fact(
          "Sync",
          more((one) => (one.condition?.sync_s ? `${(1000 * one.condition.sync_s).toFixed(1)} ms` : "none yet")),
        ),
        fact("Chunks", more((one) => `${count(one.storage?.live_count ?? 0)}, ${size(one.storage?.live_bytes ?? 0)}`)),
        fact("State", more(diskState)),
        fact("Memory", more((one) => `${size(one.process.rss_bytes)}, ${count(one.process.open_files)} open files`)),
      ]),
      group("Ring", [
        fact("Share", () => share(peer.value)),
        fact(
          "Partitions",
          () =>
            `copies of ${count(peer.value.partitions)}` +
            (peer.value.seats ? `, fragments of ${count(peer.value.seats)}` : ""),
        ),
        fact("Whole", () => (peer.value.whole ? "yes, its copies count" : "no, it may lack something")),
        fact("Epoch", () => (peer.value.epoch ?? ["?"]).join(".")),
        fact("Clock", () => clock(peer.value)),
        fact("Starts", () => count(peer.value.boot)),
        fact("Certificate", more((one) => (one.tls ? `until ${one.tls.not_after.slice(0, 10)}` : "none: plain HTTP"))),
      ]),
    ),
    h("section", {}, h("h2", {}, "What it does in the background"), ...workers(peer)),
    h("section", { class: "log" }, h("h2", {}, "What happened"), entries(first)),
  ];
}

/** What to do about a peer that does not answer. @param {Peer} peer @param {{value: Peer | null}} told */
function comeBack(peer, told) {
  const figures = () => told.value?.told_ms ? `The figures below are from ${time(told.value.told_ms)}. ` : "";
  const reason = () =>
    states.value.cluster?.reasons.find((/** @type {Peer} */ one) =>
      one.machine === peer.zone && one.code === "peer_down"
    );
  const remedy = () =>
    states.value.cluster?.summary?.remedies.find((/** @type {Peer} */ one) =>
      one.nodes.includes(peer.name) || one.remedy === reason()?.remedy
    );
  if (states.value.cluster?.machines) {
    const silent = { remedy: "", why: `${peer.name} does not answer` };
    return h(
      "div",
      { class: "notice-line" },
      advice(() => remedy() ?? silent),
      h("p", { hidden: () => !figures() }, figures),
    );
  }
  const where = dev.value ? "Start it again" : "Start it again on its machine";
  return h(
    "div",
    { class: "notice-line" },
    h("p", {}, h("b", {}, `${peer.name} does not answer. ${where}; it then fetches what it missed.`)),
    dev.value ? backButton(peer.name) : copyable("", "atoll peer --data DIR"),
    h("p", {}, figures, () => (remedy()?.removable ? "If it is lost for good, remove it." : "")),
  );
}

/** Its share of the data, and the share that its capacity asks for if that is another one. @param {Peer} one */
function share(one) {
  const [has, fair] = [one.share, one.owned_fair].map((part) => `${tenths(100 * part)} %`);
  return has === fair ? `${has} of the data` : `${has} of the data; ${fair} by its capacity`;
}

/** @param {Peer} one */
function diskState(one) {
  if (one.condition?.read_only) return `read-only: ${one.condition.read_only}`;
  if (one.condition?.slow) return `slow: one ${one.condition.slow.operation} took ${one.condition.slow.took_s} s`;
  return "takes writes";
}

/** How far a peer's clock is ahead or behind, in words. @param {Peer} peer */
function clock(peer) {
  const ahead_s = peer.clock_skew_s;
  if (ahead_s === null || ahead_s === undefined) return "not known";
  if (Math.abs(ahead_s) < 0.05) return "right";
  const words = `${Math.abs(ahead_s).toFixed(1)} s ${ahead_s > 0 ? "ahead" : "behind"}`;
  return (standingOf(peer).clock ?? "fine") === "fine" ? words : `${words}: set it with NTP`;
}

/** @param {{value: Peer}} peer @param {string} ring */
function actions(peer, ring) {
  const button = (/** @type {string} */ name, /** @type {(one: Peer) => Promise<unknown>} */ run, danger = false) =>
    h("button", { class: danger ? "danger" : "", onclick: () => run(peer.value).catch(fail) }, name);
  return [
    ring === "active" ? button("Drain…", drain) : button("Take back…", undrain),
    button("Capacity…", setCapacity),
    button("Zone…", setZone),
    untracked(() => peer.value.disk) ? button("Replace…", (one) => replaceDisk(one.zone, one.disk.path)) : "",
    ring === "leaving" ? "" : button("Remove…", remove, true),
  ];
}

/** The workers of a peer that are not idle. @param {{value: Peer}} peer */
function workers(peer) {
  const { id } = peer.value;
  const all = derived(() =>
    (states.value.repair?.workers ?? []).filter(
      (/** @type {Peer} */ one) => one.node.id === id && (one.standing.word !== "idle" || one.queue),
    )
  );
  const row = (/** @type {{value: Peer}} */ one) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, WORK[one.value.worker]?.title ?? one.value.worker),
      h(
        "td",
        {},
        h("span", { class: () => `state ${one.value.standing.look}` }, () => one.value.standing.word),
      ),
      h("td", { class: "number" }, () => (one.value.queue ? `${count(one.value.queue)} queued` : "")),
      h("td", { class: "wide" }, () =>
        localTimes(one.value.last_error ?? "") || (one.value.slowed_by && `slowed by ${one.value.slowed_by}`)),
    );
  return [
    h("table", { class: "plain" }, each(h("tbody", {}), () => all.value, (one) => one.worker, row)),
    h(
      "p",
      { class: "soft", hidden: () => all.value.length > 0 },
      () => isDown(peer.value) ? "Not known: it does not answer." : "Nothing needs repair.",
    ),
  ];
}

/** The entries of the journal that this peer wrote, or that mention it. @param {Peer} peer */
function entries({ id, name }) {
  const about = new RegExp(`(^|\\W)${name.replace(/[^\w-]/g, "\\$&")}(?![\\w-])`);
  const mine = () =>
    folded(journal.value.filter((one) => one.node.id === id || about.test(one.message))).slice(0, ENTRIES);
  const row = (/** @type {{value: import("../log/folding.js").Folded}} */ { value }) =>
    h(
      "li",
      { class: LOOKS[value.level] ?? "" },
      h("time", { datetime: new Date(value.at).toISOString(), title: exactly(value.at) }, time(value.at)),
      h("span", {}, sentence(value.message)),
    );
  return each(h("ol", {}), mine, (one) => one.id, row);
}
