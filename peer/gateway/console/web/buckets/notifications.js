/** The row and the form for the rules by which webhooks are told of changes. */

import { listed } from "../core/format.js";
import { signal } from "../core/signal.js";
import { ask, query, user } from "../link/api.js";
import { field } from "../ui/dialog.js";
import { pair, PLAIN, someOf } from "../ui/fields.js";
import { choice } from "../you/choice.js";
import { change } from "./change.js";
import { atoll, othersStay, replaced, setting } from "./plan.js";
import { prefixMistake, suffixMistake } from "./prefixes.js";

/** @typedef {{id?: string, target: string, events: string[], prefix?: string, suffix?: string}} Rule */

const NAME = "notifications";
/** The events that the form offers by itself: S3's name, that of the command, a label, and words. */
const EVENTS = [
  ["s3:ObjectCreated:*", "put", "A file is stored", "stored"],
  ["s3:ObjectRemoved:*", "delete", "A file is deleted", "deleted"],
  ["s3:LifecycleExpiration:*", "expire", "A lifecycle rule removes a file", "removed by a lifecycle rule"],
];
const PAGES_MOST = 10;
const usual = (/** @type {string} */ event) => EVENTS.find(([name]) => name === event);

/** @param {Rule} rule */
function words({ target, events, prefix, suffix }) {
  const names = [prefix && `begins with “${prefix}”`, suffix && `ends with “${suffix}”`].filter(Boolean).join(" and ");
  const [plain, other] = [events.filter(usual), events.filter((one) => !usual(one))];
  const file = names ? `a file whose name ${names}` : "a file";
  const when = plain.length ? `when ${file} is ${plain.map((one) => usual(one)?.[3]).join(" or ")}` : "";
  const of = other.length ? `of ${listed(other)} for ${plain.length && names ? "such a file" : file}` : "";
  return `The webhook ${target} is told ${[when, of].filter(Boolean).join(", and ")}.`;
}

/** @param {import("./known.js").Known} known @param {Rule | null} old @param {Rule | null} rule @returns {import("./plan.js").Plan} */
function plan({ bucket, set }, old, rule) {
  /** @type {Rule[]} */
  const before = set[NAME]?.rules ?? [];
  const rules = replaced(before, old, rule);
  if ("wrong" in rules) return rules;
  const says = [rule ? words(rule) : `This ends: ${old && words(old)}`];
  says.push(...othersStay(rules.length - Number(Boolean(rule))));
  const json = { rules };
  // `notify` replaces a rule of the same target, so it is only shown where there is none.
  if (!rule || old || before.some((one) => one.target === rule.target)) {
    return { says, json, command: setting(json, "setting", bucket.name, NAME) };
  }
  const events = rule.events.map((one) => usual(one)?.[1]).join(",");
  const names = [...(rule.prefix ? ["--prefix", rule.prefix] : []), ...(rule.suffix ? ["--suffix", rule.suffix] : [])];
  return { says, json, command: atoll("notify", bucket.name, "--to", rule.target, "--events", events, ...names) };
}

/** The names of the webhooks that the user's buckets may use. */
async function targets() {
  /** @type {{name: string, tenant?: string | null}[]} */
  const found = [];
  for (let [after, pages] = ["", 0]; pages < PAGES_MOST && (after || !pages); pages += 1) {
    const page = await ask(`/v1/targets${query({ after })}`);
    found.push(...page.targets);
    after = page.next ?? "";
  }
  return found.filter((one) => !one.tenant || one.tenant === user.value?.tenant).map((one) => one.name).sort();
}

/** @param {import("./change.js").Shown} shown @param {Rule | null} old */
async function edit(shown, old) {
  const names = [...new Set([...(old ? [old.target] : []), ...(await targets())])];
  const title = old ? "Change a notification" : "New notification";
  if (!names.length) {
    const wrong =
      "No webhook is allowed for this bucket yet. An operator allows one with: atoll target create NAME URL";
    return change(shown, NAME, { title, form: [] }, () => ({ wrong }));
  }
  const [target, prefix, suffix] = [signal(names[0] ?? ""), signal(old?.prefix ?? ""), signal(old?.suffix ?? "")];
  const events = signal(old?.events ?? ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]);
  const others = events.value.filter((one) => !usual(one)).map((one) => [one]);
  const form = [
    choice("Webhook", target, names.map((one) => [one, one])),
    someOf("Tell it when", events, [...EVENTS.map(([name = "", , label = ""]) => [name, label]), ...others]),
    pair(
      field("Only names that begin with", prefix, { ...PLAIN, placeholder: "anything" }),
      field("Only names that end with", suffix, { ...PLAIN, placeholder: "anything" }),
    ),
  ];
  return change(shown, NAME, { title, form }, (known) => {
    if (!events.value.length) return { wrong: "Choose an event." };
    const mistake = (prefix.value !== old?.prefix && prefixMistake(prefix.value)) ||
      (suffix.value !== old?.suffix && suffixMistake(suffix.value));
    if (mistake) return { wrong: mistake };
    const about = { prefix: prefix.value || undefined, suffix: suffix.value || undefined };
    return plan(known, old, { ...old, target: target.value, events: events.value, ...about });
  });
}

/** @type {import("./one.js").Row} */
export const NOTIFICATIONS = {
  title: "Notifications",
  settings: [NAME],
  state: ({ set }) => (set[NAME].rules.length ? "" : "None. No webhook is told of changes."),
  items: ({ set }) => set[NAME].rules.map((/** @type {Rule} */ rule) => ({ rule, words: words(rule) })),
  rules: { edit, remove: (known, old) => plan(known, old, null) },
};
