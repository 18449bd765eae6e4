/** How much the drives hold, and how much they may hold. */

import { h } from "../../core/dom.js";
import { count, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { toStorage } from "../../ui/to-storage.js";
import { isForeign } from "./received.js";

/** @typedef {{name: string, bytes: number, objects: number, max_bytes: number | null, max_objects: number | null,
 *   old_bytes?: number, old_objects?: number, part_bytes?: number}} Line */
/** `part`: how much of it is used, from 0 to 1 or more. @typedef {{of: string, part: number, told: string}} Quota */

const NEARLY = 0.9;
const REST_MS = 3_000;
/** A drive with more versions takes seconds to read. */
const LARGE = 5_000;
/** Usage and quotas of the tenant, the user and the drives.
 * @type {import("../../core/signal.js").Signal<{tenants: Line[], users: Line[], buckets: Line[], complete: boolean} | null>} */
export const usage = signal(null);
let timer = 0;

/** Updates `usage` now, and tells whether it could. After an error the last known usage stays. */
export const askUsage = () => ask("/v1/usage").then((told) => Boolean(usage.value = told), () => false);

/** Updates `usage`: at once if it is not known yet, otherwise in 3 s. Calls in the meantime add no request. */
export function learnUsage() {
  timer ||= setTimeout(() => {
    timer = 0;
    askUsage();
  }, usage.value ? REST_MS : 0);
}

/** What the peers' running totals say of these drives together; null unless they are large, fully counted, and open to
 * the user as a whole. `old` includes deleted files. @param {{name: string}[]} drives */
export function totals(drives) {
  const { tenants = [], buckets = [], complete = false } = usage.value ?? {};
  const lines = buckets.filter((one) => one.old_bytes !== undefined && drives.some(({ name }) => name === one.name));
  const sum = (/** @type {(line: Line) => number | undefined} */ of) =>
    lines.reduce((sum, one) => sum + (of(one) ?? 0), 0);
  const [bytes, objects, old] = [sum((one) => one.bytes), sum((one) => one.objects), sum((one) => one.old_objects)];
  if (!complete || !tenants.length || lines.length !== drives.length || objects <= LARGE) return null;
  const others = sum((one) => one.old_bytes) + sum((one) => one.part_bytes);
  return { bytes, old, files: { count: objects - old, bytes: bytes - others } };
}

/** The quotas of the tenant, the user and these drives, the fullest first.
 * @param {...{name: string, title?: string}} drives @returns {Quota[]} */
export function quotas(...drives) {
  const { tenants = [], users = [], buckets = [] } = usage.value ?? {};
  /** @param {string} of @param {Line[]} lines */
  const limits = (of, lines) =>
    lines.flatMap(({ bytes, max_bytes: most, objects, max_objects: many }) => [
      ...(most ? [{ of, part: bytes / most, told: `${size(bytes)} of ${size(most)} used` }] : []),
      ...(many ? [{ of, part: objects / many, told: `${count(objects)} of ${count(many)} objects used` }] : []),
    ]);
  return [
    ...limits("Quota of all drives", tenants),
    ...limits("Quota of what you store", users),
    ...drives.flatMap(({ name, title }) => limits(`Quota of “${title}”`, buckets.filter((one) => one.name === name))),
  ].sort((a, b) => b.part - a.part);
}

/** The usage in words if a quota leaves no room in a drive; otherwise "". @param {string} name */
export const whyFull = (name) => (isForeign(name) ? "" : quotas({ name }).find((one) => one.part >= 1)?.told ?? "");

/** A quota as a bar and in words. From 90 % on it warns, and adds `more`.
 * @param {Quota} quota @param {import("../../core/dom.js").Child} [more] */
export const gauge = ({ part, told }, more) =>
  h(
    "div",
    { class: part >= NEARLY ? "usage near" : "usage" },
    h("div", { class: "meter" }, h("i", { style: { width: `${Math.min(100, 100 * part)}%` } })),
    h("span", {}, part >= NEARLY && icon("warn"), told),
    part >= NEARLY && more,
  );

/** The usage, for the rail. @param {string} name The drive that is shown. */
export function usageBar(name) {
  const [fullest] = quotas({ name });
  const [own] = usage.value?.tenants ?? [];
  const where = fullest?.of === quotas()[0]?.of ? "" : " in this drive";
  if (fullest) return gauge({ ...fullest, told: fullest.told + where }, toStorage());
  return own ? h("span", { class: "usage" }, `${size(own.bytes)} used`) : "";
}
