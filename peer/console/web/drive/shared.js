/** The links of all users into each drive, as far as the page has asked for them. */

import { signal } from "../core/signal.js";
import { ask, Problem, query } from "../link/api.js";
import { drives } from "./drives.js";
import { whyEnded } from "./reach.js";

/** @typedef {import("./reach.js").Link} Link */
/** @typedef {{links: import("../core/signal.js").Signal<Link[]>, asked_ms: number, turn: number}} Known */

const FRESH_MS = 30_000;
/** @type {Map<string, Known>} */
const known = new Map();

/** @param {string} bucket */
export const driveOf = (bucket) => drives.value?.find((one) => one.name === bucket);
/** The name of a file or folder; for "" the title of the drive. @param {string} bucket @param {string} key */
export const nameAt = (bucket, key) => key.replace(/\/$/, "").split("/").at(-1) || driveOf(bucket)?.title || bucket;

/** @param {string} bucket */
function of(bucket) {
  const its = known.get(bucket) ?? { links: signal(/** @type {Link[]} */ ([])), asked_ms: 0, turn: 0 };
  known.set(bucket, its);
  return its;
}

/** Reads the working links into a drive. Peers before 0.11.0 tell only the user's own. @param {string} bucket */
export async function reload(bucket) {
  const its = of(bucket);
  const turn = its.turn += 1;
  its.asked_ms = Date.now();
  /** @type {{shares: Link[]}} */
  const { shares } = await ask("/v1/shares" + query({ bucket })).catch((error) => {
    if (error instanceof Problem && error.status === 400) return ask("/v1/shares");
    throw error;
  });
  const links = shares.filter((one) => one.bucket === bucket && !whyEnded(one));
  if (turn === its.turn && JSON.stringify(links) !== JSON.stringify(its.links.value)) its.links.value = links;
  return links;
}

/** The working links into a drive, as a signal's value. They are read if they are not fresh. @param {string} bucket */
export function linksInto(bucket) {
  const its = of(bucket);
  if (Date.now() - its.asked_ms > FRESH_MS) queueMicrotask(() => void reload(bucket).catch(() => {}));
  its.asked_ms = Math.max(its.asked_ms, Date.now() - FRESH_MS + 1000); // many rows ask at once
  return its.links.value;
}
