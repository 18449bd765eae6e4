/** Draws who owns what: every copy around a circle, the peers' shares, and a close-up of some partitions. */

import { h, s, show } from "../../core/dom.js";
import { count, counted, tenths } from "../../core/format.js";
import { derived, signal } from "../../core/signal.js";
import { fragmentsOf, standingOf } from "../health/judged.js";
import { columnsOf } from "./bands.js";
import { asReceived, badgesOf, movesOf, runsOf, tally } from "./owners.js";
import { CLASSES, FULL, ranked } from "./partitions.js";
import { point } from "./ring.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {ReturnType<typeof membersOf>[number]} Member */
/** @typedef {ReturnType<typeof viewOf>} View */
/** The partition under the cursor, and the id of the selected peer or "".
 * @typedef {{at: {value: number}, selected: {value: string}}} Choice */

const [PINS, INNER, OUTER, HEALTH] = [66, 74, 148, 154];
const LETTER_WIDTH = 6;
const CLOSE_UP = 8;
const NAMED_MOST = 4;

// These styles are not in page.css, so that the first view of a drive stays small.
document.head.append(h("link", { rel: "stylesheet", href: new URL("../../style/wheel.css", import.meta.url) }));

/** The ring's members, then the peers that own nothing. A removed member is no node any more, and has no number.
 * @param {Told} ring @param {Told[]} nodes @param {Told[]} machines */
function membersOf(ring, nodes, machines) {
  const members = /** @type {{id: string, name: string}[]} */ (ring.members);
  const badges = badgesOf(nodes, machines);
  const idle = nodes.filter((node) => !members.some(({ id }) => id === node.id));
  return [...members, ...idle].map(({ id, name }, index) => {
    const { place = members.length, label = "–", colour = "gray" } = badges.get(id) ?? {};
    const { word, look, down } = standingOf(nodes.find((node) => node.id === id) ?? { state: "unknown" });
    return { id, name, index, place, word, look, down, label, style: { "--peer": colour } };
  });
}

/** @param {Told} ring @param {Told[]} nodes @param {Told[]} machines @param {boolean} damaged
 * @param {boolean} planned */
export function viewOf(ring, nodes, machines, damaged, planned) {
  const moves = movesOf(ring);
  const { kinds } = ranked(ring, damaged ? nodes : asReceived(ring, moves, nodes), planned);
  const members = membersOf(ring, nodes, machines).map((member) => (planned ? { ...member, down: false } : member));
  return { ring, kinds, moves, members, columns: columnsOf(ring, moves, kinds, members.map(({ place }) => place)) };
}

/** @param {Member | undefined} member */
const badge = (member) =>
  h("span", { class: `owner ${member?.look ?? "act"}`, style: member?.style ?? {} }, member?.label ?? "–");

/** A path between two fractions of a turn. It is drawn in halves, as one arc cannot be a full circle.
 * @param {number} from @param {number} to @param {number} radius */
function arc(from, to, radius) {
  const half = (/** @type {number} */ end) => `A${radius} ${radius} 0 0 ${Number(from < to)} ${point(end, radius)}`;
  return `M${point(from, radius)}${half((from + to) / 2)}${half(to)}`;
}

/** The class of a run of copies, and its labels, the longest first. @param {Member} [giver] @param {Member} [taker] */
function lookOf(giver, taker) {
  if (!taker) return ["down", "no peer"];
  const { name, label, word } = taker;
  if (taker.down) return ["down", `${name} ${word}`, name, label];
  if (giver !== taker) return ["arriving", `${giver?.name ?? ""} → ${name}`, `${giver?.label ?? ""}→${label}`];
  return ["held", ...(taker.look === "fine" ? [] : [`${name} ${word}`]), name, label];
}

/** One band, counted from the outside. @param {View} view @param {number} index @param {string} selected */
function band({ columns, members }, index, selected) {
  const width = (OUTER - INNER) / Number(columns[0]?.copies.length);
  const radius = OUTER - width * (index + 0.5);
  const copies = columns.map(({ copies }) => copies[index]);
  return runsOf(copies.map((copy) => `${copy?.giver} ${copy?.taker}`)).map(([first, end]) => {
    const [giver, taker] = [members[Number(copies[first]?.giver)], members[Number(copies[first]?.taker)]];
    const [look, ...labels] = lookOf(giver, taker);
    const [from, to, id] = [first / columns.length, end / columns.length, `band-${index}-${first}`];
    const label = labels.find(({ length }) => (length + 1) * LETTER_WIDTH < (to - from) * 2 * Math.PI * radius);
    // In the lower half the path runs backwards, so that its label is upright.
    const d = Math.abs(from + to - 1) < 0.5 ? arc(to, from, radius) : arc(from, to, radius);
    return s(
      "g",
      { class: `band ${selected && selected !== taker?.id ? "other" : look}`, style: taker?.style ?? {} },
      s("path", { id, d, "stroke-width": width - 1.5 }),
      s("text", {}, s("textPath", { href: `#${id}`, startOffset: "50%" }, label)),
    );
  });
}

