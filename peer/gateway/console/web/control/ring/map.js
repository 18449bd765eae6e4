/** The page of the ring: who owns its partitions, their health, where an object is, and how far a change is. */

import { h, show, showFor } from "../../core/dom.js";
import { count, counted, listed } from "../../core/format.js";
import { go, place, to } from "../../core/route.js";
import { derived, signal, untracked } from "../../core/signal.js";
import { ask, query } from "../../link/api.js";
import { states } from "../../link/events.js";
import { fail } from "../../ui/toast.js";
import { giveUp, mayAct, setCode, setReplicas } from "./act.js";
import { beliefs, inShort } from "../health/beliefs.js";
import { coding } from "./coding.js";
import { finder } from "./objects.js";
import { asReceived, hasDamage, isOnlyMoving } from "./owners.js";
import { CLASSES, FULL, missing, MOVED, moved, MOVING, ranked, UNKNOWN } from "./partitions.js";
import { isDown, standingOf } from "../health/judged.js";
import { viewOf, wheel } from "./wheel.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {import("./partitions.js").Run} Run */

const REASONS_MOST = 4;
const EPOCHS_MOST = 12;
/** If so, nobody has failed: a peer that counts as down is joining, and was not heard yet. */
const planned = derived(() => isOnlyMoving(states.value.cluster ?? {}));

/** The state of a run of partitions, in words. @param {Run} run @param {Told} ring */
function words({ kind, seats, live, up }, { replicas: copies, holders }) {
  if (kind === FULL) return `healthy, with all copies${holders ? " and fragments" : ""}`;
  if (kind === MOVED) return "moved, waiting for the change to end";
  if (kind === MOVING) return "moving to new owners";
  if (kind === UNKNOWN) return "with unknown owners";
  const of = `${up} of ${seats ? holders[0].length : Math.max(copies, up)}`;
  const left = up > live
    ? `${of} ${seats ? "holders" : "owners"} up, ${up - live} unconfirmed`
    : `${of} ${seats ? "fragments" : "copies"}`;
  return `${CLASSES[kind]}, with ${left}`;
}

/** Asks for an object, and moves the cursor to its partition.
 * @param {{value: Told | null}} found The answer of the lookup. @param {{value: number}} at */
function locator(found, at) {
  let newest = 0;
  const open = async (/** @type {string[]} */ ...path) => {
    const [bucket, key, turn] = [path[0], path.slice(1).join("/"), ++newest];
    if (!key || key.endsWith("/")) return go("~control", "objects", ...path);
    found.value = null;
    const answer = await ask(`/v1/cluster/ring/lookup${query({ bucket, key, chunks: "true" })}`).catch(fail);
    if (answer && turn === newest) [found.value, at.value] = [answer, answer.partition];
  };
  const result = () => {
    if (!found.value) return "";
    const { bucket, key, partition, owners, object } = found.value;
    const names = listed(owners.map((/** @type {Told} */ owner) => owner.name));
    return [
      object ? "" : "There is no such object. ",
      `Its name hashes to partition ${count(partition)} (the large dot), which belongs to ${names}. `,
      object?.chunks.length ? "Each chunk has a hash of its own (the small dots). " : "",
      object && h("a", { href: to("~control", "objects", bucket, ...key.split("/")) }, "Check every copy →"),
    ];
  };
  return h(
    "div",
    { oninput: () => (found.value = null) },
    h("h2", {}, "Where is an object stored?"),
    finder("", open),
    show(h("p", { class: "pointed", "aria-live": "polite" }), result),
  );
}

