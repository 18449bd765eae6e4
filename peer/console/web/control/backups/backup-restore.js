/** The commands that restore from a backup. The page cannot do that itself: the private key must not reach a peer. */

import { h, show } from "../../core/dom.js";
import { random } from "../../core/random.js";
import { quoted } from "../../core/shell.js";
import { scope, signal } from "../../core/signal.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { oneOf, only, pair, PLAIN } from "../../ui/fields.js";

/** @typedef {Record<string, any>} Backup */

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

/** @param {Backup} backup */
export function restore(backup) {
  const [what, path, at, where, into] = [signal("some"), signal(""), signal(""), signal("owner"), signal("")];
  const unique = random(2); // a name that is in use may be another tenant's
  const proposed = () => {
    const [bucket = ""] = path.value.trim().replace(/^\w+:\/\//, "").split("/");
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
    const some = what.value === "some" ? [path.value || "BUCKET/PATH", ...destination()] : [];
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
          field("Path", path, { ...PLAIN, placeholder: "photos/2026/" }),
          only(() => where.value !== "back", field("Into the bucket", into, { ...PLAIN, placeholder: proposed })),
        ),
      ),
      only(
        () => what.value !== "test",
        field("As it was at", at, { ...PLAIN, placeholder: "the newest state" }, "Like yesterday 18:00, or 2h ago."),
      ),
    );
    const line = show(h("div", {}), () => copyable("Command", command(backup, ...words())));
    const look = { does: "Done", told: true, wide: true };
    return dialog(`Restore from ${backup.name}`, [form, line, needs(backup)], () => {}, look);
  });
  return done.finally(end);
}
