/** Arranges every copy of every partition on the map, as `tui/partitions/bands.py` does. Pure.
 *
 * In the order of their hashes, neighbouring partitions have unrelated owners, which looks like noise. So partitions with
 * the same owners are put side by side. Under an erasure code, the fragments take the place of the copies. */

import { NOBODY } from "./owners.js";
import { pendingIn } from "./partitions.js";

/** @typedef {Record<string, any>} Told */
/** A copy that stays, or has arrived, has its member as both giver and taker.
 * @typedef {import("./owners.js").Move} Copy */
/** A place on the circle, with a copy for each band. @typedef {{partition: number, copies: Copy[]}} Column */

const MAX_GROUPS = 24;
const MAX_BANDS = 8;

/** @param {number[]} a @param {number[]} b */
const compare = (a, b) => a.reduce((order, value, index) => order || value - Number(b[index]), 0);

/** The partitions, grouped by the member in each band before and after the move under way.
 * @param {Told} ring @param {Copy[][]} moves @param {(member: number) => number} place */
function groupsOf(ring, moves, place) {
  const old = new Set((ring.before ?? ring.former)?.flat());
  const home = (/** @type {Copy} */ { giver, taker }) => place(giver === NOBODY ? taker : giver);
  /** @type {Map<string, {key: number[], copies: Copy[], partitions: number[]}>} */
  const groups = new Map();
  for (const [partition, members] of /** @type {(number | null)[][]} */ (ring.holders ?? ring.owners).entries()) {
    const all = members.map((member) => member ?? NOBODY).map((taker) => {
      // The former holders are not reported, but all seats of a new member have moved.
      if (ring.holders) return { giver: old.size && !old.has(taker) ? NOBODY : taker, taker };
      return moves[partition]?.find((move) => move.taker === taker) ?? { giver: taker, taker };
    });
    // The first peers keep to a band each, and the others fill the gaps.
    const own = all.map((_, band) => all.find((copy) => home(copy) === band));
    const others = all.filter((copy) => !own.includes(copy)).sort((a, b) => home(a) - home(b));
    const copies = /** @type {Copy[]} */ (own.map((copy) => copy ?? others.shift()));
    const key = [...copies.map(({ giver }) => giver), ...copies.map(({ taker }) => taker)];
    if (!groups.has(key.join())) groups.set(key.join(), { key: key.map(place), copies, partitions: [] });
    groups.get(key.join())?.partitions.push(partition);
  }
  return [...groups.values()].sort((a, b) => compare(a.key, b.key));
}

/** The map, clockwise. If bands would be illegible, it has a single one, in which each peer's copies form an arc.
 * @param {Told} ring @param {Copy[][]} moves @param {Uint8Array} kinds
 * @param {number[]} places Each member's position in the list of peers. @returns {Column[]} */
export function columnsOf(ring, moves, kinds, places) {
  const place = (/** @type {number} */ member) => places[member] ?? places.length;
  const isPending = pendingIn(ring.pending);
  const rest = groupsOf(ring, moves, place);
  const fit = rest.length <= MAX_GROUPS && rest.every(({ copies }) => copies.length <= MAX_BANDS);
  const worse = (/** @type {number} */ a, /** @type {number} */ b) => Number(kinds[a]) - Number(kinds[b]);
  const columns = [];
  for (let group = rest.shift(); group; group = fit ? rest.shift() : rest.pop()) {
    const { key, copies, partitions } = group;
    const arrived = copies.map(({ taker }) => ({ giver: taker, taker }));
    partitions.sort((a, b) => Number(isPending(a)) - Number(isPending(b)) || worse(a, b));
    for (const partition of partitions) columns.push({ partition, copies: isPending(partition) ? copies : arrived });
    // The most similar group comes next, so that runs of one colour continue.
    const distance = (/** @type {number[]} */ other) => other.filter((value, index) => value !== key[index]).length;
    if (fit) rest.sort((a, b) => distance(a.key) - distance(b.key));
  }
  if (fit) return columns;
  const order = (/** @type {Copy} */ { giver, taker }) => [place(taker), giver === taker ? -1 : place(giver)];
  return columns
    .flatMap(({ partition, copies }) => copies.map((copy) => ({ partition, copies: [copy], key: order(copy) })))
    .sort((a, b) => compare(a.key, b.key) || worse(a.partition, b.partition));
}
