/** The table of peers, by machine if the cluster is judged so. Keys drain, take back and remove the one that is pointed at. */

import { addCommands } from "../../core/commands.js";
import { h, show, showFor } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, counted, size, tenths } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { plain } from "../../core/plain.js";
import { go, place, to } from "../../core/route.js";
import { derived, ended, signal, untracked } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { copyable } from "../../ui/dialog.js";
import { fail } from "../../ui/toast.js";
import { drain, mayAct, remove, undrain } from "../ring/act.js";
import { isDown, standingOf, usedPart } from "../health/judged.js";
import { addButton, dev } from "../lab/lab.js";
import { disksOf, grouped, whole } from "./machines.js";
import { onePeer } from "./peer.js";
import { ADD_DISK, replaceButton } from "./replace.js";
import { badgeOf } from "../ring/ring.js";
import { advice, everybody, heardOf, stateWord, usedBar, usedSize, withCommands } from "../health/standing.js";

/** @typedef {Record<string, any>} Peer */
/** @typedef {{value: Peer}} Live */
/** `by`: the value to sort by. Columns with the look `wide` are left out where there is no room.
 * @typedef {{name: string, look?: string, by: (peer: Peer) => number | string, cell: (peer: Live) => import("../../core/dom.js").Child}} Column */

const SHORT_MOST = 12;
/** With more rows, the first page shows a machine that is well in one. */
const GROUPED_MOST = 8;

/** The machines; none if the cluster is not judged by machine.
 * @returns {Peer[]} */
const machines = () => states.value.cluster?.machines?.each ?? [];
const roundTrips = () => states.value.cluster?.round_trips?.message ?? "";
/** The machines that can be drained or removed as a whole. */
function wholes() {
  const all = everybody();
  return machines().map((one) => whole(one, all)).filter((one) => one.peers.length > 1);
}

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
  return showFor(h("span", {}), state, () => stateWord(peer.value));
}

