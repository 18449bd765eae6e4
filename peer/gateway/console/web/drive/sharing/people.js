/** Shares with people: the Share dialog, in which the owner adds, changes and removes them. */

import { h, show } from "../../core/dom.js";
import { counted, listed } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { dialog } from "../../ui/dialog.js";
import { PLAIN } from "../../ui/fields.js";
import { say } from "../../ui/say.js";
import { toast } from "../../ui/toast.js";
import { driveNamed } from "../drives/drives.js";
import { keptAccess, opens, recipient, targetOf } from "./reach.js";
import { linksInto, loadOwn, nameAt, noted, reload, revoke } from "./shared.js";
import { suggestions } from "./suggestions.js";

/** @typedef {import("./reach.js").Link} Link */
/** @typedef {import("./reach.js").Recipient} Recipient */

/** Peers allow so many shares with one recipient in a drive. */
const MAX_SHARES = 100;

/** @param {Link} share */
export const whoOf = (share) => recipient(share.to ?? {}).replace(/^the group/, "Group");

/** @param {string} bucket @param {boolean} edit @param {string} label @param {(edit: boolean) => void} chosen */
function rightChoice(bucket, edit, label, chosen) {
  const onchange = (/** @type {Event} */ event) =>
    chosen(/** @type {HTMLSelectElement} */ (event.target).value === "edit");
  return h(
    "select",
    { "aria-label": label, onchange },
    h("option", { value: "view", selected: !edit }, "Can view"),
    h("option", { value: "edit", selected: edit, disabled: !edit && !driveNamed(bucket)?.versions }, "Can edit"),
  );
}

/** Resolves to a warning if the recipient still has the access that was taken from this share.
 * @param {Link} share @param {boolean} edit Whether only the right to edit was taken. */
const stillHas = (share, edit) =>
  reload(share.bucket).then(
    (working) => keptAccess(share, working, (one) => nameAt(one.bucket, targetOf(one)), edit),
    (error) => `That is saved, but whether another share gives the same access is not known. ${error.message}`,
  );

/** Ends a share. Resolves to a warning, or "". @param {Link} share */
async function takeBack(share) {
  await revoke(share);
  noted(share, null);
  const warning = await stillHas(share, false);
  if (!warning) say(`No longer shared with ${whoOf(share)}`);
  return warning;
}

/** @param {string} warning */
const warnByToast = (warning) => void (warning && toast(warning, { error: true }));

/** The controls of a working share. Only its maker can change it.
 * @param {Link} share @param {(warning: string) => void} warn Called after each action, with "" if all is as it seems. */
export function shareControls(share, warn = warnByToast) {
  const who = whoOf(share);
  const change = (/** @type {boolean} */ edit) =>
    ask(`/v1/shares/${share.id}`, { method: "PATCH", json: { edit } })
      .then(async (now) => {
        noted(share, now);
        warn(edit ? "" : await stillHas(share, true));
      }, (error) => {
        /** @type {HTMLSelectElement} */ (right).value = share.edit ? "edit" : "view";
        warn(error.message);
      });
  const right = share.user
    ? h("span", { class: "soft" }, `Can ${share.edit ? "edit" : "view"}, by ${share.user}`)
    : rightChoice(share.bucket, Boolean(share.edit), `What ${who} can do`, change);
  const name = `Stop sharing with ${who}`;
  const onclick = () => void takeBack(share).then(warn, (error) => warn(error.message));
  return [
    right,
    h("button", { type: "button", class: "bare only-icon", title: name, "aria-label": name, onclick }, icon("close")),
  ];
}

/** Who has a file or folder, also through a folder above.
 * @param {string} bucket @param {string} key @param {(warning: string) => void} warn */
function holders(bucket, key, warn) {
  const row = (/** @type {Link} */ one) =>
    h(
      "li",
      {},
      icon(one.to?.group ? "people" : "person"),
      h("span", { class: "who" }, whoOf(one)),
      targetOf(one) === key
        ? shareControls(one, warn)
        : h("span", { class: "soft" }, `Can ${one.edit ? "edit" : "view"} all of “${nameAt(bucket, targetOf(one))}”`),
    );
  return show(
    h("ul", { class: "holders", "aria-label": "Shared with" }),
    () => linksInto(bucket).filter((one) => one.to && opens(one, key)).map(row),
  );
}

/** Who has all of these files and folders. @param {string} bucket @param {{key: string}[]} entries */
function commonHolders(bucket, entries) {
  const byName = Map.groupBy(linksInto(bucket).filter((one) => one.to), whoOf);
  const found = [...byName].filter(([, shares]) => entries.every(({ key }) => shares.some((one) => opens(one, key))));
  return found.length ? `Shared with ${listed(found.map(([name]) => name))}. Change that under “Shared by me”.` : "";
}

/** Shares a file or folder, but takes no right away. `had`: the recipient had that much already.
 * @param {Recipient & {edit: boolean}} json @param {Link[]} known The user's shares of it.
 * @returns {Promise<{share: Link, had: boolean}>} */
