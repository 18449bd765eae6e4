/** The marks "Shared" and "Public" beside the name of a file, a folder or a drive. */

import { publicPart } from "../buckets/public.js";
import { h, show } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { opens, targetOf } from "./reach.js";
import { driveOf, linksInto } from "./shared.js";

/** @param {string} kind @param {import("../core/icons.js").IconName} sign @param {string} word @param {string} title */
const mark = (kind, sign, word, title) => h("span", { class: kind, title }, icon(sign), h("span", {}, word));

/** `key`: "" for the whole drive. With `own`, a link to a folder above does not count: for lists below that folder's mark.
 * @param {string} bucket @param {string} key @param {{own?: boolean}} [how] */
export function marks(bucket, key, { own = false } = {}) {
  return show(h("span", { class: "access" }), () => {
    const links = linksInto(bucket).filter((link) => targetOf(link) === key || (!own && opens(link, key)));
    const open = publicPart(driveOf(bucket)?.public, key);
    const direct = links.some((link) => targetOf(link) === key);
    return [
      links.length ? mark("shared", "link", "Shared", direct ? "Shared by a link" : "In a shared folder") : "",
      open === "all" ? mark("public", "globe", "Public", "Anyone can read this") : "",
      open === "some" ? mark("public", "globe", "Partly public", "Anyone can use some of this") : "",
    ];
  });
}
