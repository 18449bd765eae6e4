/** Lifecycle rules in words, the plan for changing one, and what it would remove now. Pure. */

import { counted, DAY_MS, listed, size } from "../core/format.js";
import { othersStay, replaced, setting } from "./plan.js";
import { prefixMistake } from "./prefixes.js";

/** @typedef {{prefix?: string, tags?: Record<string, string>, larger_than?: number, smaller_than?: number}} Filter */
/** @typedef {{id?: string, enabled: boolean, filter?: Filter, expire?: {days?: number, date?: string}, expire_old?: {days: number, keep?: number}, expire_markers?: boolean, abort_uploads?: {days: number}}} Rule */
/** @typedef {{key: string, latest: boolean, marker: boolean, size: number, modified: string}} Version */

/** The conditions of a filter besides its prefix. @param {Filter} [filter] */
export const conditions = ({ tags = {}, larger_than, smaller_than } = {}) => [
  ...Object.entries(tags).map(([name, value]) => `with the tag ${name}=${value}`),
  ...(larger_than === undefined ? [] : [`larger than ${size(larger_than)}`]),
  ...(smaller_than === undefined ? [] : [`smaller than ${size(smaller_than)}`]),
];

/** @param {Rule} rule */
export function ruleWords({ enabled, filter, expire, expire_old: old, expire_markers, abort_uploads }) {
  const prefix = filter?.prefix ?? "";
  const where = prefix.endsWith("/") ? `in “${prefix}”` : `whose names begin with “${prefix}”`;
  const about = [prefix && where, listed(conditions(filter))].filter(Boolean);
  const does = [
    expire?.days ? `files are deleted ${counted(expire.days, "day")} after they were stored` : "",
    expire?.date ? `files are deleted from ${expire.date} on` : "",
    old ? `old versions are deleted forever after ${counted(old.days, "day")}` : "",
    expire_markers ? "the delete markers of files that have no versions left are removed" : "",
    abort_uploads ? `unfinished uploads are dropped after ${counted(abort_uploads.days, "day")}` : "",
  ];
  if (old?.keep) does[2] += ` (except the newest ${old.keep} of each file)`;
  const start = about.length ? `For files ${about.join(" ")}` : "In the whole bucket";
  return `${enabled ? "" : "Paused. "}${start}: ${does.filter(Boolean).join("; ")}.`;
}

/** @param {import("./known.js").Known} known @param {Rule | null} old @param {Rule | null} rule @returns {import("./plan.js").Plan} */
export function planRule({ bucket, set }, old, rule) {
  const prefix = rule?.filter?.prefix ?? "";
  const mistake = prefix === old?.filter?.prefix ? "" : prefixMistake(prefix);
  if (mistake) return { wrong: mistake };
  /** @type {Rule[]} */
  const before = set.lifecycle?.rules ?? [];
  if (rule && !rule.id) {
    // The peer would name it by its position, which another rule may have had.
    let number = 1;
    while (before.some((one) => one.id === `rule-${number}`)) number += 1;
    rule = { id: `rule-${number}`, ...rule };
  }
  const rules = replaced(before, old, rule);
  if ("wrong" in rules) return rules;
  const kept = bucket.versioning === "enabled";
  const deletes = Boolean(rule?.enabled && rule.expire);
  const json = rules.length ? { rules } : null;
  const says = [
    rule ? ruleWords(rule) : `This ends: ${old && ruleWords(old)}`,
    deletes && kept ? "Deleted files stay as old versions." : "",
    deletes && !kept ? "This bucket keeps no old versions now, so deleted files cannot be restored." : "",
    rule?.enabled && bucket.lock ? "Locked versions stay until their lock ends." : "",
    old?.enabled && old.expire_old && bucket.versioning !== "off" && !rules.some((one) => one.enabled && one.expire_old)
      ? "Old versions then stay, and take space, until somebody deletes them."
      : "",
    ...othersStay(rules.length - Number(Boolean(rule))),
  ];
  return { says, json, command: setting(json, "lifecycle", bucket.name), grave: deletes && !kept };
}

/** What the rules will do that cannot be undone once versioning is suspended, in sentences; none if they delete no files.
 * @param {import("./known.js").Known} known */
export function lossesIfSuspended({ set }) {
  if (!("lifecycle" in set)) return ["The lifecycle rules are not known now. One that deletes files does so for good."];
  /** @type {Rule[]} */
  const rules = set.lifecycle?.rules ?? [];
  return rules.filter((rule) => rule.enabled && rule.expire).map(({ enabled, filter, expire }) =>
    `A lifecycle rule then deletes such files for good. ${ruleWords({ enabled, filter, expire })}`
  );
}

/** What a rule finds expired at `now`, in words. Tags and locks are not known here, and ages are not rounded up to
 * midnight, so it is an upper bound for the versions given.
 * @param {Rule} rule @param {Version[]} versions Those below its prefix, as listed. @param {boolean} whole Whether there are no more. @param {number} now */
export function dueWords({ filter = {}, expire, expire_old: old }, versions, whole, now) {
  const due = { file: [0, 0], "old version": [0, 0] };
  let newer = 0;
  for (const [at, one] of versions.entries()) {
    newer = one.latest ? -1 : newer + 1;
    const age = (/** @type {Version | undefined} */ of) => (now - Date.parse(of?.modified ?? "")) / DAY_MS;
    const expired = one.latest
      ? age(one) >= (expire?.days ?? Infinity) || now >= Date.parse(expire?.date ?? "")
      : old && newer >= (old.keep ?? 0) && age(versions[at - 1]) >= old.days;
    const fits = one.size > (filter.larger_than ?? -1) && one.size < (filter.smaller_than ?? Infinity);
    if (one.marker || !expired || !fits) continue;
    const kind = one.latest ? "file" : "old version";
    const [count = 0, bytes = 0] = due[kind];
    due[kind] = [count + 1, bytes + one.size];
  }
  const found = Object.entries(due).flatMap(([kind, [count, bytes = 0]]) =>
    count ? [`${counted(count, kind)} (${size(bytes)})`] : []
  );
  const among = whole ? "" : ` among the first ${counted(versions.length, "version")}; there are more`;
  if (!found.length) return `Nothing is that old yet${among}.`;
  return `Old enough already, and deleted within a day${filter.tags ? " if the tags fit" : ""}: ${
    listed(found)
  }${among}.`;
}