/** Marks the partitions that are not healthy, the worst on top. @param {View} view */
function rim({ columns, kinds }) {
  const shown = columns.map(({ partition }) => kinds[partition]);
  const runs = runsOf(shown);
  return CLASSES.map((name, kind) => {
    const own = runs.filter(([first]) => kind !== FULL && shown[first] === kind);
    const d = own.map(([first, end]) => arc(first / shown.length, end / shown.length, HEALTH)).join("");
    return d && s("path", { d, class: `cells ${name}` });
  });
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
  const total = () => view().columns.length;
  const placesOf = (/** @type {number} */ partition) =>
    [...view().columns.keys()].filter((place) => view().columns[place]?.partition === partition);
  // Where each peer has an arc, a partition has a place for each of its copies.
  const aimed = signal(0);
  const cursor = derived(() =>
    view().columns[aimed.value]?.partition === at.value ? aimed.value : Number(placesOf(at.value)[0])
  );
  const go = (/** @type {number} */ place) => {
    aimed.value = (place + total()) % total();
    at.value = Number(view().columns[aimed.value]?.partition);
  };
  go(0);
  const turned = (/** @type {number} */ place) => `rotate(${(360 * (place + 0.5)) / total()})`;
  const aim = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const angle = Math.atan2(event.clientX - box.x - box.width / 2, box.y + box.height / 2 - event.clientY);
    go(Math.floor(angle / (2 * Math.PI) * total()));
  };
  const step = (/** @type {KeyboardEvent} */ event) => {
    const [far, here] = [Math.ceil(total() / 64), cursor.value];
    const steps = { ArrowRight: 1, ArrowLeft: -1, ArrowUp: far, ArrowDown: -far, Home: -here, End: -here - 1 };
    const by = steps[/** @type {keyof steps} */ (event.key)];
    if (by === undefined) return;
    event.preventDefault();
    go(here + by);
  };
  const pin = (/** @type {number} */ place, /** @type {number} */ index) =>
    s("circle", { class: index ? "pin" : "pin of-name", cy: -PINS, r: index ? 3 : 5, transform: turned(place) });
  const verb = () => (view().ring.holders ? "has metadata on" : "belongs to");
  const owners = () => view().ring.owners[at.value].map((/** @type {number} */ index) => badge(view().members[index]));
  return h(
    "div",
    {
      class: "partition-map",
      role: "slider",
      tabindex: 0,
      "aria-label": "Partitions, grouped by their peers",
      "aria-valuemin": 0,
      "aria-valuemax": () => total() - 1,
      "aria-valuenow": () => cursor.value,
      "aria-valuetext": () => about(view(), at.value),
      onpointermove: aim,
      onpointerdown: aim,
      onkeydown: step,
    },
    s(
      "svg",
      { viewBox: "-160 -160 320 320", "aria-hidden": "true" },
      show(s("g"), () => view().columns[0]?.copies.flatMap((_, index) => band(view(), index, selected.value))),
      show(s("g"), () => rim(view())),
      show(
        s("g"),
        () => pins().flatMap(({ partition }, index) => placesOf(partition).map((place) => pin(place, index))),
      ),
      s("path", { class: "cursor", d: `M0 -${INNER}V-${OUTER}`, transform: () => turned(cursor.value) }),
    ),
    h("div", { class: "hub" }, "Partition", h("b", {}, () => count(at.value)), verb, show(h("div"), owners)),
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
  const drawn = ring.holders ? fragments : copies;
  const total = ring.owners.length * (ring.holders ?? ring.owners)[0].length;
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
    const words = change ? (ring.holders ? "metadata: " : "") + change : counted(held, "partition") + coded;
    const own = drawn.get(member.index) ?? 0;
    return { member, words, share: own / total, bar: own / Math.max(...drawn.values()) };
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
function caption({ ring, members, moves, columns }, selected) {
  const copy = ring.holders ? "fragment" : "copy";
  const name = members.find(({ id }) => id === selected)?.name;
  if (name) return `The ring shows every ${copy} on ${name}.`;
  return [
    columns.length > ring.owners.length
      ? `The ring shows every ${copy}, sorted by peer. A peer's arc is as long as its share.`
      : `Around the ring: all data, grouped by the peers that keep it. Each band is one ${copy} of it.`,
    moves.length ? `A faint ${copy} is on its way to a new peer.` : "",
    members.some(({ down }) => down) ? "Red stripes mark what is on a peer that is down." : "",
  ].join(" ");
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
