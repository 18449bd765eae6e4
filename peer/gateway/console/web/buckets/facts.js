/** The marks of a bucket, and how full it is: for the list, and above its settings. */

import { h, show } from "../core/dom.js";
import { size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { drives } from "../drive/drives/drives.js";
import { DRIVES_MOST } from "../drive/sharing/marks.js";
import { targetOf } from "../drive/sharing/reach.js";
import { linksInto } from "../drive/sharing/shared.js";
import { publicPart } from "./public.js";

/** @typedef {import("./known.js").Bucket} Bucket */

const NEARLY = 0.9;

/** @param {Bucket} bucket @returns {[string, import("../core/icons.js").IconName][]} */
const marksOf = ({ public: open, versioning, lock, encrypted, compressed }) => /** @type {any} */ ([
  open && [publicPart(open, "") === "all" ? "Public" : "Partly public", "globe"],
  versioning === "enabled" && ["Keeps versions", "clock"],
  versioning === "suspended" && ["Versions suspended", "pause"],
  lock && ["Locked", "lock"],
  encrypted && ["Encrypted", "key"],
  compressed && ["Compressed", "box"],
].filter(Boolean));

/** @param {Bucket} bucket */
export const markWords = (bucket) => marksOf(bucket).map(([word]) => word);

/** `own`: the bucket is the user's tenant's, whose links the page may know. @param {Bucket} bucket @param {boolean} own */
export const marks = (bucket, own) =>
  show(h("span", { class: "access bucket-marks" }), () => [
    own && linksInto(bucket.name, (drives.value?.length ?? 0) <= DRIVES_MOST).some((link) => !targetOf(link))
      ? h("span", {}, icon("link"), "Shared")
      : "",
    ...marksOf(bucket).map(([word, sign]) =>
      h("span", { class: sign === "globe" ? "public" : "plain" }, icon(sign), word)
    ),
  ]);

/** "2 GiB of 5 GiB", with a meter if there is a quota. @param {{bytes: number} | undefined} held @param {number} most */
export function used(held, most) {
  const words = `${held ? size(held.bytes) : "–"}${most ? ` of ${size(most)}` : ""}`;
  const part = most && held ? held.bytes / most : 0;
  return h(
    "span",
    { class: part >= NEARLY ? "filled near" : "filled" },
    words,
    most ? h("span", { class: "meter" }, h("i", { style: { width: `${Math.min(100, 100 * part)}%` } })) : "",
  );
}
