/** The audit log: who did what to accounts and the cluster, and from where. The newest comes first. */

import { h, show } from "../core/dom.js";
import { exactly, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { newest } from "./audit-rows.js";

/** @typedef {import("./audit-rows.js").Row} Row */

/** What was done. The name of the user or thing to which it was done follows. */
const DID = /** @type {Record<string, string>} */ ({
  "session.begin": "signed in",
  "session.sso": "signed in through",
  "session.end": "signed out",
  "user.register": "made an account",
  "user.confirm": "confirmed an address",
  "user.reset": "asked for a new password",
  "user.password": "set a password",
  "user.email": "asked for another address",
  "user.create": "created the user",
  "user.change": "changed the user",
  "user.delete": "deleted the user",
  "user.link": "made a link or an invitation for",
  "tenant.create": "created the tenant",
  "tenant.change": "changed the tenant",
  "tenant.delete": "deleted the tenant",
  "policy.set": "saved the policy",
  "policy.delete": "deleted the policy",
  "group.set": "saved the group",
  "group.delete": "deleted the group",
  "provider.set": "saved the provider",
  "provider.delete": "deleted the provider",
  "root.replace": "replaced the root key by",
  "root.off": "switched off the key of",
  "key.create": "made the access key",
  "key.change": "changed the access key",
  "key.revoke": "revoked the access key",
  "share.create": "shared",
  "share.change": "changed the link",
  "share.move": "changed a link by moving or deleting",
  "share.revoke": "stopped sharing",
  "bucket.change": "changed a setting of the drive",
  "bucket.encrypt": "encrypted the drive",
  "target.create": "added the target for notifications",
  "target.delete": "deleted the target for notifications",
  "backup.set": "added or changed the backup",
  "backup.check": "began a check of the backup",
  "backup.restore": "began a restore of",
  "backup.remove": "removed the backup",
  "factor.begin": "began to set up codes by",
  "factor.confirm": "switched on codes by",
  "factor.remove": "switched off codes by",
});
const WAYS = /** @type {Record<string, string>} */ ({ totp: "authenticator app", email: "mail", hook: "message" });

/** A row of the log as a sentence. @param {Row} row */
function sentence({ kind, who, about, result }) {
  const name = who === "(nobody)" ? "Somebody unknown" : who;
  if (kind === "session.begin" && result === "InvalidCredentials") return `${name} gave a wrong password`;
  if (kind === "session.begin" && result === "SecondFactorRequired") {
    return `${name} gave the password; a code was asked for`;
  }
  const what = kind.startsWith("factor.") ? WAYS[about] ?? about : about;
  const did = `${name} ${DID[kind] ?? kind.replace(".", ": ")}${what && what !== who ? ` ${what}` : ""}`;
  return result === "ok" ? did : `${did}: refused, ${result}`;
}

/** The audit log, as a section of the page People.
 * @param {import("../core/signal.js").Signal<string>} who The user that it is about; "" for all. @param {import("../core/signal.js").Signal<number>} changes Read again when this changes. */
export function audit(who, changes) {
  const found = signal(/** @type {{rows: Row[], more: boolean} | null} */ (null));
  let turn = 0;
  const load = async (/** @type {string} */ name, /** @type {string} */ until = "") => {
    turn += 1;
    const mine = turn;
    const told = await newest(name, until || undefined);
    if (mine !== turn) return;
    found.value = until ? { rows: [...(found.value?.rows ?? []), ...told.rows], more: told.more } : told;
  };
  const row = (/** @type {Row} */ one) =>
    h(
      "li",
      { class: one.result === "ok" || one.result === "SecondFactorRequired" ? "" : "refused" },
      h(
        "time",
        { datetime: one.time, title: `${exactly(Date.parse(one.time))}, from ${one.network || "a peer"}` },
        when(Date.parse(one.time)),
      ),
      h(
        "span",
        {},
        sentence(one),
        one.network && (one.kind.startsWith("session.") || one.result !== "ok")
          ? h("small", { class: "soft" }, ` from ${one.network}`)
          : "",
      ),
    );
  const rows = () => {
    if (!found.value) return waiting();
    const { rows, more } = found.value;
    const oldest = rows.at(-1)?.time;
    return [
      rows.length ? h("ol", {}, ...rows.map(row)) : h("p", { class: "soft" }, "Nothing in the last 400 days."),
      more && oldest
        ? h("button", { class: "bare link", onclick: () => load(who.value, oldest).catch(fail) }, "Show older")
        : "",
    ];
  };
  show(h("i", {}), () => {
    const name = who.value;
    if (changes.value >= 0) load(name).catch(fail);
    return "";
  });
  return h(
    "section",
    { class: "audit", "aria-label": "Audit log" },
    show(h("header", {}), () => [
      h("h2", {}, who.value ? `About ${who.value}` : "Audit log"),
      who.value ? h("button", { class: "bare", onclick: () => (who.value = "") }, icon("close"), "Show all") : "",
    ]),
    show(h("div", {}), rows),
  );
}
