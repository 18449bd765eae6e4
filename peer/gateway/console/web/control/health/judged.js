/** Reads the judgements in the peers' answers. The few rules that no answer has are those of
 * `peer/base/reports/node_status.py`. Pure. */

/** @typedef {Record<string, any>} Told */

/** A ring or a chunk can name a peer that is not among the nodes. Such a peer has only a state, and is never called fine.
 * @param {Told} peer @returns {{word: string, look: string, down: boolean, space?: string, clock?: string}} */
export function standingOf(peer) {
  if (peer.standing) return peer.standing;
  const down = !["alive", "suspect"].includes(peer.state);
  return { word: peer.state === "left" ? "stopped" : peer.state, look: down ? "act" : "rest", down };
}

/** @param {Told} peer */
export const isDown = (peer) => standingOf(peer).down;

/** How much more a peer can take. Until it has reported that, its capacity decides. @param {Told} peer */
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
