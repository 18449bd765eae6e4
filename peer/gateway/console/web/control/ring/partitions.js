/** Ranks the partitions of the ring by the state of their copies, as `tui/partitions/ranks.py` does. Pure.
 *
 * A partition is never shown better than it is: during a change of the ring the worse of its two sets of owners
 * counts, and a copy counts only if its peer is not down, and is not reported to lack anything. */

import { isDown } from "../health/judged.js";

/** @typedef {Record<string, any>} Told */
/** Classes of partitions, the worst last. In MOVED and MOVING no copy is missing. A new owner must still fetch a MOVING
 * partition. A MOVED one waits for the end of the change. */
export const CLASSES = ["full", "moved", "moving", "degraded", "unavailable", "unknown"];
export const [FULL, MOVED, MOVING, DEGRADED, UNAVAILABLE, UNKNOWN] = /** @type {const} */ ([0, 1, 2, 3, 4, 5]);
const LIVE_MOST = 31;
const OF_SEATS = 1 << 10;
const RANKS = CLASSES.length << 11;

/** Partitions with the same state. `seats`: `live` counts fragments, not copies.
 * @typedef {{kind: number, seats: boolean, live: number, up: number, count: number}} Run */
/** `kinds`: the class of each partition. `runs`: the worst first. @typedef {{kinds: Uint8Array, runs: Run[]}} Ranked */

/** The rank of a partition; the greater, the worse. It consists of the class, and of how few copies live.
 * @param {number} kind @param {number} live @param {number} up Also counts unconfirmed copies. */
const rank = (kind, live, up = live) =>
  (kind << 11) | ((LIVE_MOST - Math.min(up, LIVE_MOST)) << 5) | (LIVE_MOST - Math.min(live, LIVE_MOST));

/** The rank of a partition by one set of owners. Without a majority of living owners it is UNAVAILABLE.
 * @param {number[]} owners @param {boolean[]} whole @param {boolean[]} votes */
function rankOf(owners, whole, votes) {
  let [live, voting] = [0, 0];
  for (const owner of owners) {
    if (whole[owner]) live += 1;
    if (votes[owner]) voting += 1;
  }
  if (!owners.length) return rank(UNKNOWN, 0);
  if (2 * voting <= owners.length) return rank(UNAVAILABLE, live, voting);
  return rank(live === owners.length ? FULL : DEGRADED, live, voting);
}

/** The rank of a partition by its holders, of which `k` restore a chunk; 0 if all are whole.
 * @param {(number | null)[]} holders @param {number} k @param {boolean[]} whole @param {boolean[]} votes */
function rankOfSeats(holders, k, whole, votes) {
  const among = (/** @type {boolean[]} */ marks) => holders.filter((one) => one !== null && marks[one]).length;
  const [live, up] = [among(whole), among(votes)];
  return live === holders.length ? 0 : rank(up < k ? UNAVAILABLE : DEGRADED, live, up) | OF_SEATS;
}

/** Whether a change of the ring gives a partition other owners, or more.
 * @param {number[] | undefined} before @param {number[]} owners */
const differ = (before, owners) =>
  before !== undefined && (before.length !== owners.length || before.some((owner) => !owners.includes(owner)));

/** Returns a function that tells whether a bitmap contains a partition.
 * @param {string | undefined} bitmap In base64; partition p is bit p & 7 of byte p >> 3. */
export function pendingIn(bitmap) {
  const bytes = atob(bitmap ?? "");
  return (/** @type {number} */ partition) => ((bytes.charCodeAt(partition >> 3) >> (partition & 7)) & 1) === 1;
}

/** Ranks all partitions. During a `planned` change, whatever a partition lacks is on its way.
 * @param {Told} ring The answer of GET /v1/cluster/ring. @param {Told[]} nodes @returns {Ranked} */
export function ranked(ring, nodes, planned = false) {
  const known = new Map(nodes.map((node) => [node.id, node]));
  const states = ring.members.map((/** @type {Told} */ one) => known.get(one.id));
  const votes = states.map((/** @type {Told | undefined} */ one) => Boolean(one && !isDown(one)));
  const whole = states.map((/** @type {Told | undefined} */ one, /** @type {number} */ at) =>
    votes[at] && one?.whole !== false
  );
  const is_pending = pendingIn(ring.pending);
  const total = ring.owners.length;
  const k = parseInt(ring.code ?? "0");
  const kinds = new Uint8Array(total);
  const counts = new Uint32Array(RANKS);
  for (let at = 0; at < total; at += 1) {
    const owners = /** @type {number[]} */ (ring.owners[at]);
    let found = rankOf(owners, whole, votes);
    const before = ring.before?.[at];
    if (differ(before, owners)) {
      found = Math.max(found, rankOf(before, whole, votes), rank(MOVED, owners.length));
    }
    if (is_pending(at)) found = Math.max(found, rank(MOVING, owners.length));
    if (ring.holders) found = Math.max(found, rankOfSeats(ring.holders[at], k, whole, votes));
    if (planned && found >> 11 > MOVING) found = rank(MOVING, owners.length);
    kinds[at] = found >> 11;
    counts[found] = (counts[found] ?? 0) + 1;
  }
  /** @type {Run[]} */
  const runs = [];
  for (let found = RANKS - 1; found >= 0; found -= 1) {
    const count = counts[found] ?? 0;
    const [live, up] = [LIVE_MOST - (found & 31), LIVE_MOST - ((found >> 5) & 31)];
    if (count) runs.push({ kind: found >> 11, seats: Boolean(found & OF_SEATS), live, up, count });
  }
  return { kinds, runs };
}

/** How far a change is: how many partitions have moved, and how many have to; null if there is no change.
 * @param {Told} ring */
export function moved(ring) {
  if (!ring.before && !ring.pending) return null;
  const is_pending = pendingIn(ring.pending);
  let [all, left] = [0, 0];
  ring.owners.forEach((/** @type {number[]} */ owners, /** @type {number} */ at) => {
    const waits = is_pending(at);
    if (waits) left += 1;
    if (waits || differ((ring.before ?? ring.former)?.[at], owners)) all += 1;
  });
  return { all, done: all - left };
}

/** The members whose copies do not count, each with the number of partitions that it owns or has a seat in,
 * those that are down first, then the highest.
 * @param {Told} ring @param {Told[]} nodes */
export function missing(ring, nodes) {
  const known = new Map(nodes.map((node) => [node.id, node]));
  const counts = new Uint32Array(ring.members.length);
  ring.owners.forEach((/** @type {number[]} */ owners, /** @type {number} */ at) => {
    const all = ring.holders ? new Set([...owners, ...ring.holders[at]]) : owners;
    for (const one of all) if (one !== null) counts[one] = (counts[one] ?? 0) + 1;
  });
  return ring.members
    .map((/** @type {Told} */ one, /** @type {number} */ at) => ({
      peer: known.get(one.id) ?? { ...one, state: "unknown" },
      count: counts[at] ?? 0,
    }))
    .filter((/** @type {{peer: Told, count: number}} */ one) =>
      one.count && (isDown(one.peer) || one.peer.whole === false)
    )
    .sort((/** @type {Told} */ a, /** @type {Told} */ b) =>
      Number(isDown(b.peer)) - Number(isDown(a.peer)) || b.count - a.count
    );
}
