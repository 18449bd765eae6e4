/** Draws who owns what: the partitions around a circle, the peers' shares, and a close-up with every copy. */

import { h, s, show } from "../../core/dom.js";
import { count, counted, tenths } from "../../core/format.js";
import { derived, signal } from "../../core/signal.js";
import { fragmentsOf, standingOf } from "../health/judged.js";
import { asReceived, badgesOf, movesOf, NOBODY, runsOf, shownOwners, sliced, tally } from "./owners.js";
import { CLASSES, DEGRADED, FULL, ranked } from "./partitions.js";
import { point } from "./ring.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {ReturnType<typeof membersOf>[number]} Member */
/** @typedef {ReturnType<typeof viewOf>} View */
/** The partition under the cursor, and the id of the selected peer or "".
 * @typedef {{at: {value: number}, selected: {value: string}}} Choice */

const [BAND, HEALTH, PINS] = [122, 152, 91];
const CLOSE_UP = 8;
const NAMED_MOST = 4;

// These styles are not in page.css, so that the first view of a drive stays small.
document.head.append(h("link", { rel: "stylesheet", href: new URL("../../style/wheel.css", import.meta.url) }));

/** A member that is being removed is no node any more, and has no number.
 * @param {Told} ring @param {Told[]} nodes @param {Told[]} machines */
function membersOf(ring, nodes, machines) {
  const members = /** @type {{id: string, name: string}[]} */ (ring.members);
  const badges = badgesOf(nodes, machines);
  return members.map(({ id, name }, index) => {
    const { place = -1, label = "–", colour = "gray" } = badges.get(id) ?? {};
    const { word, look } = standingOf(nodes.find((node) => node.id === id) ?? { state: "unknown" });
    return { id, name, index, place, word, look, label, style: { "--peer": colour } };
  });
}

/** @param {Told} ring @param {Told[]} nodes @param {Told[]} machines @param {boolean} damaged */
export function viewOf(ring, nodes, machines, damaged) {
  const moves = movesOf(ring);
  const { kinds } = ranked(ring, damaged ? nodes : asReceived(ring, moves, nodes));
  return { ring, kinds, moves, members: membersOf(ring, nodes, machines) };
}

/** @param {Member | undefined} member */
const badge = (member) =>
  h("span", { class: `owner ${member?.look ?? "act"}`, style: member?.style ?? {} }, member?.label ?? "–");

/** A path along the circle through these runs. Each is drawn in halves, as one arc cannot be a full circle.
 * @param {[number, number][]} runs @param {number} total @param {number} radius */
function arcs(runs, total, radius) {
  const arc = (/** @type {number} */ to) => `A${radius} ${radius} 0 0 1 ${point(to / total, radius)}`;
  return runs.map(([from, to]) => `M${point(from / total, radius)}${arc((from + to) / 2)}${arc(to)}`).join("");
}

/** The band of owners, and around it the partitions that are not well, the worst on top.
 * @param {View} view @param {string} selected */
function bands({ ring, kinds, members, moves }, selected) {
  const shown = shownOwners(ring, moves, members.findIndex(({ id }) => id === selected));
  const owners = [...runsOf(sliced(shown))].filter(([member]) => member !== NOBODY).map(([member, runs]) =>
    s("path", { d: arcs(runs, kinds.length, BAND), class: "band", style: members[member]?.style ?? {} })
  );
  const health = [...runsOf(kinds)].filter(([kind]) => kind !== FULL).sort(([a], [b]) => a - b).map(([kind, runs]) =>
    s("path", { d: arcs(runs, kinds.length, HEALTH), class: `cells ${CLASSES[kind]}` })
  );
  const faded = !selected && kinds.some((kind) => kind >= DEGRADED);
  return [s("circle", { r: BAND, class: "band" }), s("g", { opacity: faded ? 0.4 : 1 }, owners), ...health];
}

