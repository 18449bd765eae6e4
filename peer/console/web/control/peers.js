/** The table of peers. Keys drain, take back and remove the one that is pointed at. */

import { addCommands } from "../core/commands.js";
import { h, show } from "../core/dom.js";
import { each } from "../core/each.js";
import { count, counted, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { shortcut } from "../core/keys.js";
import { go, place, to } from "../core/route.js";
import { derived, ended, signal, untracked } from "../core/signal.js";
import { states } from "../link/events.js";
import { copyable } from "../ui/dialog.js";
import { fail } from "../ui/toast.js";
import { drain, mayAct, remove, undrain } from "./act.js";
import { isDown, standingOf } from "./judged.js";
import { addButton, dev } from "./lab.js";
import { onePeer } from "./peer.js";
import { everybody, heardOf, stateWord, usedBar } from "./standing.js";

/** @typedef {Record<string, any>} Peer */
/** @typedef {{value: Peer}} Live */
/** `by`: the value to sort by. Columns with the look `wide` are left out where there is no room.
 * @typedef {{name: string, look?: string, by: (peer: Peer) => number | string, cell: (peer: Live) => import("../core/dom.js").Child}} Column */

const SHORT_MOST = 12;

/** For sorting peers, the worst first. @param {Peer} peer */
const worry = (peer) => (isDown(peer) ? 0 : standingOf(peer).look === "fine" ? 2 : 1);
/** @param {(peer: Peer) => unknown} words @returns {(peer: Live) => () => unknown} */
const live = (words) => (peer) => () => words(peer.value);
/** @param {number | null | undefined} bytes */
const flow = (bytes) => (bytes === null || bytes === undefined ? "" : bytes < 1 ? "0" : `${size(bytes)}/s`);
/** @param {Peer} peer */
const requests = (peer) => (peer.all === null || peer.all === undefined ? "none" : `${count(Math.round(peer.all))}/s`);

/** The state of a peer. Its element is made again only when the state changes. @param {Live} peer */
function stateCell(peer) {
  const state = derived(() => JSON.stringify(standingOf(peer.value)));
  return show(h("span", {}), () => (state.value ? untracked(() => stateWord(peer.value)) : ""));
}

/** @type {Column[]} */
const SHORT = [
  { name: "State", by: worry, cell: stateCell },
  { name: "Zone", look: "wide", by: (peer) => peer.zone, cell: live((peer) => peer.zone) },
  {
    name: "Used",
    look: "fill",
    by: (peer) => -(peer.used_bytes ?? 0) / (peer.capacity_bytes || 1),
    cell: (peer) => usedBar(() => peer.value),
  },
  { name: "Requests", look: "number", by: (peer) => -(peer.all ?? -1), cell: live(requests) },
];
/** @type {Column} */
const HEARD = { name: "Heard", look: "number", by: (peer) => -(peer.last_heard_s ?? 1e9), cell: live(heardOf) };
/** @type {Column[]} */
const FULL = [
  ...SHORT.slice(0, 3),
  {
    name: "Share",
    look: "number wide",
    by: (peer) => -peer.share,
    cell: live((peer) => `${(100 * peer.share).toFixed(1)} %`),
  },
  ...SHORT.slice(3),
  { name: "In", look: "number wider", by: (peer) => -(peer.bytes_in ?? -1), cell: live((peer) => flow(peer.bytes_in)) },
  {
    name: "Out",
    look: "number wider",
    by: (peer) => -(peer.bytes_out ?? -1),
    cell: live((peer) => flow(peer.bytes_out)),
  },
  { name: "Version", look: "wider", by: (peer) => peer.version ?? "", cell: live((peer) => peer.version ?? "?") },
  HEARD,
];

/** @param {Column[]} columns @param {() => Peer[]} peers @param {{value: string}} lit @param {(column: Column) => import("../core/dom.js").Child} head */
function table(columns, peers, lit, head) {
  const row = (/** @type {Live} */ peer) => {
    const { id, name } = peer.value;
    const point_at = () => {
      lit.value = id;
    };
    return h(
      "tr",
      {
        class: () => `${isDown(peer.value) ? "down" : ""} ${lit.value === id ? "lit" : ""}`,
        onpointerenter: point_at,
        onfocusin: point_at,
      },
      h("th", { scope: "row" }, h("a", { href: to("~control", "peers", name) }, name)),
      ...columns.map((column) => h("td", { class: column.look ?? "", "data-name": column.name }, column.cell(peer))),
    );
  };
  return h(
    "table",
    { class: "peer-table" },
    h(
      "thead",
      {},
      h("tr", {}, ...[{ name: "Peer", by: () => 0, cell: () => "" }, ...columns].map(head)),
    ),
    each(h("tbody", {}), peers, (peer) => peer.id, row),
  );
}

/** A short table of the peers for the first page. If there are many, those with a problem come first.
 * @param {{value: string}} lit The id of the peer that is pointed at. */
export function peerTable(lit) {
  const shown = () => {
    const all = everybody();
    if (all.length <= SHORT_MOST) return all;
    return [...all].sort((a, b) => worry(a) - worry(b)).slice(0, SHORT_MOST);
  };
  const rest = () => (states.value.cluster?.nodes.length ?? 0) - SHORT_MOST;
  return h(
    "div",
    {},
    table([...SHORT, HEARD], shown, lit, (column) => h("th", { scope: "col", class: column.look ?? "" }, column.name)),
    h(
      "p",
      { class: "rest", hidden: () => rest() <= 0 },
      h("a", { href: to("~control", "peers") }, () => `and ${count(rest())} more`),
    ),
  );
}

// The actions of all peers are many, so they are offered only once something was typed.
addCommands((text) =>
  text && mayAct()
    ? everybody().flatMap((peer) => [
      { name: peer.name, group: "Go to", icon: "peers", told: "Peer", run: () => go("~control", "peers", peer.name) },
      peer.ring === "active"
        ? { name: `Drain ${peer.name}…`, group: "Do", run: () => void drain(peer).catch(fail) }
        : { name: `Take ${peer.name} back…`, group: "Do", run: () => void undrain(peer).catch(fail) },
      { name: `Remove ${peer.name}…`, group: "Do", run: () => void remove(peer).catch(fail) },
    ])
    : []
);

/** All peers in a sentence. */
function summed() {
  const all = everybody();
  if (!all.length) return "Asking the peers…";
  const [used, room] = [
    all.reduce((sum, peer) => sum + (peer.used_bytes ?? 0), 0),
    all.reduce((sum, peer) => sum + peer.capacity_bytes, 0),
  ];
  const zones = new Set(all.map((peer) => peer.zone)).size;
  /** @type {Map<string, number>} */
  const ill = new Map();
  for (const { word, look } of all.map(standingOf)) if (look !== "fine") ill.set(word, (ill.get(word) ?? 0) + 1);
  const versions = new Set(all.map((peer) => peer.version).filter(Boolean));
  const parts = [
    `${counted(all.length, "peer")} in ${counted(zones, "zone")}`,
    ill.size ? [...ill].map(([word, many]) => `${count(many)} ${word}`).join(", ") : "all alive",
    `${size(used)} of ${size(room)} used, copies included`,
    versions.size > 1 ? `versions ${[...versions].sort().join(", ")}` : "",
  ];
  return `${parts.filter(Boolean).join("; ")}.`;
}

function allPeers() {
  const [lit, words, sorted] = [signal(""), signal(""), signal("")];
  const shown = () => {
    const wanted = words.value.toLocaleLowerCase().split(/\s+/).filter(Boolean);
    const found = everybody().filter((peer) => {
      const { word, look } = standingOf(peer);
      const text = [peer.name, peer.zone, peer.version, peer.api_url, word, look].join(" ").toLocaleLowerCase();
      return wanted.every((word) => text.includes(word));
    });
    const column = FULL.find((one) => one.name === sorted.value);
    if (!column) return found;
    const compare = (/** @type {Peer} */ a, /** @type {Peer} */ b) => {
      const [one, other] = [column.by(a), column.by(b)];
      return one < other ? -1 : one > other ? 1 : 0;
    };
    return found.sort(compare);
  };
  const head = (/** @type {Column} */ column) => {
    const key = column.name === "Peer" ? "" : column.name;
    const sort = () => {
      sorted.value = key;
    };
    return h(
      "th",
      { scope: "col", class: column.look ?? "", "aria-sort": () => (sorted.value === key ? "ascending" : null) },
      h("button", { class: "bare sort", onclick: sort }, column.name),
    );
  };
  const find = /** @type {HTMLInputElement} */ (h("input", {
    type: "search",
    "aria-label": "Find peers",
    placeholder: "Name, zone, state, version",
    oninput: () => {
      words.value = find.value;
    },
  }));
  const pointed = (/** @type {(peer: Peer) => Promise<unknown>} */ run) => () => {
    const peer = everybody().find((one) => one.id === lit.value);
    if (peer && mayAct()) run(peer).catch(fail);
  };
  keys(pointed);
  const ends = shortcut("/", "Find peers", () => find.focus());
  ended(ends);
  return [
    h("header", { class: "heading" }, h("div", {}, h("h1", {}, "Peers"), h("p", { class: "soft" }, summed)), find),
    table(FULL, shown, lit, head),
    h("p", { class: "soft", hidden: () => !words.value || shown().length > 0 }, "No peer matches."),
    more(),
  ];
}

/** Keys that change a peer, until the page closes. `on` chooses the peer.
 * @param {(run: (peer: Peer) => Promise<unknown>) => () => void} on */
function keys(on) {
  const ends = [
    shortcut("x", "Remove it", on(remove)),
    shortcut("u", "Take it back", on(undrain)),
    shortcut("d", "Drain the peer that is pointed at", on(drain)),
  ];
  ended(() => {
    for (const end of ends) end();
  });
}

/** How to add a peer. In a cluster of `atoll dev` a button does it. */
function more() {
  const near = derived(() => everybody()[0]?.peer_address ?? "HOST:PEERPORT");
  const way = () =>
    dev.value ? [h("p", {}, "It is started on this machine, and stopped with the others."), addButton()] : [
      h("p", {}, "Copy cluster.key from the directory of any peer to the new machine, and start one there:"),
      copyable("", `atoll peer --data DIR --join ${near.value} --cluster-key-file cluster.key --host ADDRESS`),
    ];
  return h(
    "details",
    { class: "card" },
    h("summary", {}, icon("plus"), "Add a peer"),
    show(h("div", { class: "more-peers" }), way),
    h("p", { class: "soft" }, "It shows up here within seconds, and takes its share of the data."),
  );
}

/** The page: all peers, or the one that the address names. */
export function peers() {
  const name = derived(() => place.value[2] ?? "");
  return show(h("section", { class: "page-part" }), () => {
    const wanted = name.value;
    return untracked(() => {
      if (!wanted) return allPeers();
      keys((run) => () => {
        const peer = everybody().find((one) => one.name === wanted);
        if (peer && mayAct()) run(peer).catch(fail);
      });
      return onePeer(wanted);
    });
  });
}
