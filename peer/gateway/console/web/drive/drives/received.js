/** What others share with the signed-in user, and what the user may do there. */

import { signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { driveNamed } from "./drives.js";

/** `user`: who shares it. `title`: of the drive, if all of it is shared. `to`: missing if it is for a group.
 * @typedef {{id: string, user: string, bucket: string, key?: string, prefix?: string, edit: boolean, created: string, title?: string, partial?: boolean, to?: {user: string}}} Received */

export const received = signal(/** @type {Received[]} */ ([]));
/** Why `received` could not be read last time; "" if it could. */
export const unread = signal("");
/** Every place that was shared while this page has been open, to tell what became of it. @type {Map<string, Received>} */
const seen = new Map();
let [asked, answered] = [0, 0];

/** Updates `received`. After an error the last known shares stay. */
export async function loadReceived() {
  const turn = asked += 1;
  try {
    /** @type {{shares: Received[]}} */
    const { shares } = await ask("/v1/shares?received=true");
    if (turn < answered) return;
    answered = turn;
    for (const one of shares) seen.set(`${one.bucket}/${one.key ?? one.prefix}`, one);
    if (JSON.stringify(shares) !== JSON.stringify(received.value)) received.value = shares;
    unread.value = "";
  } catch (error) {
    unread.value = /** @type {Error} */ (error).message;
  }
}

/** Whether the user knows this drive only through shares. @param {string} bucket */
export const isForeign = (bucket) => !driveNamed(bucket) && [...seen.values()].some((one) => one.bucket === bucket);

/** The outermost of the shares that cover a file or folder.
 * @param {Received[]} shares @param {string} bucket @param {string} key */
const outermost = (shares, bucket, key) =>
  shares
    .filter((one) => one.bucket === bucket && (one.prefix === undefined ? one.key === key : key.startsWith(one.prefix)))
    .sort((a, b) => (a.key ?? a.prefix ?? "").length - (b.key ?? b.prefix ?? "").length)[0];

/** The share through which the user sees this. @param {string} bucket @param {string} key */
export const shareAt = (bucket, key) => (isForeign(bucket) ? outermost(received.value, bucket, key) : undefined);

/** The share through which the user may change this. @param {string} bucket @param {string} key */
export const editShareAt = (bucket, key) => outermost(received.value.filter((one) => one.edit), bucket, key);

/** The share through which the user saw this earlier. @param {string} bucket @param {string} key */
export const formerShareAt = (bucket, key) => outermost([...seen.values()], bucket, key);

/** Whether the user may add, rename and delete in a folder. @param {string} bucket @param {string} prefix */
export const mayEdit = (bucket, prefix) => !isForeign(bucket) || Boolean(editShareAt(bucket, prefix));

/** @param {Received} share */
export const nameOfShare = ({ bucket, key, prefix, title }) =>
  (key ?? prefix ?? "").replace(/\/$/, "").split("/").at(-1) || title || bucket;

/** @param {Received} share */
export const noLonger = (share) => `“${nameOfShare(share)}” is no longer shared with you`;
/** @param {Received} share */
export const onlyView = (share) => `You can now only view “${nameOfShare(share)}”.`;

/** Where the path of a folder begins for the user: at its drive, or at the shared folder.
 * @param {string} bucket @param {string} prefix @returns {{prefix: string, title: string}} */
export function rootOf(bucket, prefix) {
  const share = shareAt(bucket, prefix);
  if (share) return { prefix: share.prefix ?? "", title: nameOfShare(share) };
  return { prefix: "", title: driveNamed(bucket)?.title ?? bucket };
}
