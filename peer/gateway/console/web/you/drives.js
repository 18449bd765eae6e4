/** The user's drives: what they hold, their titles, and the bucket names that other programs use. */

import { h, show } from "../core/dom.js";
import { counted, size } from "../core/format.js";
import { to } from "../core/route.js";
import { signal } from "../core/signal.js";
import { drives } from "../drive/drives/drives.js";
import { loadDrives } from "../drive/drives/load.js";
import { marks } from "../drive/sharing/marks.js";
import { ask, at } from "../link/api.js";
import { dialog, field } from "../ui/dialog.js";
import { fail, toast } from "../ui/toast.js";

/** Asks for a new title, and gives it to the drive. @param {import("../drive/drives/drives.js").Drive} drive */
export async function renameDrive(drive) {
  const title = signal(drive.given);
  const done = await dialog(
    `Rename ${drive.title}`,
    [
      field(
        "Name",
        title,
        { autofocus: true, required: true, maxlength: 100, autocomplete: "off" },
        `Other programs still use the name ${drive.name}.`,
      ),
    ],
    () => ask(at(drive.name), { method: "PATCH", json: { title: title.value.trim() } }),
    { does: "Rename", ready: () => Boolean(title.value.trim()) },
  );
  if (!done) return;
  await loadDrives();
  toast(`The drive is called ${title.value.trim()}`);
}

/** This section of the account page. */
export function ownDrives() {
  const used = signal(/** @type {any} */ (null));
  ask("/v1/usage?limit=1000").then((told) => (used.value = told), () => {});
  if (!drives.value) loadDrives().catch(fail);
  const row = (/** @type {import("../drive/drives/drives.js").Drive} */ one) => {
    const held = used.value?.buckets.find((/** @type {any} */ known) => known.name === one.name);
    return h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        h("span", { class: "marked" }, h("a", { href: to(one.name, "") }, one.title), marks(one.name, "")),
        h("small", { class: "soft" }, one.versions ? "keeps old versions" : "keeps no old versions"),
      ),
      h("td", { class: "wide" }, h("code", {}, one.name)),
      h("td", { class: "soft number" }, held ? `${size(held.bytes)}, ${counted(held.objects, "object")}` : ""),
      h("td", { class: "number" }, h("button", { onclick: () => renameDrive(one).catch(fail) }, "Rename")),
    );
  };
  const total = () => {
    const tenant = used.value?.tenants[0];
    if (!tenant) return "";
    return tenant.max_bytes ? `${size(tenant.bytes)} of ${size(tenant.max_bytes)} used` : `${size(tenant.bytes)} used`;
  };
  return h(
    "section",
    {},
    h("header", {}, h("h2", {}, "Drives"), h("span", { class: "soft" }, total)),
    h("p", { class: "soft wide" }, "Other programs use the name in the middle, which is the drive's bucket."),
    show(h("div", {}), () => (drives.value?.length ? h("table", {}, h("tbody", {}, ...drives.value.map(row))) : "")),
    h(
      "p",
      { class: "soft" },
      "Public access, old versions and other settings are under ",
      h("a", { class: "link onward", href: to("~buckets") }, "Buckets"),
      ".",
    ),
  );
}
