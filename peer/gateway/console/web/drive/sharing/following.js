/** Links and shares through an upload, move or deletion: what the user is asked before, and what the peers are told. The peers decide
 * where each link leads (GUEST-5). */

import { publicPart } from "../../buckets/public.js";
import { h } from "../../core/dom.js";
import { count, counted } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { ask, at, object, query, request } from "../../link/api.js";
import { dialog } from "../../ui/dialog.js";
import { toast } from "../../ui/toast.js";
import { driveNamed, driveOf } from "../drives/drives.js";
import { folderAround } from "../listing/names.js";
import { audience, called, opens, targetOf } from "./reach.js";
import { nameAt, reload } from "./shared.js";
import { lookAgain, viewers, visibleTo } from "./viewers.js";

/** Without `to`, it is deleted. `public`: by its own ACL.
 * @typedef {{key: string, to?: string, public?: boolean}} Step */
/** @typedef {{id: string, user: string | null, to?: import("./reach.js").Recipient, key: string, obstacle: keyof typeof OBSTACLES | null}} Concerned */
/** @typedef {[import("../../core/icons.js").IconName, string]} Line */

const STEPS_MOST = 200;
const LINES_MOST = 6;
const OBSTACLES = {
  deleted: "",
  version: ": it opens one version only",
  empty: ": it opens nothing that could take it along",
  merged: ": it would show other files, too",
  unreadable: ": its maker may not read the new place",
};

/** @param {string} bucket @param {string} key */
const named = (bucket, key) => `“${nameAt(bucket, key)}”`;
/** @param {{to?: object}} link @returns {Line[0]} */
const signOf = (link) => (link.to ? "people" : "link");
/** What these are called in general. @param {Concerned[]} links */
const kindOf = (links) => (links.some((one) => one.to) ? "share" : "link");
/** Whether a step takes all that has this key or prefix. @param {Step} step @param {string} key */
const takes = (step, key) => step.key === key || (step.key.endsWith("/") && key.startsWith(step.key));

/** Tells the peers of a stage, and returns the links concerned.
 * @param {string} bucket @param {string | null} to_bucket @param {Step[]} steps @param {"plan" | "begin" | "end"} stage @returns {Promise<Concerned[]>} */
async function announce(bucket, to_bucket, steps, stage) {
  const found = [];
  for (let start = 0; start < steps.length; start += STEPS_MOST) {
    const some = steps.slice(start, start + STEPS_MOST).map(({ key, to }) => ({ key, to_key: to_bucket ? to : null }));
    const json = { bucket, to_bucket, stage, steps: some };
    found.push(...(await ask("/v1/shares/moves", { method: "POST", json })).shares);
  }
  return found;
}

/** @param {string} bucket @param {Concerned[]} links @returns {Line[]} */
const endings = (bucket, links) =>
  links.flatMap((one) =>
    one.obstacle ? [[signOf(one), `${called(one, named(bucket, one.key))} ends${OBSTACLES[one.obstacle]}.`]] : []
  );

/** Who gains or loses sight of the files, because they enter or leave a shared or public folder.
 * @param {string} bucket @param {string} to_bucket @param {Step[]} steps @returns {Promise<Line[]>} */
async function crossings(bucket, to_bucket, steps) {
  const here = await reload(bucket);
  const there = to_bucket === bucket ? here : await reload(to_bucket);
  const drive = driveOf(await ask(at(to_bucket)));
  /** @type {Map<string, Line[0]>} */
  const lines = new Map();
  const what = steps.length === 1 ? named(bucket, steps[0]?.key ?? "") : "what you move";
  for (const step of steps) {
    const to = step.to ?? "";
    const staying = here.filter((link) => !takes(step, targetOf(link)));
    const before = staying.filter((link) => opens(link, step.key));
    const after = (to_bucket === bucket ? staying : there).filter((link) =>
      opens(link, to) || (!link.version && !link.receive && takes({ key: to }, targetOf(link)))
    );
    for (const link of after.filter((one) => !before.includes(one))) {
      lines.set(`${audience(link, named(to_bucket, targetOf(link)))} will see ${what}.`, signOf(link));
    }
    for (const link of before.filter((one) => !after.includes(one))) {
      lines.set(`${audience(link, named(bucket, targetOf(link)))} will no longer see ${what}.`, signOf(link));
    }
    const [was, will] = [
      publicPart(driveNamed(bucket)?.public, step.key),
      publicPart(drive.public, to),
    ];
    if (will && was !== "all") {
      lines.set(`The new place is ${will === "all" ? "" : "partly "}public: anyone can read ${what} there.`, "globe");
    } else if (was && was !== will) lines.set(`The public addresses of ${what} stop working.`, "globe");
    for (const [who, open] of Object.entries(drive.granted ?? {})) {
      if (publicPart(open, to) && publicPart(driveNamed(bucket)?.granted?.[who], step.key) !== "all") {
        lines.set(`The drive's policy lets ${who} read ${what} there.`, "globe");
      }
    }
    if (to_bucket !== bucket && drive.public?.lists && !will) lines.set("Anyone can list the names there.", "globe");
    if (step.public && !will) {
      lines.set(`${named(bucket, step.key)} is no longer public afterwards, also if you move it back.`, "globe");
    }
  }
  return [...lines].map(([text, sign]) => [sign, text]);
}

