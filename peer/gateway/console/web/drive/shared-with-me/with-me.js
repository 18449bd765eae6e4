/** Shared with me: the files and folders that others share with the user. */

import { h, show } from "../../core/dom.js";
import { exactly, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { ask } from "../../link/api.js";
import { dialog } from "../../ui/dialog.js";
import { fail } from "../../ui/toast.js";
import { chosen, renamed } from "../../upload/pick.js";
import { planned } from "../../upload/plan.js";
import { add } from "../../upload/queue.js";
import { described } from "../listing/described.js";
import { download } from "../download/download.js";
import { kindOf } from "../listing/kinds.js";
import { entryOf, folderAround } from "../listing/names.js";
import { viewer } from "../preview/preview.js";
import { loadReceived, nameOfShare, received, unread } from "../drives/received.js";
import { looking } from "../sharing/news.js";
import { opens, targetOf } from "../sharing/reach.js";

/** @typedef {import("../drives/received.js").Received} Received */

/** The shared file; undefined if it is gone. @param {Received} share */
const fileOf = ({ bucket, key = "" }) =>
  described(bucket, key).catch((error) => {
    if (error.code !== "NoSuchKey") throw error;
  });

/** @param {Received} share */
export async function openShared(share) {
  const { bucket, key = "" } = share;
  const found = await fileOf(share);
  if (!found) throw new Error(`“${nameOfShare(share)}” has been moved or deleted.`);
  const entry = entryOf(found, folderAround(key));
  viewer(bucket, [entry], entry);
}

/** @param {Received} share */
async function replace(share) {
  const [picked, second] = await chosen(false);
  if (!picked) return;
  if (second) throw new Error("Choose one file.");
  const name = nameOfShare(share);
  const old = await fileOf(share);
  const text = h("p", {}, `“${picked.path}” takes its place. ${share.user} keeps the old version.`);
  if (!(await dialog(`Replace “${name}”?`, [text], () => true, { does: "Replace" }))) return;
  add(share.bucket, folderAround(share.key ?? ""), [{ ...planned(renamed(picked, name)), replace: old?.etag }]);
}

/** @param {Received} share */
async function remove(share) {
  const key = targetOf(share);
  const other = received.value.find((one) => one.id !== share.id && one.bucket === share.bucket && opens(one, key));
  const outcome = other
    ? `You can still open it, through ${other.user}'s share of “${nameOfShare(other)}”.`
    : `You can no longer open it, unless ${share.user} shares it again.`;
  const text = h("p", {}, `${outcome} No file is deleted.`);
  const end = () => ask(`/v1/shares/${share.id}`, { method: "DELETE" }).finally(loadReceived);
  await dialog(`Remove “${nameOfShare(share)}”?`, [text], end, { does: "Remove" });
}

/** @param {Received} share @param {import("../../core/dom.js").Child} label */
function row(share, label) {
  const { bucket, key, prefix, user, edit } = share;
  const [name, created] = [nameOfShare(share), Date.parse(share.created)];
  /** @param {import("../../core/icons.js").IconName} sign @param {string} does @param {() => Promise<unknown>} run */
  const button = (sign, does, run) =>
    h(
      "button",
      { class: "bare", title: does, "aria-label": `${does} ${name}`, onclick: () => void run().catch(fail) },
      icon(sign),
      h("span", {}, does),
    );
  const item = { key: key ?? prefix ?? "", folder: !key };
  return h(
    "li",
    {},
    icon(key ? kindOf(name, "").kind : prefix ? "folder" : "drive"),
    key
      ? h("button", { class: "bare name", onclick: () => void openShared(share).catch(fail) }, name)
      : h("a", { class: "name", href: to(bucket, ...item.key.split("/")) }, name),
    h("span", { class: "soft where", title: exactly(created) }, when(created)),
    h("span", { class: "limits" }, label, `From ${user}, you can ${edit ? "edit" : "view"}`),
    h(
      "span",
      { class: "acts" },
      key && edit && button("upload", "Replace", () => replace(share)),
      item.key && button("download", "Download", () => download(bucket, [item])),
      share.to && button("close", "Remove", () => remove(share)),
    ),
  );
}

export function withMe() {
  loadReceived();
  const label = looking("~shared");
  return show(h("section", { class: "table-page" }), () => {
    // What is shared with a user and with their group is listed once, with the greater right.
    const byRight = received.value.toSorted((a, b) => +a.edit - +b.edit);
    const places = new Map(byRight.map((one) => [`${one.bucket}/${one.key ?? one.prefix}`, one]));
    const shares = [...places.values()].sort((a, b) => nameOfShare(a).localeCompare(nameOfShare(b)));
    const none = !shares.length && "Nothing is shared with you yet. What others share with you appears here.";
    return [
      (unread.value || none) && h("p", { class: "none soft", role: "status" }, unread.value || none),
      h("ul", { class: "listing" }, ...shares.map((one) => row(one, label(one)))),
    ];
  });
}