/** @param {View} view @param {number} partition */
function about({ ring, members }, partition) {
  const named = (/** @type {number} */ index) => {
    const member = members[index];
    return !member ? "nobody" : member.look === "fine" ? member.name : `${member.name} (${member.word})`;
  };
  const [owners, holders] = [ring.owners, ring.holders].map((rows) => rows?.[partition].map(named).join(", "));
  return `Partition ${count(partition)}: ${owners}${holders ? `; fragments on ${holders}` : ""}`;
}

/** @param {() => View} view @param {Choice} choice @param {() => Told[]} pins */
function circle(view, { at, selected }, pins) {
  const total = () => view().kinds.length;
  const turned = (/** @type {number} */ partition) => `rotate(${(360 * (partition + 0.5)) / total()})`;
  const aim = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const angle = Math.atan2(event.clientX - box.x - box.width / 2, box.y + box.height / 2 - event.clientY);
    at.value = Math.floor((angle / (2 * Math.PI) + 1) * total()) % total();
  };
  const step = (/** @type {KeyboardEvent} */ event) => {
    const far = total() / 64;
    const steps = { ArrowRight: 1, ArrowLeft: -1, ArrowUp: far, ArrowDown: -far, Home: -at.value, End: -at.value - 1 };
    const by = steps[/** @type {keyof steps} */ (event.key)];
    if (by === undefined) return;
    event.preventDefault();
    at.value = (at.value + by + total()) % total();
  };
  const pin = (/** @type {number} */ partition, /** @type {number} */ index) =>
    s("circle", { class: index ? "pin" : "pin of-name", cy: -PINS, r: index ? 3 : 5, transform: turned(partition) });
  const owners = () => view().ring.owners[at.value].map((/** @type {number} */ index) => badge(view().members[index]));
  return h(
    "div",
    {
      class: "partition-map",
      role: "slider",
      tabindex: 0,
      "aria-label": "Partitions, clockwise by hash",
      "aria-valuemin": 0,
      "aria-valuemax": () => total() - 1,
      "aria-valuenow": () => at.value,
      "aria-valuetext": () => about(view(), at.value),
      onpointermove: aim,
      onpointerdown: aim,
      onkeydown: step,
    },
    s(
      "svg",
      { viewBox: "-160 -160 320 320", "aria-hidden": "true" },
      show(s("g"), () => bands(view(), selected.value)),
      show(s("g"), () => pins().map(({ partition }, index) => pin(partition, index))),
      s("path", { class: "cursor", d: "M0 -97V-147", transform: () => turned(at.value) }),
    ),
    h("div", { class: "hub" }, "Partition", h("b", {}, () => count(at.value)), "belongs to", show(h("div"), owners)),
  );
}

/** Such as "takes 30: 20 from a, 10 from b".
 * @param {string} verb @param {string} direction @param {string[]} others A name for each copy. */
function transfer(verb, direction, others) {
  if (!others.length) return "";
  const counts = [...tally(others)];
  if (counts.length === 1) return `${verb} ${count(others.length)} ${direction} ${others[0]}`;
  const parts = counts.slice(0, NAMED_MOST).map(([name, copies]) => `${count(copies)} ${direction} ${name}`);
  if (counts.length > NAMED_MOST) parts.push(`the rest ${direction} ${counts.length - NAMED_MOST} more`);
  return `${verb} ${count(others.length)}: ${parts.join(", ")}`;
}

/** What the legend says of each member. Those in trouble or in transition come first. @param {View} view */
function sharesOf({ ring, members, moves }) {
  const [copies, fragments, all] = [tally(ring.owners.flat()), tally(ring.holders?.flat() ?? []), moves.flat()];
  const total = ring.owners.length * ring.owners[0].length;
  const order = (/** @type {Member} */ { look, place }) => (look === "fine" ? place : -1);
  return [...members].sort((a, b) => order(a) - order(b)).map((member) => {
    const held = copies.get(member.index) ?? 0;
    const [taken, given] = [
      all.filter((move) => move.taker === member.index),
      all.filter((move) => move.giver === member.index),
    ];
    const change = [
      transfer("takes", "from", taken.map(({ giver }) => members[giver]?.name ?? "the other copies")),
      transfer("gives", "to", given.map(({ taker }) => members[taker]?.name ?? "nobody")),
    ].filter(Boolean).join("; ");
    const coded = ring.holders ? `, fragments of ${count(fragments.get(member.index) ?? 0)}` : "";
    const words = change || counted(held, "partition") + coded;
    return { member, words, share: held / total, bar: held / Math.max(...copies.values()) };
  });
}

