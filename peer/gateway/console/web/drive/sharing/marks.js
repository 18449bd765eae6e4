/** The marks "Shared", "Public" and "Moving" beside the name of a file, a folder or a drive. */

import { publicPart } from "../../buckets/public.js";
import { h, show } from "../../core/dom.js";
import { listed } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { driveNamed, drives } from "../drives/drives.js";
import { folderAround } from "../listing/names.js";
import { jobs, namesIn } from "../drives/moving.js";
import { received } from "../drives/received.js";
import { opens, recipient, targetOf } from "./reach.js";
import { linksInto } from "./shared.js";
import { viewers, visibleTo } from "./viewers.js";

/** With more drives, the links into one are not asked for until it is opened. */
export const DRIVES_MOST = 12;

/** @param {"shared" | "public"} kind @param {boolean} own @param {string} word @param {string} title @param {import("../../core/icons.js").IconName} [sign] */
const mark = (kind, own, word, title, sign = "globe") =>
  h(
    "span",
    { class: own ? kind : `${kind} inherited`, title },
    icon(sign),
    h("span", {}, word),
  );

/** Says in an empty folder who will see its files. @param {string} bucket @param {string} prefix */
export function seenBy(bucket, prefix) {
  const words = () => visibleTo("What you put here", viewers(bucket, [prefix], { whole: true }));
  return h("p", { hidden: () => !words() }, words);
}

/** `key`: "" for the whole drive. A mark that comes from a folder above is `inherited`; lists show only its icon.
 * @param {string} bucket @param {string} key @param {boolean} [by_acl] Whether the file's own ACL opens it. */
export function marks(bucket, key, by_acl) {
  return show(h("span", { class: "access" }), () => {
    const asks = Boolean(key) || (drives.value?.length ?? 0) <= DRIVES_MOST;
    const links = linksInto(bucket, asks).filter((link) => targetOf(link) === key || opens(link, key));
    const own = links.filter((link) => targetOf(link) === key);
    const whom = new Set(own.map((link) => (link.to ? `with ${recipient(link.to)}` : "by a link")));
    const title = own.length ? `Shared ${listed([...whom])}` : "In a shared folder";
    const sign = links.every((link) => link.to) ? "people" : "link";
    const rules = driveNamed(bucket)?.public;
    const open = by_acl ? "all" : publicPart(rules, key);
    const is_top = !key || publicPart(rules, folderAround(key)) !== "all";
    const granted = Object.entries(driveNamed(bucket)?.granted ?? {}).filter(([, rule]) => publicPart(rule, key));
    const by_policy = `The drive's policy admits ${listed(granted.map(([who]) => who))}`;
    const job = jobs.value.findLast((job) => namesIn(job, bucket).includes(key));
    const partial = received.value.some((share) => share.partial && share.bucket === bucket && share.prefix === key);
    const moving = job?.state === "running" ? "Moving" : (job?.moved || partial) && "Partly moved";
    return [
      moving ? mark("public", true, moving, "Some files are in the old place, and some in the new one", "move") : "",
      granted.length && !links.length ? mark("shared", !key, "Shared", by_policy, "people") : "",
      links.length ? mark("shared", own.length > 0, "Shared", title, sign) : "",
      open === "all" && mark("public", is_top, "Public", "Anyone can read this"),
      open === "some" && mark("public", true, "Partly public", "Anyone can use some of this"),
    ];
  });
}
