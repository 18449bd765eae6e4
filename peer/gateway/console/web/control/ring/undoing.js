/** When a change of the ring can be undone. Pure. */

/** @typedef {{generation: number, number: number, kind: string}} Epoch */

/** Whether the request that reverses a change still does just that. After any further change it could be refused, or
 * overwrite what somebody else has set.
 * @param {Epoch} made The epoch that the change has led to. @param {Epoch} now It may lag behind `made`.
 * @param {boolean} leaves Whether peers leave the ring as soon as the data has moved. */
export function canUndo(made, now, leaves) {
  const moves = made.kind === "joint";
  if (leaves && !moves) return false;
  const last = moves && !leaves ? made.number + 1 : made.number; // a joint epoch is followed by its final one
  return now.generation === made.generation && now.number <= last;
}

/** Whether `undrain` restores a peer, or all peers of a machine, as they are now.
 * @param {Record<string, any>} peer */
export const allActive = (peer) =>
  (peer.peers ?? [peer]).every((/** @type {{ring: string}} */ one) => one.ring === "active");