/** The first of these lines, as a list. @param {Line[]} lines */
export function consequences(lines, most = LINES_MOST) {
  const rest = lines.length - most;
  return h(
    "ul",
    { class: "consequences" },
    ...lines.slice(0, most).map(([sign, text]) => h("li", {}, icon(sign), h("span", {}, text))),
    rest > 0 ? h("li", { class: "soft" }, h("span", {}, `And ${count(rest)} more.`)) : "",
  );
}

/** @param {string} title @param {Line[]} lines @param {string} more @param {import("../../ui/dialog.js").Look} look */
async function agreed(title, lines, more, look) {
  return Boolean(await dialog(title, [consequences(lines), more && h("p", { class: "soft" }, more)], () => true, look));
}

/** Asks whether to move, if a link cannot follow, or others will see more or less than before.
 * @param {string} bucket @param {string} to_bucket @param {Step[]} steps */
export async function beforeMove(bucket, to_bucket, steps) {
  const stopped = (await announce(bucket, to_bucket, steps, "plan")).filter((one) => one.obstacle);
  const [ending, kind] = [endings(bucket, stopped), kindOf(stopped)];
  const crossed = await crossings(bucket, to_bucket, steps); // second: the plan makes the peer look for new links
  if (!ending.length && !crossed.length) return true;
  const title = ending.length ? `${counted(ending.length, kind)} cannot follow` : "This changes who can see it";
  const more = ending.length ? `Moving the files back does not bring a ${kind} back.` : "";
  return await agreed(title, [...ending, ...crossed], more, { does: "Continue" });
}

/** Says who will see these files and folders. Asks first if they include others than those who see all of the place
 * `known`, as the page has marked it.
 * @param {string} bucket @param {string[]} keys @param {"upload" | "copy" | "restore"} verb
 * @param {{bucket: string, prefix: string}} [known] */
export async function beforeStoring(bucket, keys, verb, known) {
  const expected = known && viewers(known.bucket, [known.prefix], { whole: true });
  const drive = await lookAgain(bucket);
  const found = viewers(bucket, keys, { drive, restored: verb === "restore" });
  if (!drive) toast("Cannot check now with whom this place is shared.");
  if ([...found.keys()].every((who) => expected?.has(who))) {
    if (found.size) toast(visibleTo(`What you ${verb}`, found));
    return true;
  }
  const lines = [...found].map(([who, sign]) => /** @type {Line} */ ([sign, `Visible to ${who}.`]));
  return await agreed(`Others will see what you ${verb}`, lines, "", { does: "Continue" });
}

/** Asks whether to delete, if links end by that. @param {string} bucket @param {Step[]} items */
export async function beforeDelete(bucket, items) {
  const links = await announce(bucket, null, items, "plan");
  if (!links.length) return true;
  const returns = driveNamed(bucket)?.versions;
  const more = returns ? `A ${kindOf(links)} works again if you restore its files within 30 days.` : "";
  const lines = endings(bucket, links);
  return await agreed("Delete what is shared?", lines, more, { does: "Delete", danger: true });
}

/** Stores a marker for each shared folder that the steps have emptied. The one that sharing has stored would be deleted
 * soon, and the sharing would end with it.
 * @param {string} bucket @param {string | null} to_bucket @param {Step[]} steps */
export async function keepEmptied(bucket, to_bucket, steps) {
  const leaving = steps.filter(({ key, to }) => to_bucket !== bucket || !to?.startsWith(folderAround(key)));
  const keep = async (/** @type {string} */ prefix) => {
    if (!prefix) return;
    const { objects } = await ask(at(bucket, "objects") + query({ prefix, limit: 2 }));
    if (!objects.length) await keep(folderAround(prefix));
    else if (objects.length === 1 && objects[0].key === prefix) {
      await request(object(bucket, prefix), { method: "PUT", headers: { "if-none-match": "*" } });
    }
  };
  // It fails if the folder has such a marker already, or if the user may not store one.
  for (const folder of new Set(leaving.map(({ key }) => folderAround(key)))) await keep(folder).catch(() => {});
}

/** Runs `work`, which moves the steps or, if `to_bucket` is null, deletes them, so that their links follow or end. Also
 * for work that is continued or undone.
 * @template T @param {string} bucket @param {string | null} to_bucket @param {Step[]} steps @param {(links: Concerned[]) => Promise<T>} work */
export async function follow(bucket, to_bucket, steps, work) {
  const links = await announce(bucket, to_bucket, steps, "begin");
  try {
    return await work(links);
  } finally {
    await keepEmptied(bucket, to_bucket, steps);
    // If this fails, each link is settled when it is next opened.
    if (links.length) await announce(bucket, to_bucket, steps, "end").catch(() => {});
    for (const one of links.length ? new Set([bucket, to_bucket ?? bucket]) : []) reload(one).catch(() => {});
  }
}