async function give(json, known) {
  const suffices = (/** @type {Link} */ one) => one.edit || !json.edit;
  const named = known.find((one) => recipient(one.to ?? {}) === recipient(json));
  if (named && suffices(named)) return { share: named, had: true };
  let share = await ask("/v1/shares", { method: "POST", json });
  // Only the peer knows whom an e-mail address names, and it has changed that person's share.
  const old = known.find((one) => one.id === share.id);
  if (old?.edit && !share.edit) share = await ask(`/v1/shares/${old.id}`, { method: "PATCH", json: { edit: true } });
  return { share, had: Boolean(old && suffices(old)) };
}

/** `links`: shown below the people. `all`: the selection, of which each gets a share of its own.
 * @param {string} bucket @param {{key: string, name: string, folder: boolean}} entry @param {import("../../core/dom.js").Child} links */
export async function shareWithPeople(bucket, entry, links, all = [entry]) {
  const several = all.length > 1;
  const [group, edit, wrong, typed] = [signal(false), signal(false), signal(""), signal("")];
  reload(bucket).catch((error) => (wrong.value = `Who has this already is not known. ${error.message}`));
  const label = () => (group.value ? "Name of the group" : "User name or e-mail");
  const input = /** @type {HTMLInputElement} */ (
    h("input", { ...PLAIN, required: true, autofocus: true, "aria-label": label, placeholder: label })
  );
  const kind = h(
    "select",
    {
      "aria-label": "Share with",
      onchange: () => (group.value = /** @type {HTMLSelectElement} */ (kind).value === "group"),
    },
    h("option", { value: "user" }, "Person"),
    h("option", { value: "group" }, "Group"),
  );
  input.addEventListener("input", () => (typed.value = input.value));
  const has = (/** @type {Recipient} */ who) => {
    const shares = linksInto(bucket, false).filter((one) => one.to && recipient(one.to) === recipient(who));
    return all.every(({ key }) => shares.some((one) => targetOf(one) === key));
  };
  const choose = (/** @type {Recipient} */ who) => {
    group.value = Boolean(who.group);
    /** @type {HTMLSelectElement} */ (kind).value = who.group ? "group" : "user";
    input.value = who.user ?? who.group ?? "";
    input.dispatchEvent(new Event("input", { bubbles: true }));
    input.focus();
  };
  let sending = "";
  // Only Add shares: half of a name may be somebody else's whole name.
  const unsaved = () => {
    const name = input.value.trim();
    return name && name !== sending ? `“${name}” is not added yet. Press Add to share.` : "";
  };
  const add = async () => {
    wrong.value = "";
    if (all.length > MAX_SHARES) throw new Error(`For more than ${MAX_SHARES} items, share a folder or make a link.`);
    const name = sending = input.value.trim();
    const terms = { bucket, [group.value ? "group" : "user"]: name, edit: edit.value };
    const results = [];
    try {
      const own = (await reload(bucket)).filter((one) => one.to && !one.user);
      for (const [done, { key, folder }] of all.entries()) {
        const json = { ...terms, [folder ? "prefix" : "key"]: key };
        const result = await give(json, own.filter((one) => targetOf(one) === key)).catch((error) => {
          if (done) error.message = `Only ${done} of ${all.length} are shared. ${error.message}`;
          throw error;
        });
        results.push(result);
      }
    } finally {
      sending = "";
      if (results[0]) noted(results[0].share, results[0].share);
      if (several) loadOwn().catch(() => {});
    }
    if (input.value.trim() === name) input.value = typed.value = ""; // the user may be typing the next name
    input.focus();
    const who = whoOf(/** @type {Link} */ (results[0]?.share));
    if (results.every((one) => one.had)) wrong.value = `${who} has this already. Nothing was changed.`;
    else say(`Shared with ${who}`);
  };
  const hint = () => {
    const [view, change] = several
      ? ["They can open and download only these.", "They can also change these. You keep the old versions."]
      : entry.folder
      ? [
        "They can open and download what is in it.",
        "They can also add, rename and delete. You can restore what they delete.",
      ]
      : ["They can open and download it.", "They can also replace it. You keep the old version."];
    return `${edit.value ? change : view}${group.value ? " Write a group of another tenant as TENANT/NAME." : ""}`;
  };
  const settings = h("a", {
    href: to("~buckets", bucket),
    onclick: () => settings.closest("dialog")?.close(),
  }, "Settings");
  await dialog(
    several ? `Share ${counted(all.length, "item")}` : `Share “${entry.name}”`,
    [
      h(
        "div",
        { class: "add-people" },
        input,
        suggestions(typed, has, choose),
        kind,
        rightChoice(bucket, false, "What they can do", (now) => (edit.value = now)),
        h("small", { class: "soft" }, hint),
        !driveNamed(bucket)?.versions &&
          h("small", { class: "soft" }, "To let others edit, keep old versions in this drive: ", settings),
      ),
      h("p", { class: "wrong", role: "alert", hidden: () => !wrong.value }, () => wrong.value),
      several
        ? h("p", {}, () => commonHolders(bucket, all))
        : holders(bucket, entry.key, (warning) => input.isConnected ? (wrong.value = warning) : warnByToast(warning)),
      links,
    ],
    add,
    { does: "Add", stays: true, unsaved },
  );
}
