/** The settings of one bucket: a row for each, with its state in words and a button that changes it. */

import { h, show } from "../core/dom.js";
import { count, size, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { to } from "../core/route.js";
import { derived, ended, signal, untracked } from "../core/signal.js";
import { Problem, user } from "../link/api.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { ACCESS } from "./access.js";
import { change } from "./change.js";
import { CORS } from "./cors.js";
import { marks, used } from "./facts.js";
import { GENERAL } from "./general.js";
import { COMPRESSION, ENCRYPTION, LOCK, SSE_C, VERSIONING } from "./keeping.js";
import { readBucket } from "./known.js";
import { LIFECYCLE } from "./lifecycle.js";
import { NOTIFICATIONS } from "./notifications.js";

/** @typedef {import("./change.js").Shown} Shown */
/** @typedef {import("./known.js").Known} Known */
/** A rule or a statement. @typedef {{words: string, name?: string, rule?: any}} Item */
/** `settings`: its names in the peers' table. `listed`: the bucket's entry tells its state, so operators see it in other
 * tenants. `operators`: they change it, and nobody else. `does`: the label of its button, "" for none. `rules`: its items
 * are changed one by one.
 * @typedef {{title: string, settings: string[], listed?: boolean, operators?: boolean, state: (known: Known) => string, items?: (known: Known) => Item[], does?: (known: Known) => string, edit?: (shown: Shown) => Promise<unknown>, rules?: {edit: (shown: Shown, old: any) => Promise<unknown>, remove: (known: Known, old: any) => import("./plan.js").Plan}}} Row */

/** @type {Row} */
const WEBSITE = {
  title: "Website",
  settings: ["website"],
  listed: true,
  state: ({ bucket: { name, website } }) =>
    website === undefined
      ? `None. “atoll bucket website ${name} --publish” makes one.`
      : website
      ? `What everybody may read is shown at ${website}`
      : "It has no address: the peers need --site-domain.",
};

/** @type {[string, Row[]][]} */
const SECTIONS = [
  ["Access", [...ACCESS, CORS, WEBSITE]],
  ["Versions and protection", [VERSIONING, LIFECYCLE, LOCK, ENCRYPTION, SSE_C]],
  ["General", [...GENERAL, COMPRESSION, NOTIFICATIONS]],
];

/** @param {Row} row @param {Shown} shown */
function settingRow({ title, settings, listed, operators, state, items, does, edit, rules }, shown) {
  const { known } = shown;
  const [name = ""] = settings;
  const unread = () => known.value.unread[name] ?? "";
  const may = () => (operators ? user.value?.operator : known.value.own && !unread());
  const label = () => (!may() ? "" : rules ? "Add a rule" : does?.(known.value) ?? (edit ? "Change" : ""));
  /** A changed rule has new buttons, so the focus goes to that of the row. @param {Promise<unknown> | undefined} work */
  const run = (work) => work?.catch(fail).finally(() => document.activeElement === document.body && button.focus());
  const button = h("button", {
    hidden: () => !label(),
    "aria-label": () => `${label()}: ${title}`,
    onclick: () => run(rules ? rules.edit(shown, null) : edit?.(shown)),
  }, label);
  const acts = (/** @type {NonNullable<Row["rules"]>} */ rules, /** @type {any} */ rule, /** @type {number} */ at) => {
    const look = { title: "Remove this rule?", form: [], does: "Remove", danger: true };
    const remove = () => change(shown, name, look, (now) => rules.remove(now, rule));
    return /** @type {const} */ ([["Change", "edit", () => rules.edit(shown, rule)], ["Remove", "bin", remove]]).map((
      [word, drawn, work],
    ) =>
      h("button", {
        class: "bare only-icon",
        title: word,
        "aria-label": `${word} rule ${at + 1}: ${title}`,
        onclick: () => run(work()),
      }, icon(drawn))
    );
  };
  const item = (/** @type {Item} */ { words, name, rule }, /** @type {number} */ at) =>
    h(
      "li",
      {},
      h("p", {}, words, name ? h("small", { class: "soft" }, `Named “${name}”`) : ""),
      rules ? acts(rules, rule, at) : "",
    );
  // As text, so that the row is built again only if it differs.
  const content = derived(() =>
    JSON.stringify(unread() && !listed ? [unread(), []] : [state(known.value), items?.(known.value) ?? []])
  );
  return h(
    "div",
    { class: "setting", "data-settings": settings.join(" ") },
    h("h3", {}, title),
    show(h("div", { class: "now" }), () => {
      const [words, found] = JSON.parse(content.value);
      const look = untracked(unread) === words ? "wrong" : "";
      return [words ? h("p", { class: look }, words) : "", found.length ? h("ul", {}, ...found.map(item)) : ""];
    }),
    button,
  );
}

/** @param {Known} known */
function summary({ bucket, own }) {
  const fact = (/** @type {string} */ name, /** @type {import("../core/dom.js").Child} */ value) =>
    h("div", {}, h("dt", { class: "soft" }, name), h("dd", {}, value));
  return [
    h(
      "dl",
      {},
      fact("Bucket", h("code", {}, bucket.name)),
      bucket.tenant === undefined ? "" : fact("Tenant", bucket.tenant || "deleted"),
      fact("Used", used(bucket.held, bucket.limits.bytes)),
      bucket.held?.saved_bytes ? fact("Saved by compression", size(bucket.held.saved_bytes)) : "",
      bucket.held ? fact("Objects", count(bucket.held.objects)) : "",
      bucket.created ? fact("Created", when(Date.parse(bucket.created))) : "",
    ),
    own ? h("a", { class: "button", href: to(bucket.name, "") }, icon("folder"), "Open the files") : "",
    marks(bucket, own),
  ];
}

/** The page. `read` is told of the bucket whenever it was read. `last` makes what follows the settings of an own bucket.
 * @param {string} name @param {(known: Known) => void} read @param {(known: Known) => import("../core/dom.js").Child} [last] */
export function oneBucket(name, read, last = () => "") {
  const known = signal(/** @type {Known | null} */ (null));
  const trouble = signal(/** @type {Error | null} */ (null));
  let [begun, shown_turn] = [0, 0];
  const reload = async () => {
    const turn = ++begun;
    const found = await readBucket(name);
    if (turn < shown_turn) return;
    shown_turn = turn;
    read(known.value = found);
  };
  const load = () => (trouble.value = null, reload().catch((error) => (trouble.value = error)));
  // After other errors, what was read last stays.
  const vanish = (/** @type {Error} */ error) => isMissing(error) && ([known.value, trouble.value] = [null, error]);
  const again = () => void (document.querySelector("dialog[open]") || reload().catch(vanish));
  load();
  addEventListener("focus", again);
  ended(() => removeEventListener("focus", again));
  const shown = /** @type {Shown} */ ({ known, reload });
  const own = derived(() => known.value?.own);
  return show(h("div", { class: "one-bucket" }), () => {
    if (own.value === undefined) return trouble.value ? unreachable(name, trouble.value, load) : waiting();
    const section = (/** @type {[string, Row[]]} */ [title, rows]) =>
      h(
        "section",
        {},
        h("h2", {}, title),
        ...rows.filter((row) => own.value || row.listed).map((row) => settingRow(row, shown)),
      );
    return [
      show(h("div", { class: "bucket-summary" }), () => summary(shown.known.value)),
      own.value ? "" : h(
        "p",
        { class: "notice-line" },
        "This bucket belongs to another tenant. Operators set its quota; only its users see its files and its rules.",
      ),
      ...SECTIONS.map(section),
      own.value ? show(h("div", {}), () => last(shown.known.value)) : "",
    ];
  });
}

/** @param {Error} error */
const isMissing = (error) => error instanceof Problem && [400, 404].includes(error.status);

/** @param {string} name @param {Error} error @param {() => void} again */
function unreachable(name, error, again) {
  const missing = isMissing(error);
  return h(
    "div",
    { class: "empty" },
    icon(missing ? "drive" : "warn"),
    h("h2", {}, missing ? `There is no bucket “${name}”` : "The bucket cannot be read"),
    h("p", { class: "soft" }, missing ? "It may have been deleted, or belong to another tenant." : error.message),
    missing ? "" : h("button", { onclick: again }, "Try again"),
  );
}
