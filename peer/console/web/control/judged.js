/** Reads the judgements in the peers' answers; the page makes none. If it has gone on at a peer of an older version, which
 * sends none, it shows the bare facts and calls nothing fine. Pure. */

/** @typedef {Record<string, any>} Told */

/** @param {Told} peer @returns {{word: string, look: string, down: boolean, space?: string, clock?: string}} */
export function standingOf(peer) {
  if (peer.standing) return peer.standing;
  const down = !["alive", "suspect"].includes(peer.state);
  return { word: peer.state === "left" ? "stopped" : peer.state, look: down ? "act" : "rest", down };
}

/** @param {Told} peer */
export const isDown = (peer) => standingOf(peer).down;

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
