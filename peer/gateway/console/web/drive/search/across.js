/** Lists of files from several drives and from what others share, for Search and Recent. */

import { h, showFor } from "../../core/dom.js";
import { count, exactly, size, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { go } from "../../core/route.js";
import { loadReceived, nameOfShare, received, shareAt, unread } from "../drives/received.js";
import { everything } from "../listing/listing.js";
import { folderAround } from "../listing/names.js";
import { where } from "../listing/survey.js";
import { viewer } from "../preview/preview.js";
import { marks } from "../sharing/marks.js";

/** @typedef {import("../listing/survey.js").Source} Source */
/** @typedef {import("../listing/names.js").Entry & {source: Source}} Hit */

export const MAX_HITS = 200;
const MAX_SHARES = 500;
const MAX_SHARED_NAMES = 100_000;

/** The drives, then the shares that no drive or other share contains.
 * @param {Source[]} drives @param {string[]} notes Gets what is left out. @returns {AsyncGenerator<Source>} */
export async function* withShares(drives, notes) {
  yield* drives;
  await loadReceived();
  if (unread.value) notes.push(`What is shared with you may be missing. ${unread.value}`);
  if (received.value.length > MAX_SHARES) notes.push(`Only the newest ${MAX_SHARES} shares with you were read.`);
  yield* received.value.slice(0, MAX_SHARES)
    .filter((share) => shareAt(share.bucket, share.key ?? share.prefix ?? "") === share)
    .map((share) => ({ name: share.bucket, title: nameOfShare(share), share }));
}

/** The objects of a source, in pages. @param {Source} source @param {AbortSignal} ended @param {string[]} notes */
export async function* objectsOf({ name, title, share }, ended, notes) {
  let names = 0;
  for await (const objects of everything(name, share?.key ?? share?.prefix ?? "", ended)) {
    if (share && names >= MAX_SHARED_NAMES) {
      notes.push(`Only the first ${count(names)} names of “${title}” were read.`);
      return;
    }
    names += objects.length;
    yield share?.key ? objects.filter((one) => one.key === share.key) : objects;
  }
}

export const stored = (/** @type {Hit} */ hit) => hit.stored ?? hit.modified;

/** @param {Hit} hit @param {number} _ @param {Hit[]} all */
function row(hit, _, all) {
  const { source, key, folder } = hit;
  const beside = () => all.filter((other) => other.source === source);
  const open = () => folder ? go(source.name, ...key.split("/")) : viewer(source.name, beside(), hit);
  const added = `${when(stored(hit))}${hit.by ? `, by ${hit.by}` : ""}`;
  return h(
    "li",
    {},
    icon(hit.kind),
    h("button", { class: "bare name", onclick: open }, h("span", {}, hit.name), marks(source.name, key)),
    where(source, folderAround(key)),
    h("span", { class: "limits", title: !folder && exactly(stored(hit)) }, !folder && added),
    h("span", { class: "acts" }, !folder && size(hit.size)),
  );
}

/** @param {{value: Hit[] | null}} hits */
export const hitList = (hits) => showFor(h("ul", { class: "listing hits" }), hits, (all) => (all ?? []).map(row));
