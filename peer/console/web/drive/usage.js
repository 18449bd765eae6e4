/** How much the drives hold, and how much they may hold. */

import { h } from "../core/dom.js";
import { size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { to } from "../core/route.js";
import { signal } from "../core/signal.js";
import { ask } from "../link/api.js";

/** @typedef {{name: string, bytes: number, objects: number, max_bytes: number | null, max_objects: number | null}} Line */

const NEARLY = 0.9;
const REST_MS = 3_000;
/** Usage and quotas of the tenant, the user and the drives.
 * @type {import("../core/signal.js").Signal<{tenants: Line[], users: Line[], buckets: Line[]} | null>} */
export const usage = signal(null);
let timer = 0;

/** Updates `usage`: at once if it is not known yet, otherwise in 3 s. Calls in the meantime add no request. */
export function learnUsage() {
  if (timer) return;
  const learn = () =>
    ask("/v1/usage").then(
      (told) => {
        usage.value = told;
      },
      () => {}, // the last known usage stays
    );
  timer = setTimeout(() => {
    timer = 0;
    learn();
  }, usage.value ? REST_MS : 0);
}

const part = (/** @type {Line} */ one) => (one.max_bytes ? one.bytes / one.max_bytes : 0);
const told = (/** @type {Line} */ one) => `${size(one.bytes)} of ${size(one.max_bytes ?? 0)} used`;

/** The quota of bytes that is nearest to its limit: of the tenant, the user, or one drive. @param {string} [bucket] */
function tightest(bucket) {
  const { tenants = [], users = [], buckets = [] } = usage.value ?? {};
  const all = [...tenants, ...users, ...buckets.filter((one) => one.name === bucket)];
  return all.filter((one) => one.max_bytes).sort((a, b) => part(b) - part(a))[0];
}

/** The usage in words if a quota of bytes leaves no room in a drive; otherwise "". Quotas of files are not checked.
 * @param {string} bucket */
export function whyFull(bucket) {
  const line = tightest(bucket);
  return line && part(line) >= 1 ? told(line) : "";
}

/** The usage, for the rail. From 90 % on, it offers a list of the largest files. @param {string} bucket */
export function usageBar(bucket) {
  const line = tightest(bucket);
  const [own] = usage.value?.tenants ?? [];
  if (!line) return own ? h("span", { class: "usage" }, `${size(own.bytes)} used`) : "";
  const near = part(line) >= NEARLY;
  return h(
    "div",
    { class: near ? "usage near" : "usage" },
    h("div", { class: "meter" }, h("i", { style: { width: `${Math.min(100, 100 * part(line))}%` } })),
    h("span", {}, near ? icon("warn") : "", told(line)),
    near && bucket ? h("a", { href: to("~find", bucket, "", "size") }, "See the largest files") : "",
  );
}
