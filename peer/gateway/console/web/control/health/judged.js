/** Reads the judgements in the peers' answers. If the page has gone on at a peer of an older version, which sends none, it
 * shows the bare facts and calls nothing fine. The few rules that no answer has are those of `peer/base/reports/node_status.py`. Pure. */

/** @typedef {Record<string, any>} Told */

/** @param {Told} peer @returns {{word: string, look: string, down: boolean, space?: string, clock?: string}} */
export function standingOf(peer) {
  if (peer.standing) return peer.standing;
  const down = !["alive", "suspect"].includes(peer.state);
  return { word: peer.state === "left" ? "stopped" : peer.state, look: down ? "act" : "rest", down };
}

/** @param {Told} peer */
export const isDown = (peer) => standingOf(peer).down;

/** How much more a peer can take. An older one tells only its capacity. @param {Told} peer */
export const freeOf = (peer) => peer.free_bytes ?? Math.max(0, peer.capacity_bytes - (peer.used_bytes ?? 0));

/** The free space in words; "" for a peer that does not answer. @param {Told} peer @param {(bytes: number) => string} size */
export function freeText(peer, size) {
  return isDown(peer) || peer.seen_ms ? "" : `${size(freeOf(peer))} free`;
}

/** How full a peer is, from 0 to 1. @param {Told} peer */
export const usedPart = (peer) => (freeOf(peer) ? (peer.used_bytes ?? 0) / ((peer.used_bytes ?? 0) + freeOf(peer)) : 1);

/** A chunk's fragments, without its empty seats while it is in another form. @param {Told} chunk @returns {Told[]} */
export function fragmentsOf({ copies, fragments = [] }) {
  const there = fragments.filter((/** @type {Told} */ one) => one.node?.holds);
  const moves = there.length && there.every((/** @type {Told} */ one) => one.misplaced);
  return moves || copies.some((/** @type {Told} */ one) => one.holds) ? there : fragments;
}

/** @param {Told} worker @returns {{word: string, look: string}} */
export const workStanding = (worker) => worker.standing ?? { word: worker.state, look: "rest" };

/** One kind of worker over all peers. @param {Told} repair The event. @param {Told[]} ones Its workers of that kind.
 * @returns {{word: string, look: string, queue?: number, part?: number, left_s?: number, held_by?: string}} */
export const kindOf = (repair, ones) =>
  repair.kinds?.find((/** @type {Told} */ kind) => kind.worker === ones[0]?.worker) ??
    { word: [...new Set(ones.map((one) => one.state))].join(", "), look: "rest" };

/** @param {Told} views @returns {{sentences: string[], usual: Record<string, string>}} */
export const opinionOf = (views) =>
  views.opinion ??
    { sentences: ["the peer that answers runs an older version, and does not compare the views"], usual: {} };
