/** Who outside the tenant will see files that are stored at some names. */

import { publicPart } from "../../buckets/public.js";
import { listed } from "../../core/format.js";
import { ask, at } from "../../link/api.js";
import { driveNamed } from "../drives/drives.js";
import { learnDrive } from "../drives/fresh.js";
import { opens, recipient, targetOf } from "./reach.js";
import { isForeign, shareAt } from "../drives/received.js";
import { linksInto, nameAt, reload, sleeping } from "./shared.js";

/** @typedef {import("./following.js").Line} Line */

/** Reads anew what opens a drive. Resolves to the drive; to undefined if no peer tells. @param {string} bucket */
export async function lookAgain(bucket) {
  if (isForeign(bucket)) return {};
  const both = await Promise.all([ask(at(bucket)).then(learnDrive), reload(bucket)]).catch(() => []);
  return both[0];
}

/** Those who see some of these files and folders, as far as the page knows: icons and names.
 * @param {string} bucket @param {string[]} keys
 * @param {{drive?: Partial<import("../drives/drives.js").Drive>, whole?: boolean, restored?: boolean}} [how] `whole`: only those who see all of one. `restored`: also links that ended with their files.
 * @returns {Map<string, Line[0]>} */
export function viewers(bucket, keys, { drive = driveNamed(bucket), whole = false, restored = false } = {}) {
  /** @type {Map<string, Line[0]>} */
  const found = new Map();
  const owner = isForeign(bucket) && shareAt(bucket, keys[0] ?? "")?.user;
  if (owner) found.set(`${owner} (and those they share it with)`, "people");
  const folders = whole ? [] : keys.filter((key) => !key || key.endsWith("/"));
  for (const link of [...linksInto(bucket, false), ...(restored ? sleeping(bucket) : [])]) {
    const target = targetOf(link);
    const is_inside = opens(link, target) && folders.some((key) => target.startsWith(key));
    if (!is_inside && !keys.some((key) => opens(link, key))) continue;
    if (link.to) found.set(recipient(link.to), "people");
    else found.set(`whoever has the link to “${nameAt(bucket, target)}”`, "link");
  }
  for (const [who, open] of Object.entries({ ...drive?.granted, "the public": drive?.public })) {
    const parts = new Set(open ? keys.map((key) => publicPart(open, key)) : []);
    if (parts.has("all") || (!whole && parts.has("some"))) found.set(who, "globe");
    else if (open?.lists) found.set(`${who} (only the names)`, "globe");
  }
  return found;
}

/** "What you upload is visible to ben and the public."; "" without viewers.
 * @param {string} what @param {Map<string, unknown>} found */
export const visibleTo = (what, found) => found.size ? `${what} is visible to ${listed([...found.keys()])}.` : "";