/** @param {ReturnType<typeof sharesOf>[number]} entry @param {Choice["selected"]} selected */
function shareButton({ member, words, share, bar }, selected) {
  const state = member.look !== "fine" && h("div", { class: `state ${member.look}` }, member.word);
  return h(
    "button",
    {
      class: "bare",
      style: { ...member.style, "--bar": `${100 * bar}%` },
      "aria-pressed": () => String(selected.value === member.id),
      onclick: () => (selected.value = selected.value === member.id ? "" : member.id),
    },
    badge(member),
    h("b", {}, member.name, state),
    h("span", {}, `${tenths(100 * share)} %`),
    h("small", { class: "soft" }, words),
  );
}

/** A card with the peers of one partition: for an object's name or chunk, those of the forms in which it is stored.
 * @param {View} view @param {Told} part @param {string} title */
function card({ ring, kinds, members, moves }, part, title) {
  const { partition, copies } = part;
  const isCoded = ring.holders && (copies ? fragmentsOf(part).length : !title);
  const badges = (/** @type {number[]} */ row) => h("div", {}, row.map((index) => badge(members[index])));
  const kind = CLASSES[Number(kinds[partition])];
  return h(
    "li",
    { class: kind },
    title && h("b", {}, title),
    h("small", {}, `Partition ${count(partition)}`),
    isCoded && copies?.length === 0 ? [] : badges(ring.owners[partition]),
    isCoded ? [h("small", {}, "fragments"), badges(ring.holders[partition])] : [],
    (moves[partition] ?? []).map(({ giver, taker }) => h("div", {}, badge(members[giver]), "→", badge(members[taker]))),
    kinds[partition] === FULL ? "" : h("b", {}, kind),
  );
}

/** @param {View} view @param {string} selected */
function caption({ ring, members, moves }, selected) {
  const name = members.find(({ id }) => id === selected)?.name;
  if (name) return `The ring shows every partition with a copy ${ring.holders ? "or a fragment " : ""}on ${name}.`;
  return moves.length
    ? "Only coloured partitions move. Each slice has its old owner's colour, and a thin rim, until the new owner has it."
    : "Each slice has the colour of its first partition's first owner. Select a peer to see all its copies.";
}

/** @param {() => View} view
 * @param {Choice["at"]} at
 * @param {() => Told[]} pins An object's name and its chunks, from a lookup; the close-up then shows these. */
export function wheel(view, at, pins) {
  const selected = signal("");
  // The buttons keep the focus while a move makes progress.
  const shares = derived(() => JSON.stringify(sharesOf(view())));
  const buttons = () => JSON.parse(shares.value).map((/** @type {any} */ entry) => shareButton(entry, selected));
  const cards = () =>
    pins().length
      ? pins().slice(0, CLOSE_UP).map((part, index) => card(view(), part, index ? `Chunk ${index}` : "Name"))
      : Array.from(
        { length: CLOSE_UP },
        (_, index) => card(view(), { partition: (at.value + index) % view().kinds.length }, ""),
      );
  return [
    circle(view, { at, selected }, pins),
    h(
      "div",
      {},
      h("h2", {}, "Who owns what"),
      h("p", { class: "soft" }, () => caption(view(), selected.value)),
      show(h("div", { class: "owner-shares" }), buttons),
    ),
    show(h("ul", { class: "close-up" }), cards),
  ];
}
