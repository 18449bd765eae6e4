/** The commands that restore from a backup. The page cannot do that itself: the private key must not reach a peer. */

import { h, show } from "../../core/dom.js";
import { random } from "../../core/random.js";
import { quoted } from "../../core/shell.js";
import { scope, signal, untracked } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { oneOf, only, pair, PLAIN } from "../../ui/fields.js";
import { fail } from "../../ui/toast.js";
import { choice } from "../../you/choice.js";

/** @typedef {Record<string, any>} Backup */
/** @typedef {{name: string, title: string, tenant: string}} Drive */

const MAX_PAGES = 50;
const BUCKET = /^[a-z0-9][a-z0-9.-]{2,62}$/;

/** The name under which the page saves a key. Each key has its own, so that no browser renames the file.
 * @param {string} recipient */
export const keyFile = (recipient) => recipient.startsWith("age1") ? `backup-${recipient.slice(-6)}.key` : "backup.key";

/** `atoll backup` with these words, and the options that read the backup. @param {Backup} backup @param {...string} words */
export function command({ to, machine, recipient }, ...words) {
  const keys = machine ? [] : ["--from-credentials-file", "keys.json"];
  const identity = recipient ? ["--identity", keyFile(recipient)] : [];
  return ["atoll", "backup", ...words, "--from", to, ...keys, ...identity].map(quoted).join(" ");
}

/** Where `command` runs, and which files it needs. @param {Backup} backup */
export const needs = ({ machine, recipient }) =>
  h(
    "p",
    { class: "soft" },
    machine
      ? `Run it on ${machine} as root, with an operator's profile.`
      : `Run it with an operator's profile. keys.json holds the store's keys: {"access_key": "…", "secret_key": "…"}, and "region" if it needs one.`,
    recipient && ` ${keyFile(recipient)} is the backup's private key; write the path of your own file.`,
  );

/** The buckets of all tenants that have a title. @returns {Promise<Drive[]>} */
async function allDrives() {
  const drives = [];
  for (let [pages, after] = [0, ""]; pages < MAX_PAGES; pages += 1) {
    const page = await ask(`/v1/buckets?all=true&after=${encodeURIComponent(after)}`);
    drives.push(...page.buckets.filter((/** @type {Drive} */ { title }) => title));
    if (!(after = page.next)) return drives;
  }
  throw new Error("There are too many drives to search their titles. Begin the path with a bucket's name.");
}

/** What a path may mean: it begins with the title of a drive, or the name of a bucket. @param {string} typed @param {Drive[]} drives */
function meanings(typed, drives) {
  const path = typed.replace(/^\s*(\w+:\/\/|\/)?/, "");
  const [first = ""] = path.split("/");
  const titled = drives.flatMap(({ name, title, tenant }) =>
    [title, `${title} (${name})`]
      .filter((shown) => name !== first && `${path}/`.toLowerCase().startsWith(`${shown}/`.toLowerCase()))
      .map((shown) => ({ bucket: name, path: name + path.slice(shown.length), label: `${tenant}: ${title} (${name})` }))
  ).sort((a, b) => a.label.localeCompare(b.label));
  return BUCKET.test(first) ? [{ bucket: first, path, label: `The bucket ${first}` }, ...titled] : titled;
}

/** @param {Backup} backup */
export function restore(backup) {
  const [what, path, at, where, into] = [signal("some"), signal(""), signal(""), signal("owner"), signal("")];
  const unique = random(2); // a name that is in use may be another tenant's
  const [drives, chosen] = [signal(/** @type {Drive[] | null} */ (null)), signal("")];
  allDrives().catch((error) => (fail(error), [])).then((all) => (drives.value = all));
  const options = () => meanings(path.value, drives.value ?? []);
  const source = () => options().find(({ bucket }, _, all) => all.length === 1 || bucket === chosen.value);
  const whose = () => {
    const all = options().map(({ bucket, label }) => /** @type {const} */ ([bucket, label]));
    if (all.length > 1) return untracked(() => choice("Whose drive", chosen, [["", "Choose…"], ...all]));
    return all.map(([, label]) => h("p", { class: "soft" }, label));
  };
  /** Why there is no command yet. */
  const lacking = () => {
    if (what.value !== "some" || !path.value || source()) return "";
    if (!drives.value) return "Looking for the drive…";
    if (options().length) return "Several drives have this title. Choose one.";
    return "No drive has this title. For a removed drive, write its bucket's name, which `atoll backup ls` shows.";
  };
  const proposed = () => {
    const bucket = source()?.bucket ?? "";
    return `${bucket.slice(0, 49).replace(/\.$/, "") || "BUCKET"}-${
      where.value === "me" ? "copy" : "restored"
    }-${unique}`;
  };
  const destination = () =>
    where.value === "back"
      ? []
      : ["--into", into.value.trim() || proposed(), ...(where.value === "me" ? ["--tenant", "operators"] : [])];
  const given = (/** @type {string} */ option, /** @type {string} */ text) => text.trim() ? [option, text.trim()] : [];
  const words = () => {
    if (what.value === "test") return ["check", "--all"];
    const some = what.value === "some" ? [source()?.path ?? "BUCKET/PATH", ...destination()] : [];
    if (some.length && !at.value.trim()) some.push("--undelete");
    return ["restore", ...some, ...given("--at", at.value)];
  };
  const [done, end] = scope(() => {
    const form = h(
      "div",
      { class: "setting-form" },
      oneOf("What", what, [
        ["some", "A file, folder or bucket"],
        ["all", "Everything, with the accounts", "Into a new, empty cluster."],
        ["test", "Nothing: only test the backup and its key"],
      ]),
      only(
        () => what.value === "some",
        oneOf("Where", where, [
          ["owner", "Into a new bucket of its owner"],
          ["me", "Into a new bucket of the operators, where you can read it"],
          ["back", "Back to its place"],
        ]),
        pair(
          field("Path", path, { ...PLAIN, placeholder: "My files/trip/hotel.pdf" }),
          only(() => where.value !== "back", field("Into the bucket", into, { ...PLAIN, placeholder: proposed })),
        ),
        show(h("div", {}), whose),
      ),
      only(
        () => what.value !== "test",
        field("As it was at", at, { ...PLAIN, placeholder: "the newest state" }, "Like yesterday 18:00, or 2h ago."),
      ),
    );
    const line = show(
      h("div", {}),
      () => lacking() ? h("p", { role: "status" }, lacking()) : copyable("Command", command(backup, ...words())),
    );
    const look = { does: "Done", told: true, wide: true };
    return dialog(`Restore from ${backup.name}`, [form, line, needs(backup)], () => {}, look);
  });
  return done.finally(end);
}