/** @type {Column[]} */
const SHORT = [
  { name: "State", by: worry, cell: stateCell },
  { name: "Zone", look: "wide", by: (peer) => peer.zone, cell: live((peer) => peer.zone) },
  {
    name: "Used",
    look: "fill",
    by: (peer) => -usedPart(peer),
    cell: (peer) => usedBar(() => peer.value),
  },
  { name: "Requests", look: "number", by: (peer) => -(peer.all ?? -1), cell: live(requests) },
];
/** @type {Column} */
const HEARD = { name: "Last seen", look: "number", by: (peer) => -(peer.last_heard_s ?? 1e9), cell: live(heardOf) };
/** @type {Column[]} */
const FULL = [
  ...SHORT.slice(0, 3),
  {
    name: "Share",
    look: "number wide",
    by: (peer) => -peer.share,
    cell: live((peer) => `${tenths(100 * peer.share)} %`),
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

/** A peer's number on its colour, as on the ring. @param {string} id */
function numbered(id) {
  const style = () => ({ "--peer": badgeOf(id)?.colour });
  return h("span", { class: "owner", "aria-hidden": "true", "data-label": () => badgeOf(id)?.label, style });
}

/** The first cell of a row. In a table by machine it names the machine or the disk. @param {Peer} peer @param {boolean} by_machine */
function named({ name, zone, disk, peers, bare, inside }, by_machine) {
  if (peers) return [h("a", { href: to("~control", "peers", "machine", name) }, name)];
  if (bare) return [h("span", {}, disk.path)];
  const link = (/** @type {string} */ words) => h("a", { href: to("~control", "peers", name) }, words);
  if (!by_machine) return [link(name), disk ? h("small", {}, disk.path) : ""];
  if (inside) return disk ? [link(disk.path), h("small", {}, name)] : [link(name)];
  return [link(zone), h("small", {}, disk?.path ?? (name === zone ? "" : name))];
}

/** @param {Column[]} all_columns @param {() => Peer[]} peers @param {{value: string}} lit @param {(column: Column) => import("../../core/dom.js").Child} head @param {boolean} by_machine */
function table(all_columns, peers, lit, head, by_machine) {
  const columns = all_columns.filter((column) => !by_machine || column.name !== "Zone");
  const row = (/** @type {Live} */ peer) => {
    const { id, peers, inside, bare } = peer.value;
    const point_at = () => {
      lit.value = id;
    };
    const kind = inside ? "inside" : peers ? "machine" : "";
    return h(
      "tr",
      {
        class: () => `${kind} ${isDown(peer.value) ? "down" : ""} ${lit.value === id ? "lit" : ""}`,
        onpointerenter: point_at,
        onfocusin: point_at,
      },
      h(
        "th",
        { scope: "row" },
        h("div", { class: "named" }, by_machine ? "" : numbered(id), ...named(peer.value, by_machine)),
      ),
      ...columns.map((column) =>
        h(
          "td",
          { class: column.look ?? "", "data-name": column.name },
          bare && column.name !== "State" ? "" : column.cell(peer),
        )
      ),
    );
  };
  const first = { name: by_machine ? "Machine, disk" : "Peer", by: () => 0, cell: () => "" };
  // What a row shows in its first cell is made once.
  const key = (/** @type {Peer} */ one) => [one.id, one.zone, one.disk?.path, one.inside].join(" ");
  return h(
    "table",
    { class: "peer-table" },
    h("thead", {}, h("tr", {}, ...[first, ...columns].map(head))),
    each(h("tbody", {}), peers, key, row),
  );
}

/** @param {Column} column */
const plainHead = (column) => h("th", { scope: "col", class: column.look ?? "" }, column.name);

/** A short table of the peers for the first page. If there are many, those with a problem come first.
 * @param {{value: string}} lit The id of the peer or machine that is pointed at. */
export function peerTable(lit) {
  const by_machine = derived(() => machines().length > 0);
  const rows = derived(() => {
    const all = everybody();
    if (!by_machine.value) return all.length <= SHORT_MOST ? all : all.sort((a, b) => worry(a) - worry(b));
    const found = grouped(machines(), all);
    return found.length <= GROUPED_MOST ? found : grouped(machines(), all, true);
  });
  const rest = () => rows.value.length - SHORT_MOST;
  const build = (/** @type {boolean} */ by) =>
    table([...SHORT, HEARD], () => rows.value.slice(0, SHORT_MOST), lit, plainHead, by);
  return h(
    "div",
    {},
    showFor(h("div", {}), by_machine, build),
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
    ? [...wholes(), ...everybody()].flatMap((peer) => [
      {
        name: peer.name,
        group: "Go to",
        icon: "peers",
        told: peer.peers ? "Machine" : "Peer",
        run: () => go("~control", "peers", ...(peer.peers ? ["machine"] : []), peer.name),
      },
      peer.ring === "active"
        ? { name: `Drain ${peer.name}…`, group: "Do", danger: true, run: () => void drain(peer).catch(fail) }
        : { name: `Take ${peer.name} back…`, group: "Do", danger: true, run: () => void undrain(peer).catch(fail) },
      { name: `Remove ${peer.name}…`, group: "Do", danger: true, run: () => void remove(peer).catch(fail) },
    ])
    : []
);

/** All peers in a sentence. */
function summed() {
  const all = everybody();
  if (!all.length) return "Asking the peers…";
  const used = all.reduce((sum, peer) => sum + (peer.used_bytes ?? 0), 0);
  const zones = new Set(all.map((peer) => peer.zone)).size;
  /** @type {Map<string, number>} */
  const ill = new Map();
  for (const { word, look } of all.map(standingOf)) if (look !== "fine") ill.set(word, (ill.get(word) ?? 0) + 1);
  const versions = new Set(all.map((peer) => peer.version).filter(Boolean));
  const parts = [
    `${counted(all.length, "peer")} ${
      machines().length ? `on ${counted(zones, "machine")}` : `in ${counted(zones, "zone")}`
    }`,
    ill.size ? [...ill].map(([word, many]) => `${count(many)} ${word}`).join(", ") : "all alive",
    `${usedSize(used)} used, copies ${states.value.cluster?.coding ? "and parity " : ""}included`,
    states.value.cluster?.room?.message,
    versions.size > 1 ? `versions ${[...versions].sort().join(", ")}` : "",
  ];
  return `${parts.filter(Boolean).join("; ")}.`;
}

function allPeers() {
  const [lit, words, sorted] = [signal(""), signal(""), signal("")];
  const by_machine = derived(() => machines().length > 0 && !words.value.trim() && !sorted.value);
  const shown = () => {
    if (by_machine.value) return grouped(machines(), everybody());
    const wanted = plain(words.value).split(/\s+/).filter(Boolean);
    const found = everybody().filter((peer) => {
      const { word, look } = standingOf(peer);
      const text = plain([peer.name, peer.zone, peer.disk?.path, peer.version, peer.api_url, word, look].join(" "));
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
    const key = FULL.includes(column) ? column.name : "";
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
    placeholder: "Name, zone, disk, state",
    oninput: () => {
      words.value = find.value;
    },
  }));
  const pointed = (/** @type {(peer: Peer) => Promise<unknown>} */ run) => () => {
    const peer = [...everybody(), ...wholes()].find((one) => one.id === lit.value);
    if (peer && mayAct()) run(peer).catch(fail);
  };
  keys(pointed);
  ended(shortcut("/", "Find peers", () => find.focus()));
  return [
    h("header", { class: "heading" }, h("div", {}, h("h1", {}, "Peers"), h("p", { class: "soft" }, summed)), find),
    showFor(h("div", {}), by_machine, (by) => table(FULL, shown, lit, head, by)),
    h("p", { class: "soft", hidden: () => !words.value || shown().length > 0 }, "No peer matches."),
    h("p", { class: "soft", hidden: () => !roundTrips() }, roundTrips),
    more(),
  ];
}

/** Keys that change a peer, until the page closes. `on` chooses the peer.
 * @param {(run: (peer: Peer) => Promise<unknown>) => () => void} on */
function keys(on) {
  ended(shortcut("x", "Remove what is pointed at", on(remove)));
  ended(shortcut("u", "Take back what is pointed at", on(undrain)));
  ended(shortcut("d", "Drain the peer or machine that is pointed at", on(drain)));
}

/** How to add a peer. In a cluster of `atoll dev` a button does it. */
function more() {
  const remedy = derived(() => states.value.cluster?.add_machine ?? "");
  const way = () => {
    if (dev.value) return [h("p", {}, "It is started on this machine, and stopped with the others."), addButton()];
    const [before, command, after = ""] = remedy.value.split("`");
    const remarks = after.replace(/[()]/g, "").replace(/^[. ]+/, "");
    return [
      h("h2", {}, "A disk"),
      h("p", {}, withCommands(() => ADD_DISK)),
      h("h2", {}, "A machine"),
      h("p", {}, before),
      command ? copyable("", command) : "",
      remarks ? h("p", {}, h("strong", {}, remarks[0].toUpperCase() + remarks.slice(1))) : "",
    ];
  };
  return h(
    "details",
    { class: "card" },
    h("summary", {}, icon("plus"), () => (dev.value ? "Add a peer" : "Add a disk or a machine")),
    show(h("div", { class: "more-peers" }), way),
    h("p", { class: "soft" }, "It shows up here within seconds, and takes its share of the data."),
  );
}

/** The page of one machine: its disks, and what can be done to all of them at once. @param {string} name */
function oneMachine(name) {
  const machine = () => machines().find((one) => one.name === name);
  const row = derived(() => whole(machine() ?? { name, word: "not in the ring", look: "rest" }, everybody()));
  const offered = derived(() => (mayAct() && machine() ? row.value.ring : ""));
  const on = (/** @type {(peer: Peer) => Promise<unknown>} */ run) => () => offered.value && run(row.value).catch(fail);
  keys(on);
  const actions = () =>
    !offered.value ? "" : [
      offered.value === "active"
        ? h("button", { onclick: on(drain) }, "Drain…")
        : h("button", { onclick: on(undrain) }, "Take back…"),
      offered.value === "leaving" ? "" : h("button", { class: "danger", onclick: on(remove) }, "Remove…"),
    ];
  const stopping = () => {
    if (!machine() || isDown(row.value)) return "";
    return row.value.may_fail
      ? ", and may be stopped"
      : ", and must not be stopped now: some data would be unavailable";
  };
  const disks = () => {
    const found = machine();
    return found ? disksOf(found, everybody()) : [];
  };
  const remedies = () =>
    (states.value.cluster?.summary?.remedies ?? []).filter((/** @type {Peer} */ one) =>
      one.machine === name || everybody().some((peer) => peer.zone === name && one.nodes.includes(peer.name))
    );
  return [
    h("p", { class: "back" }, h("a", { href: to("~control", "peers") }, "← All peers")),
    h(
      "div",
      { class: "one-peer" },
      h(
        "header",
        { class: "heading" },
        h("div", {}, h("h1", {}, name), h("p", { class: "soft" }, stateCell(row), stopping)),
        show(h("div", { class: "acts" }), actions),
      ),
      each(
        h("div", { class: "next" }),
        remedies,
        (one) => one.remedy,
        (one) => h("div", { class: "todo" }, advice(() => one.value), replaceButton(one.value)),
      ),
      table(
        FULL,
        disks,
        signal(""),
        (column) => plainHead(FULL.includes(column) ? column : { ...column, name: "Disk" }),
        true,
      ),
    ),
  ];
}

/** The page: all peers, or the peer or machine that the address names. */
export function peers() {
  const name = derived(() => place.value[2] ?? "");
  const machine = derived(() => place.value[3] ?? "");
  return show(h("section", { class: "page-part" }), () => {
    const [wanted, zone] = [name.value, machine.value];
    return untracked(() => {
      if (zone) return oneMachine(zone);
      if (!wanted) return allPeers();
      keys((run) => () => {
        const peer = everybody().find((one) => one.name === wanted);
        if (peer && mayAct()) run(peer).catch(fail);
      });
      return onePeer(wanted);
    });
  });
}
