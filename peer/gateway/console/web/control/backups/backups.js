/** The cluster's backups: their rows on the overview, and their page, which also lists the damaged objects. */

import { h, show, showFor } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, counted, duration, exactly, localTimes, size, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { derived, ended, signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { states } from "../../link/events.js";
import { copyable, dialog } from "../../ui/dialog.js";
import { tick } from "../../ui/fields.js";
import { fail, toast } from "../../ui/toast.js";
import { mayAct } from "../ring/act.js";
import { addBackup } from "./backup-add.js";
import { command, needs, restore } from "./backup-restore.js";
import { withCommands } from "../health/standing.js";

/** @typedef {Record<string, any>} Told */

const AGAIN_MS = 3_000;
const DAMAGED_MOST = 100;
const PAGE = to("~control", "backups");
const VERSIONS = "The store keeps versions. Let a lifecycle rule expire the noncurrent ones, or it grows forever.";
const RENEW_KIT = "If you have a recovery kit, renew it: `sudo atoll setup --from OLD-KIT`, " +
  "with `--identity KEYFILE` if this backup has a new key.";

/** What viewers see, too. @returns {Told[]} */
const summaries = () => states.value.cluster?.backups ?? [];

/** @param {string} title @param {string | null} moment @param {string} never */
function dated(title, moment, never) {
  const at = moment ? Date.parse(moment) : 0;
  return h("div", {}, h("span", {}, title), h("strong", { title: at ? exactly(at) : "" }, at ? when(at) : never));
}

/** @param {Told} one */
const row = ({ name, state, away, look, told, copied_up_to, was_copied_up_to, checked }) =>
  h(
    "li",
    { class: look },
    h(
      "div",
      {},
      h("span", {}, h("a", { href: PAGE }, `Backup ${name}`)),
      h("b", {}, away ? "Away" : state[0].toUpperCase() + state.slice(1)),
    ),
    h("p", {}, localTimes(told ?? "")),
    dated(was_copied_up_to ? "Was up to" : "Copied up to", copied_up_to ?? was_copied_up_to, "Not yet"),
    dated("Last checked", checked, "Not yet"),
  );

/** @param {boolean} linked */
const none = (linked) =>
  h(
    "li",
    { class: "mind lacking" },
    h("div", {}, h("span", {}, "Backup"), h("b", {}, "None")),
    h(
      "p",
      {},
      "A fire, ransomware or a wrong delete can take all copies.",
      !mayAct() && " An operator can add a backup.",
    ),
    linked && mayAct() && h("div", {}, h("a", { class: "button", href: PAGE }, "Set up a backup")),
  );

/** One row for each backup, or one that says that there is none. `linked`: with the way to add one. */
export function backups(linked = true) {
  // To the minute, so that the rows are not drawn anew with every event.
  const rows = derived(() =>
    JSON.stringify(
      summaries().map((one) => ({
        ...one,
        message: "",
        behind_s: 0,
        copied_up_to: one.copied_up_to && `${one.copied_up_to.slice(0, 16)}Z`,
      })),
    )
  );
  // Peers that have started without a quorum know of no backup.
  const known = derived(() => states.value.cluster?.verdict !== "unavailable");
  return show(h("ul", { class: "answers backups", "aria-label": "Backups" }), () => {
    const all = JSON.parse(rows.value);
    return all.length || !known.value ? all.map(row) : none(linked);
  });
}

// --- the page

/** @param {Told} backup */
function check({ name }) {
  const all = signal(false);
  return dialog(
    `Check ${name}`,
    [
      h("p", {}, "The cluster compares both sides, reads a sample back, and copies again what is missing or damaged."),
      tick("Read everything back", all, "This takes longer, and a store may charge for it."),
    ],
    () => ask(`/v1/backups/${name}/check`, { method: "POST", json: { all: all.value } }),
    { does: "Check" },
  );
}

/** @param {Told} backup */
async function remove(backup) {
  const done = await dialog(
    `Remove ${backup.name}?`,
    [
      h("p", {}, "Nothing is copied there any more. What is there stays, so keep its key and this command."),
      copyable("To restore from it", command(backup, "restore")),
    ],
    () => ask(`/v1/backups/${backup.name}`, { method: "DELETE" }).then(() => true),
    { does: "Remove", danger: true },
  );
  if (done) toast(`The backup ${backup.name} is removed`);
}

/** @param {Told} backup */
function copying({ state, comparison, waiting }) {
  if (state === "copying" && comparison?.listed) {
    return `${size(comparison.done_bytes)} of ${size(comparison.bytes)} are there`;
  }
  return waiting ? `${counted(waiting, "item")} to go` : "";
}

/** @param {Told} backup */
function checked({ check, problem }) {
  if (!check) return "Not yet";
  const done = `${counted(check.keys, "item")} compared, ${count(check.read_keys)} read back`;
  if (!check.ended && problem) return `Waits until the backup can use its target again${check.keys ? `: ${done}` : ""}`;
  if (!check.ended) return `Under way: ${done}`;
  const wrong = [
    check.found && `${count(check.found)} lost or damaged, ${count(check.mended)} copied again`,
    check.uncopied && `${count(check.uncopied)} not copied yet`,
    check.unread && `${count(check.unread)} archived and not read`,
    check.known && `${count(check.known)} with an earlier state that was reported as damaged before`,
  ].filter(Boolean);
  return `${when(Date.parse(check.ended))}: ${done}; ${wrong.join("; ") || "nothing wrong"}`;
}

const timeOf = (/** @type {string | null} */ moment) => (moment ? exactly(Date.parse(moment)) : "");

/** @param {Told} backup */
function comparing({ comparison }) {
  if (typeof comparison?.part !== "number") return "";
  const done = `${Math.min(99, Math.floor(100 * comparison.part))} % done`;
  return comparison.left_s === null ? done : `${done}, about ${duration(comparison.left_s)} left`;
}

const VISIBLE_NAMES = "Visible at the target, as this backup has an older format. To hide them, add a new backup.";

/** The lines of a backup's card. Empty ones are hidden. @type {[string, (one: Told) => string][]} */
const FACTS = [
  ["Goes to", (one) => (one.machine ? `${one.to} on ${one.machine}` : one.to)],
  ["Copied up to", (one) => timeOf(one.copied_up_to)],
  ["Was up to", (one) => timeOf(one.was_copied_up_to)],
  ["Copying", copying],
  ["Comparing", comparing],
  ["Problem", (one) => one.problem],
  ["Last compared", (one) => timeOf(one.compared)],
  ["Last check", checked],
  ["Found", (one) => one.check?.findings.join("; ") ?? ""],
  ["Buckets", (one) => one.buckets.join(", ") || "All, and the accounts"],
  ["Left out", (one) => one.left_out.join("; ")],
  ["Keeps old data", (one) => duration(one.keep_s) + (one.keep_from ? `, from ${timeOf(one.keep_from)} on` : "")],
  ["Old files stay", (one) => one.pruning_refused || (one.target_versions ? VERSIONS : "")],
  ["Limit", (one) => (one.bytes_per_s ? `${size(one.bytes_per_s)} a second` : "")],
  ["Public key", (one) => one.recipient ?? "None: it is not encrypted"],
  ["File names", (one) => (one.recipient && !one.names_hidden ? VISIBLE_NAMES : "")],
];

/** @param {{value: Told}} one @param {() => void} changed */
function card(one, changed) {
  const button = (/** @type {string} */ name, /** @type {(backup: Told) => Promise<unknown>} */ run) =>
    h("button", { onclick: () => run(one.value).then(changed, fail) }, name);
  const facts = FACTS.map(([name, read]) => {
    const text = derived(() => localTimes(read(one.value) ?? ""));
    return h("div", { hidden: () => !text.value }, h("dt", {}, name), h("dd", {}, () => text.value));
  });
  const word = () => (one.value.away ? "away" : one.value.state);
  return h(
    "section",
    { class: "card backup", "aria-label": `Backup ${one.value.name}` },
    h(
      "header",
      { class: "heading" },
      h(
        "div",
        {},
        h("h2", {}, one.value.name, h("span", { class: () => `state ${one.value.look}` }, word)),
        h("p", { class: "soft" }, () => localTimes(one.value.told)),
      ),
      h("div", { class: "acts" }, button("Check…", check), button("Restore…", restore), button("Remove…", remove)),
    ),
    h("p", { class: "notice-line", hidden: () => !one.value.remedy }, withCommands(() => one.value.remedy)),
    h("dl", { class: "peer-facts" }, ...facts),
  );
}

/** The damaged objects, and the ways to mend them. @param {number} total @param {Told[]} objects @param {Told[]} all */
function damaged(total, objects, all) {
  const line = (/** @type {Told} */ one) =>
    h(
      "li",
      {},
      `${one.bucket}/${one.key}`,
      h("small", { class: "soft" }, `${size(one.size)}, version ${one.version}, found ${when(Date.parse(one.found))}`),
    );
  const ways = () => [
    h("ul", {}, objects.map(line)),
    total > DAMAGED_MOST && h("p", {}, withCommands(() => "`atoll repair damaged` lists them all.")),
    ...all.flatMap((
      one,
    ) => [copyable(`To mend them from ${one.name}`, command(one, "restore", "--damaged")), needs(one)]),
    !all.length && copyable("If you have an earlier backup", "atoll backup restore --damaged --from TARGET"),
    h(
      "p",
      {},
      withCommands(() =>
        "Otherwise upload each file again, or give it up: `atoll rm BUCKET/KEY --version VERSION`. " +
        "Then check the disks, and look for more damage: `atoll repair start scrub`."
      ),
    ),
  ];
  return [
    h("h2", {}, counted(total, "damaged object")),
    h("p", {}, "Some bytes are bad on every disk that held them, so no peer can repair them."),
    ...(mayAct() ? ways() : [h("p", {}, "An operator sees their names here, and how to mend them.")]),
  ].filter(Boolean);
}

/** What only operators may read, asked every few seconds. `all` is null while it is not known.
 * @param {{value: number}} lost The number of damaged objects. */
function watched(lost) {
  const [all, objects] = [signal(/** @type {Told[] | null} */ (null)), signal(/** @type {Told[]} */ ([]))];
  const trouble = signal("");
  let [timer, turn, open] = [0, 0, mayAct()];
  const load = async () => {
    clearTimeout(timer);
    if (!open) return;
    const mine = ++turn;
    try {
      const [told, bad] = await Promise.all([
        ask("/v1/backups"),
        lost.value ? ask(`/v1/cluster/damaged?limit=${DAMAGED_MOST}`) : { objects: [] },
      ]);
      if (mine === turn) [all.value, objects.value, trouble.value] = [told.backups, bad.objects, ""];
    } catch (error) {
      if (mine === turn) [all.value, trouble.value] = [null, error instanceof Error ? error.message : String(error)];
    }
    if (mine === turn) timer = setTimeout(load, AGAIN_MS);
  };
  load();
  ended(() => (open = false));
  return { all, objects, trouble, load };
}

export function backupsPage() {
  const lost = derived(() => states.value.cluster?.losses?.objects ?? 0);
  const { all, objects, trouble, load } = watched(lost);
  const kit = signal("");
  const omitted = derived(() => all.value?.[0]?.notes[0]?.message ?? "");
  const add = async () => {
    const made = await addBackup((all.value ?? summaries()).map((one) => one.name));
    if (made) {
      toast(`The backup ${made.name} is added`);
      kit.value = RENEW_KIT;
    }
    await load();
  };
  // Only what the commands need, so that a selected command is not drawn anew with each answer.
  const damage = derived(() => {
    const places = all.value?.map(({ name, to, machine, recipient }) => ({ name, to, machine, recipient }));
    return lost.value && (places || !mayAct()) ? JSON.stringify([lost.value, objects.value, places]) : "";
  });
  const listed = (/** @type {string} */ json) => {
    if (!json) return [];
    const [total, some, places] = JSON.parse(json);
    return damaged(total, some, places);
  };
  return [
    h(
      "header",
      { class: "heading" },
      h(
        "div",
        {},
        h("h1", {}, "Backups"),
        h("p", { class: "soft" }, "Copies of the buckets and accounts, kept elsewhere."),
      ),
      mayAct() && h("button", { class: "main", onclick: () => add().catch(fail) }, icon("plus"), "Add a backup"),
    ),
    h(
      "p",
      { class: "notice-line", hidden: () => !trouble.value },
      () => `The details cannot be read. ${trouble.value}`,
    ),
    h("p", { class: "notice-line", hidden: () => !kit.value }, withCommands(() => kit.value)),
    h("p", { class: "notice-line", hidden: () => !omitted.value }, withCommands(() => omitted.value)),
    showFor(h("section", { class: "card backup damaged", hidden: () => !damage.value }), damage, listed),
    h("div", { hidden: () => Boolean(all.value?.length) }, backups(false)),
    each(h("div", { class: "page-part" }), () => all.value ?? [], (one) => one.name, (one) => card(one, load)),
  ];
}
