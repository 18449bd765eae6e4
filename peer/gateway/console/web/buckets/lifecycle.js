/** The row and the form for lifecycle rules. */

import { h } from "../core/dom.js";
import { listed } from "../core/format.js";
import { effect, scope, signal } from "../core/signal.js";
import { versionPages } from "../drive/listing/version-pages.js";
import { field } from "../ui/dialog.js";
import { pair, PLAIN, tick } from "../ui/fields.js";
import { change } from "./change.js";
import { conditions, dueWords, planRule, ruleWords } from "./expiry.js";
import { numberIn } from "./plan.js";

/** @typedef {import("./expiry.js").Rule} Rule */

const TYPING_MS = 300;
const PAGES_MOST = 5;

/** Lists the first versions below a prefix, anew whenever that changes. The result is null meanwhile. Ends with its scope.
 * @param {string} bucket @param {import("../core/signal.js").Signal<string>} prefix */
function sample(bucket, prefix) {
  const found = signal(/** @type {{versions: any[], whole: boolean} | Error | null} */ (null));
  const list = async (/** @type {string} */ below, /** @type {AbortSignal} */ ended) => {
    const versions = [];
    let pages = 0;
    for await (const page of versionPages(bucket, below, ended)) {
      versions.push(...page.versions);
      if (!page.last && (pages += 1) === PAGES_MOST) return { versions, whole: false };
    }
    return { versions, whole: true };
  };
  let stop = () => {};
  const [, end] = scope(() =>
    effect(() => {
      stop();
      const [below, ending] = [prefix.value, new AbortController()];
      found.value = null;
      const timer = setTimeout(async () => {
        const result = await list(below, ending.signal).catch((error) => error);
        if (!ending.signal.aborted) found.value = result;
      }, TYPING_MS);
      stop = () => {
        clearTimeout(timer);
        ending.abort();
      };
    })
  );
  return { found, end: () => (end(), stop()) };
}

/** @param {import("./change.js").Shown} shown @param {Rule | null} old */
async function edit(shown, old) {
  const text = (/** @type {string | number | undefined} */ value) => signal(String(value ?? ""));
  const [prefix, files, date] = [text(old?.filter?.prefix), text(old?.expire?.days), text(old?.expire?.date)];
  const [versions, keep, uploads] = [
    text(old?.expire_old?.days),
    text(old?.expire_old?.keep),
    text(old?.abort_uploads?.days),
  ];
  const [markers, paused] = [signal(Boolean(old?.expire_markers)), signal(old?.enabled === false)];
  const days = { ...PLAIN, inputmode: "numeric", placeholder: "never" };
  const more = conditions(old?.filter);
  const form = [
    field(
      "Only names that begin with",
      prefix,
      { ...PLAIN, autofocus: true, placeholder: "anything" },
      more.length
        ? `And only files ${listed(more)}, as another client has set. That stays.`
        : "A folder is written as logs/",
    ),
    pair(
      old?.expire?.date
        ? field("Delete files from this day on", date, { type: "date" })
        : field("Days until files are deleted", files, days),
      field("Days until unfinished uploads are dropped", uploads, days),
    ),
    pair(
      field("Days until old versions are deleted", versions, days),
      field("Old versions to keep of each file, however old", keep, { ...days, placeholder: "0" }),
    ),
    h(
      "div",
      {},
      tick("Remove the delete markers of files that have no versions left", markers),
      tick("Pause this rule", paused),
    ),
  ];
  /** @returns {Rule | {wrong: string}} */
  const typed = () => {
    const [after, replaced, aborted, spared] = [files, versions, uploads, keep].map((one) => numberIn(one.value));
    if ([after, replaced, aborted].some((one) => one !== undefined && !(one >= 1 && one <= 100_000))) {
      return { wrong: "Type whole numbers of days, from 1 to 100000." };
    }
    if (!((spared ?? 0) <= 100)) return { wrong: "Type how many old versions to keep, up to 100." };
    if (spared && !replaced) return { wrong: "Say after how many days the other old versions are deleted." };
    const expire = after ? { days: after } : date.value ? { date: date.value } : undefined;
    if (expire && markers.value) {
      return { wrong: "A rule cannot both delete files and remove delete markers. Make two rules, or choose one." };
    }
    if (more.length && (aborted || markers.value)) {
      return {
        wrong: "Unfinished uploads and delete markers have neither tags nor a size. Make another rule for them.",
      };
    }
    if (!expire && !replaced && !aborted && !markers.value) return { wrong: "Say what the rule removes, and when." };
    const filter = { ...old?.filter, prefix: prefix.value || undefined };
    return {
      ...old,
      enabled: !paused.value,
      filter: prefix.value || more.length ? filter : undefined,
      expire,
      expire_old: replaced ? { ...old?.expire_old, days: replaced, keep: spared || undefined } : undefined,
      expire_markers: markers.value || undefined,
      abort_uploads: aborted ? { days: aborted } : undefined,
    };
  };
  const { found, end } = sample(shown.known.value.bucket.name, prefix);
  const also = () => {
    const [rule, known] = [typed(), found.value];
    if ("wrong" in rule || !rule.enabled || !(rule.expire || rule.expire_old)) return "";
    if (!known) return "Counting what is old enough already…";
    if (known instanceof Error) return `What is old enough already cannot be counted. ${known.message}`;
    return dueWords(rule, known.versions, known.whole, Date.now());
  };
  const title = old ? "Change a lifecycle rule" : "New lifecycle rule";
  await change(shown, "lifecycle", { title, form, also }, (known) => {
    const rule = typed();
    return "wrong" in rule ? rule : planRule(known, old, rule);
  }).finally(end);
}

/** @type {import("./one.js").Row} */
export const LIFECYCLE = {
  title: "Lifecycle",
  settings: ["lifecycle"],
  state: ({ set }) => (set.lifecycle ? "" : "None. Nothing is deleted by itself."),
  items: ({ set }) =>
    (set.lifecycle?.rules ?? []).map((/** @type {Rule} */ rule) => ({ rule, words: ruleWords(rule), name: rule.id })),
  rules: { edit, remove: (known, old) => planRule(known, old, null) },
};
