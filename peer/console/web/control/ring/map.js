/** The page of the ring: its partitions as a map, the worst first, and how far a change is. */

import { h, s, show, showFor } from "../../core/dom.js";
import { count, counted } from "../../core/format.js";
import { place, to } from "../../core/route.js";
import { derived, ended, signal, untracked } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { states } from "../../link/events.js";
import { fail } from "../../ui/toast.js";
import { giveUp, mayAct, setCode, setReplicas } from "./act.js";
import { beliefs, inShort } from "../health/beliefs.js";
import { coding } from "./coding.js";
import { finder } from "./objects.js";
import { CLASSES, DEGRADED, FULL, missing, MOVED, moved, MOVING, outline, ranked, UNKNOWN } from "./partitions.js";
import { standingOf } from "../health/judged.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {import("./partitions.js").Run} Run */

const GRID_MOST = 20_000;
const NARROW = matchMedia("(width < 760px)");
const REASONS_MOST = 4;
const EPOCHS_MOST = 12;

/** The state of a run of partitions, in words. @param {Run} run @param {Told} ring */
function words({ kind, seats, live }, { replicas: copies, holders }) {
  if (kind === FULL) return holders ? "with all owners and holders" : "with all copies";
  if (kind === MOVED) return "moved, waiting for the change to end";
  if (kind === MOVING) return "moving to new owners";
  if (kind === UNKNOWN) return "with unknown owners";
  const left = seats ? `${live} of ${holders[0].length} fragments` : `${live} of ${Math.max(copies, live)} copies`;
  return kind === DEGRADED ? `with ${left}` : `${seats ? "unreadable" : "out of reach"}, with ${left}`;
}

/** @param {{value: Told | undefined}} ring @param {() => Told[]} nodes */
function map(ring, nodes) {
  const narrow = signal(NARROW.matches);
  const change = () => {
    narrow.value = NARROW.matches;
  };
  NARROW.addEventListener("change", change);
  ended(() => NARROW.removeEventListener("change", change));
  const at = signal(-1);
  const found = derived(() => (ring.value ? ranked(ring.value, nodes()) : null));
  const columns = () => {
    const total = ring.value?.owners.length ?? 1;
    return Math.ceil(Math.sqrt(total * (narrow.value ? 1.3 : 5)));
  };
  const about = () => {
    const partition = found.value?.order[at.value];
    if (partition === undefined || !ring.value) return "Point at a partition to see its peers.";
    const peers = new Map(nodes().map((one) => [one.id, one]));
    const named = (/** @type {number | null} */ owner) => {
      if (owner === null) return "nobody";
      const member = ring.value?.members[owner];
      const { word, look } = standingOf(peers.get(member.id) ?? { state: "unknown" });
      return look === "fine" ? member.name : `${member.name} (${word})`;
    };
    const [owners, holders] = [ring.value.owners, ring.value.holders].map((rows) =>
      rows?.[partition].map(named).join(", ")
    );
    return `Partition ${count(partition)}: ${owners}${holders ? `; fragments on ${holders}` : ""}`;
  };
  const point = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const total = ring.value?.owners.length ?? 0;
    const rows = Math.ceil(total / columns());
    const row = Math.floor(((event.clientY - box.top) / box.height) * rows);
    const cell = row * columns() + Math.floor(((event.clientX - box.left) / box.width) * columns());
    at.value = cell >= 0 && cell < total ? cell : -1;
  };
  const step = (/** @type {KeyboardEvent} */ event) => {
    const by = {
      ArrowRight: 1,
      ArrowLeft: -1,
      ArrowDown: columns(),
      ArrowUp: -columns(),
      Home: -Infinity,
      End: Infinity,
    }[event.key];
    if (!by) return;
    event.preventDefault();
    at.value = Math.max(0, Math.min((ring.value?.owners.length ?? 1) - 1, at.value + by));
  };
  const drawn = () => {
    const ranks = found.value;
    if (!ranks) return h("div", { class: "map-waits" });
    const [across, total] = [columns(), ranks.order.length];
    const rows = Math.ceil(total / across);
    let start = 0;
    const runs = ranks.runs.map((run) => {
      const d = outline(start, start + run.count, across);
      start += run.count;
      return s("path", { d, class: `cells ${CLASSES[run.kind]}` });
    });
    const lines = total <= GRID_MOST
      ? [
        s(
          "defs",
          {},
          s(
            "pattern",
            { id: "cells", width: 1, height: 1, patternUnits: "userSpaceOnUse" },
            s("path", { d: "M0 0H1M0 0V1", class: "between" }),
          ),
        ),
        s("rect", { width: across, height: rows, fill: "url(#cells)" }),
      ]
      : [];
    const cursor = s("rect", {
      class: "cursor",
      width: 1,
      height: 1,
      x: () => (at.value < 0 ? -2 : at.value % across),
      y: () => (at.value < 0 ? -2 : Math.floor(at.value / across)),
    });
    return s("svg", { viewBox: `0 0 ${across} ${rows}`, "aria-hidden": "true" }, ...runs, ...lines, cursor);
  };
  const box = h(
    "div",
    {
      class: "partition-map",
      role: "slider",
      tabindex: 0,
      "aria-label": "Partitions, the worst first",
      "aria-valuemin": 0,
      "aria-valuemax": () => (ring.value?.owners.length ?? 1) - 1,
      "aria-valuenow": () => Math.max(0, at.value),
      "aria-valuetext": about,
      onpointermove: point,
      onpointerdown: point,
      onpointerleave: () => {
        at.value = -1;
      },
      onkeydown: step,
    },
  );
  const legend = () => {
    return (found.value?.runs ?? []).map((run) =>
      h("li", { class: CLASSES[run.kind] }, h("b", {}, count(run.count)), ` ${words(run, ring.value ?? {})}`)
    );
  };
  return [
    show(h("ul", { class: "legend" }), legend),
    show(box, drawn),
    h("p", { class: "soft pointed" }, about),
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
        ` is ${standingOf(peer).word}: its ${ring.holders ? "copies and fragments" : "copies"} of ${
          counted(many, "partition")
        } do not count.`,
      )
    ),
    rest > 0 ? h("li", {}, `The same holds for ${counted(rest, "more peer")}.`) : "",
  ];
}

