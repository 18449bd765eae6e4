/** Which peer owns what, and which copies a ring change moves, as in `tui/partitions/owners.py`. Pure.
 *
 * A member is an index into the ring's `members`, or NOBODY. */

import { isDown } from "../health/judged.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {{giver: number, taker: number}} Move */

export const NOBODY = -1;
const COLOURS = "#4e9fe5 #c77dff #2ec4b6 #f28ab2 #a3b18a #f4a259 #8d99ae #b08968 #3fb0d9 #d957b5 #b8a25e #7f7bf0".split(
  " ",
);
const LABELS = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const DAMAGE = ["chunks_damaged", "rows_damaged", "chunks_missing", "objects_damaged", "recovering"];
const MOVE = new Set([
  "ring_changing",
  "chunks_moving",
  "fragments_moving",
  "catching_up",
  "changes_missed",
  "hints_dropped",
  "leaving",
  "peer_down",
]);
const UNWRITABLE = ["full", "read-only", "slow"]; // a hanging disk has only the flag "slow"

/** By id, each peer's position, label and colour: those of `atoll top` (`tui/model.py`).
 * @param {Told[]} nodes @param {Told[]} machines Empty unless the cluster is shown by machine. */
export function badgesOf(nodes, machines) {
  const machine = (/** @type {Told} */ { zone }) => machines.findIndex(({ name }) => name === zone);
  const key = (/** @type {Told} */ { name }) => String(name).replace(/\d+/g, (run) => `\0${run.padStart(20, "0")}`);
  const sorted = nodes.toSorted((a, b) =>
    machine(a) - machine(b) || (`${key(a)}\0\0${a.id}` < `${key(b)}\0\0${b.id}` ? -1 : 1)
  );
  const own = sorted.map(({ name }) => LABELS[Number(/\d{1,9}$/.exec(name)?.[0])]);
  if (own.some((label, place) => label && own.indexOf(label) < place)) own.fill(undefined);
  const free = [...LABELS.slice(1)].filter((label) => !own.includes(label));
  const labels = own.map((label) => label ?? free.shift());
  const colours = sorted.map((_, place) => COLOURS.at((LABELS.indexOf(labels[place] ?? "") - 1) % COLOURS.length));
  return new Map(sorted.map(({ id }, place) => {
    const colour = new Set(colours).size === sorted.length ? colours[place] : COLOURS[place % COLOURS.length];
    return [id, { place, label: labels[place] ?? "+", colour }];
  }));
}

/** For each partition, the copies that change their owner. Empty without a change.
 * @param {Told} ring @returns {Move[][]} */
export function movesOf(ring) {
  return (ring.before ?? ring.former ?? []).map((/** @type {number[]} */ old, /** @type {number} */ partition) => {
    const now = /** @type {number[]} */ (ring.owners[partition]);
    const givers = old.filter((member) => !now.includes(member));
    const takers = now.filter((member) => !old.includes(member));
    const length = Math.max(givers.length, takers.length);
    return Array.from({ length }, (_, at) => ({ giver: givers[at] ?? NOBODY, taker: takers[at] ?? NOBODY }));
  });
}

/** @param {Told[]} reasons Those of the cluster's verdict. */
export const hasDamage = (reasons) => reasons.some(({ code }) => DAMAGE.includes(code));

/** As `is_only_moving` in `peer/base/reports/cluster_status.py`. @param {Told} cluster */
export const isOnlyMoving = ({ redundancy, losses, reasons, nodes }) =>
  Boolean(redundancy?.moving) && !losses?.checking && reasons.every((/** @type {Told} */ { code }) => MOVE.has(code)) &&
  nodes.filter(isDown).every((/** @type {Told} */ { state }) => state === "unknown");

/** The nodes, with those counted as complete that merely catch up during a move, and replace no failed peer. Their
 * partitions count as degraded, but are drawn as a move: otherwise every join would look like a failure.
 * @param {Told} ring @param {Move[][]} moves @param {Told[]} nodes */
export function asReceived(ring, moves, nodes) {
  const works = (/** @type {Told} */ { state, flags }) =>
    state === "alive" && !UNWRITABLE.some((flag) => flags?.includes(flag));
  const intact = new Set(nodes.filter((node) => !isDown(node) && (node.whole || works(node))).map((node) => node.id));
  const [all, id] = [moves.flat(), (/** @type {number} */ member) => ring.members[member]?.id];
  const restoring = new Set(all.filter(({ giver }) => !intact.has(id(giver))).map(({ taker }) => id(taker)));
  return nodes.map((
    one,
  ) => (all.length && intact.has(one.id) && !restoring.has(one.id) ? { ...one, whole: true } : one));
}

/** How often each value occurs, the most frequent first. @template T @param {T[]} values @returns {Map<T, number>} */
export function tally(values) {
  const counts = new Map();
  for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1);
  return new Map([...counts].sort((a, b) => b[1] - a[1]));
}

/** The runs of equal values, as [first, behind the last]. @param {unknown[]} values */
export function runsOf(values) {
  /** @type {[number, number][]} */
  const runs = [];
  for (let from = 0, to = 1; to <= values.length; to += 1) {
    if (values[to] === values[from]) continue;
    runs.push([from, to]);
    from = to;
  }
  return runs;
}