/** @param {() => Told} ring @param {() => Told[]} nodes */
function map(ring, nodes) {
  const [at, found] = [signal(0), signal(/** @type {Told | null} */ (null))];
  const damaged = derived(() => hasDamage(states.value.cluster?.reasons ?? []));
  const machines = () => states.value.cluster?.machines?.each ?? [];
  const view = derived(() => viewOf(ring(), nodes(), untracked(machines), damaged.value, planned.value));
  const pins = () => (found.value ? [found.value, ...found.value.object?.chunks ?? []] : []);
  const judged = () => (planned.value ? asReceived(ring(), view.value.moves, nodes()) : nodes());
  const legend = () =>
    ranked(ring(), judged(), planned.value).runs.map((run) =>
      h("li", { class: CLASSES[run.kind] }, h("b", {}, count(run.count)), ` ${words(run, ring())}`)
    );
  return [
    show(h("ul", { class: "legend" }), legend),
    show(h("ul", { class: "reasons" }), () => (planned.value ? [] : reasons(ring(), nodes()))),
    h("div", { class: "wheel" }, wheel(() => view.value, at, pins)),
    mayAct() ? locator(found, at) : "",
  ];
}

/** List items that name the peers whose copies do not count. @param {Told} ring @param {Told[]} nodes */
function reasons(ring, nodes) {
  const found = missing(ring, nodes);
  const rest = found.length - REASONS_MOST;
  return [
    ...found.slice(0, REASONS_MOST).map((/** @type {{peer: Told, count: number}} */ { peer, count: many }) =>
      h(
        "li",
        {},
        h("a", { href: to("~control", "peers", peer.name) }, peer.name),
        ` (${standingOf(peer).word}): its ${ring.holders ? "copies and fragments" : "copies"} of ${
          counted(many, "partition")
        } ${isDown(peer) ? "do not count" : "are not confirmed yet"}.`,
      )
    ),
    rest > 0 ? h("li", {}, `And ${counted(rest, "more peer")}.`) : "",
  ];
}

/** How far a change of the ring is. @param {Told} ring @param {Told[]} nodes */
function changing(ring, nodes) {
  const far = moved(ring);
  if (!far) return [];
  const { generation, number, kind } = ring.epoch;
  const part = far.all ? far.done / far.all : 1;
  const joint = kind === "joint";
  const down = planned.value ? [] : nodes.filter(isDown).map(({ name }) => name);
  return [
    h(
      "div",
      {},
      h(
        "h2",
        {},
        joint ? `The ring is changing, to epoch ${generation}.${number + 1}` : "Data moves to its new owners",
      ),
      h(
        "p",
        {},
        `${count(far.done)} of ${counted(far.all, "partition")} moved, ${Math.floor(100 * part)} %. `,
        down.length
          ? h("b", { class: "delayed" }, `Down: ${listed(down)}. That can delay the move.`)
          : "People go on working meanwhile.",
      ),
      h("div", { class: "meter wide-meter" }, h("i", { style: { width: `${100 * part}%` } })),
    ),
    joint && mayAct() ? h("button", { onclick: () => giveUp().catch(fail) }, "Abort…") : "",
  ];
}

/** A table of the newest epochs of the ring. A joint epoch, in which data moves, is listed only while it lasts. */
function history() {
  const found = signal(/** @type {Told[]} */ ([]));
  const epoch = derived(() => JSON.stringify(states.value.cluster?.epoch ?? null));
  const load = () => ask("/v1/cluster/epochs").then((told) => (found.value = told.epochs), () => {});
  const row = (/** @type {Told} */ one, /** @type {Told | undefined} */ before) => {
    // For an abort, this is the joint epoch that it has ended, which has no row.
    const last = found.value[found.value.indexOf(one) - 1];
    const moves = one.kind === "joint" || one.number !== before?.number + 1;
    const what = before ? changes(before, one.aborted && last ? last : one, moves).join("; ") : "";
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, `${one.generation}.${one.number}`),
      h("td", { class: "number" }, counted(one.members.length, "peer")),
      h("td", {}, one.aborted && `aborted${what && " before "}`, what, one.kind === "joint" && " (data still moves)"),
    );
  };
  return show(h("div", {}), () => {
    if (epoch.value) untracked(load);
    const all = found.value.filter((one, at) => one.kind !== "joint" || at === found.value.length - 1);
    const newest = all.map((one, at) => row(one, all[at - 1])).reverse().slice(0, EPOCHS_MOST);
    return h("table", { class: "plain epochs" }, h("tbody", {}, ...newest));
  });
}

