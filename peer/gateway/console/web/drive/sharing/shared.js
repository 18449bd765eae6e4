/** The links and shares of all users into each drive, and the user's own, as far as the page has asked for them. */

import { signal, untracked } from "../../core/signal.js";
import { ask, peersNow, query, user } from "../../link/api.js";
import { changed, follow } from "../listing/changes.js";
import { driveNamed } from "../drives/drives.js";
import { sharedFolders } from "../listing/listing.js";
import { whyEnded } from "./reach.js";
import { isForeign } from "../drives/received.js";

/** @typedef {import("./reach.js").Link} Link */
/** `sleeping`: the links that have ended with their files, and wake if they are restored.
 * @typedef {{links: import("../../core/signal.js").Signal<Link[]>, asked_ms: number, turn: number, sleeping: Link[]}} Known */

const FRESH_MS = 30_000;
/** @type {Map<string, Known>} */
const known = new Map();

/** The name of a file or folder; for "" the title of the drive. @param {string} bucket @param {string} key */
export const nameAt = (bucket, key) => key.replace(/\/$/, "").split("/").at(-1) || driveNamed(bucket)?.title || bucket;

/** @param {string} bucket */
function of(bucket) {
  const whose = `${untracked(() => user.value)?.name}/${bucket}`;
  const its = known.get(whose) ?? { links: signal(/** @type {Link[]} */ ([])), asked_ms: 0, turn: 0, sleeping: [] };
  known.set(whose, its);
  return its;
}

/** @param {string} [bucket] @returns {Promise<{shares: Link[]}>} */
const list = (bucket) => ask("/v1/shares" + query({ bucket, people: "true" }));

/** The user's links and shares, including those that ended lately; null if not read yet. */
export const own = signal(/** @type {Link[] | null} */ (null));
let own_turn = 0;

/** Reads `own`. Drives in which guests' files have arrived meanwhile are shown anew. */
export async function loadOwn() {
  const turn = own_turn += 1;
  const { shares } = await list();
  const before = own.value;
  if (before && (turn !== own_turn || JSON.stringify(shares) === JSON.stringify(before))) return;
  own.value = shares;
  const grown = shares.filter((one) =>
    one.received && before && one.received !== before.find(({ id }) => id === one.id)?.received
  );
  for (const bucket of new Set(grown.map((one) => one.bucket))) changed(bucket, {}, reload(bucket).catch(() => {}));
}

/** Ends a link or share, unless it has ended already. @param {Link} link */
export const revoke = (link) =>
  ask(`/v1/shares/${link.id}`, { method: "DELETE" }).catch((error) => {
    if (error.code !== "NoSuchLink") throw error;
  });

/** Shows everywhere that a link or share was made or changed, or with null as `now` revoked. @param {Link} link @param {Link | null} now */
export function noted(link, now) {
  own_turn += 1; // an answer that is on its way may lack this
  const all = own.value;
  const is_new = !all?.some((one) => one.id === link.id);
  if (all) own.value = is_new && now ? [now, ...all] : all.flatMap((one) => (one.id === link.id ? now ?? [] : one));
  reload(link.bucket).catch(() => {});
}

/** Reads the working links and shares into a drive. A recipient is told none. @param {string} bucket */
export async function reload(bucket) {
  if (isForeign(bucket)) return [];
  const its = of(bucket);
  const turn = its.turn += 1;
  its.asked_ms = Date.now();
  const { shares } = await list(bucket);
  const links = shares.filter((one) => one.bucket === bucket && !whyEnded(one, peersNow()));
  its.sleeping = shares.filter((one) => one.files_gone);
  if (turn === its.turn && JSON.stringify(links) !== JSON.stringify(its.links.value)) {
    const before = JSON.stringify(sharedFolders.of(bucket));
    its.links.value = links;
    if (before !== JSON.stringify(sharedFolders.of(bucket))) changed(bucket, {});
  }
  return links;
}

sharedFolders.of = (bucket) => untracked(() => of(bucket).links.value).flatMap((link) => link.prefix || []);

/** @param {string} bucket */
export const sleeping = (bucket) => of(bucket).sleeping;

/** The working links into a drive, as a signal's value. If `asks`, they are read unless they are fresh.
 * @param {string} bucket */
export function linksInto(bucket, asks = true) {
  const its = of(bucket);
  if (asks && Date.now() - its.asked_ms > FRESH_MS) untracked(() => reload(bucket)).catch(() => {});
  return its.links.value;
}

follow((bucket, _, work) => {
  if (sleeping(bucket).length) work.then(() => reload(bucket)).catch(() => {});
});