/** How far a change of the ring is. @param {Told} ring */
function changing(ring) {
  const far = moved(ring);
  if (!far) return [];
  const { generation, number, kind } = ring.epoch;
  const part = far.all ? far.done / far.all : 1;
  const joint = kind === "joint";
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
        `${count(far.done)} of ${counted(far.all, "partition")} moved, ${
          Math.floor(100 * part)
        } %. People go on working meanwhile.`,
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
  const row = (/** @type {Told} */ one, /** @type {Told | undefined} */ before) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, `${one.generation}.${one.number}`),
      h("td", { class: "number" }, counted(one.members.length, "peer")),
      h("td", {}, (before ? changes(before, one) : []).join("; "), one.kind === "joint" ? " (data still moves)" : ""),
    );
  return show(h("div", {}), () => {
    if (epoch.value) untracked(load);
    const all = found.value.filter((one, at) => one.kind !== "joint" || at === found.value.length - 1);
    const newest = all.map((one, at) => row(one, all[at - 1])).reverse().slice(0, EPOCHS_MOST);
    return h("table", { class: "plain epochs" }, h("tbody", {}, ...newest));
  });
}

/** What changed between two epochs, in words. @param {Told} before @param {Told} after @returns {string[]} */
function changes(before, after) {
  const beyond = (/** @type {string[]} */ some, /** @type {string[]} */ others) =>
    some.filter((name) => !others.includes(name));
  const said = (/** @type {string[]} */ names, /** @type {string} */ verb) =>
    names.length ? [`${names.length > 3 ? counted(names.length, "peer") : names.join(", ")} ${verb}`] : [];
  const found = [
    ...said(beyond(after.members, before.members), "joined"),
    ...said(beyond(before.members, after.members), "left"),
    ...(before.replicas === after.replicas ? [] : [`${after.replicas} copies instead of ${before.replicas}`]),
  ];
  if (before.code !== after.code) found.push(after.code ? `the code ${after.code}` : "no code any more");
  return found.length ? found : ["data was distributed again"];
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
    JSON.stringify(nodes().map((/** @type {Told} */ one) => [one.id, one.whole, standingOf(one).word]))
  );
  const steady = () => (standing.value ? untracked(nodes) : []);
  const why = () => (told.value ? reasons(told.value, steady()) : []);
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
          "Data is divided into partitions by a hash. Each partition is stored on several peers.",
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
    show(h("section", { class: "changing" }), () => (told.value ? changing(told.value) : [])),
    h("section", { class: "map-part" }, ...map(told, steady), show(h("ul", { class: "reasons" }), why)),
    mayAct() ? h("section", {}, h("h2", {}, "Where is an object stored?"), finder()) : "",
    h(
      "section",
      {},
      h("h2", {}, h("a", { href: to("~control", "ring", "beliefs") }, "Which peers consider each other alive →")),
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