/** What changed between two epochs, in words.
 * @param {Told} before @param {Told} after @param {boolean} moves Whether data moved. @returns {string[]} */
function changes(before, after, moves) {
  const beyond = (/** @type {string[]} */ some = [], /** @type {string[]} */ others = []) =>
    some.filter((name) => !others.includes(name));
  const said = (/** @type {string[]} */ names, /** @type {string} */ verb) =>
    names.length ? [`${names.length > 3 ? counted(names.length, "peer") : names.join(", ")} ${verb}`] : [];
  const active = (/** @type {Told} */ one) => beyond(beyond(one.members, one.draining), one.leaving);
  const states = [
    ...said(beyond(after.draining, before.draining), "drained"),
    ...said(beyond(after.leaving, before.leaving), "gave up all data, to be removed"),
    ...said(
      beyond(active(after), active(before)).filter((name) => before.members.includes(name)),
      "came back into use",
    ),
  ];
  const found = [
    ...said(beyond(after.members, before.members), "joined"),
    ...said(beyond(before.members, after.members), "left"),
    ...(before.draining ? states : []), // epochs below format level 17 do not have them
    ...(before.replicas === after.replicas ? [] : [`the copies went from ${before.replicas} to ${after.replicas}`]),
  ];
  if (before.code !== after.code) found.push(after.code ? `the code ${after.code}` : "no code any more");
  return found.length ? found : [moves ? "data was distributed again" : "a setting changed"];
}

function ring() {
  const told = derived(() => states.value.ring);
  const nodes = () => states.value.cluster?.nodes ?? [];
  const title =
    () => (told.value
      ? `${counted(told.value.owners.length, "partition")}, ${told.value.replicas} copies ${
        told.value.code ? `or ${told.value.code} fragments` : "each"
      }`
      : "Ring");
  // The map is drawn again only when the state of a peer changes, not with each new figure.
  const standing = derived(() =>
    JSON.stringify(nodes().map((/** @type {Told} */ one) => [one.id, one.whole, isDown(one), standingOf(one).word]))
  );
  const steady = () => (standing.value ? untracked(nodes) : []);
  const known = derived(() => Boolean(told.value));
  const drawn = () => {
    const first = told.value;
    return first ? map(() => told.value ?? first, steady) : h("div", { class: "map-waits" });
  };
  return [
    h(
      "header",
      { class: "heading" },
      h(
        "div",
        {},
        h("h1", {}, title),
        h(
          "p",
          { class: "soft" },
          "A hash puts all data into partitions around a ring. Each partition is stored on several peers, its owners.",
        ),
      ),
      mayAct()
        ? h(
          "div",
          { class: "acts" },
          h("button", { onclick: () => setReplicas().catch(fail) }, "Number of copies…"),
          h("button", { onclick: () => setCode().catch(fail) }, "Erasure code…"),
        )
        : "",
    ),
    coding(),
    show(h("section", { class: "changing" }), () => (told.value ? changing(told.value, steady()) : [])),
    showFor(h("section", { class: "map-part" }), known, drawn),
    h(
      "section",
      {},
      h(
        "h2",
        {},
        h("a", { href: to("~control", "ring", "beliefs") }, "Gossip: which peers consider each other alive →"),
      ),
      h("p", {}, inShort),
    ),
    h("section", {}, h("h2", {}, "Epochs"), history()),
  ];
}

/** The page of the ring, or the one that shows which peers consider each other alive. */
export function ringPage() {
  const part = derived(() => place.value[2] ?? "");
  return showFor(h("div", { class: "page-part" }), part, (wanted) => (wanted === "beliefs" ? beliefs() : ring()));
}
