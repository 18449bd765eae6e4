/** The page of all drives. Operators begin here, and so do phones, which show no rail. */

import { othersHaveBuckets } from "../buckets/others.js";
import { h, show } from "../core/dom.js";
import { size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { go, to } from "../core/route.js";
import { seesCluster, signOut, user } from "../link/api.js";
import { fail } from "../ui/toast.js";
import { connect } from "../you/connect.js";
import { FIRST_TITLE } from "./drives/bucket-names.js";
import { drives, KEPT_DAYS } from "./drives/drives.js";
import { loadDrives } from "./drives/load.js";
import { makeFirst, namesFor } from "./drives/make.js";
import { marks } from "./sharing/marks.js";
import { dot } from "./sharing/news.js";
import { usage, usageBar } from "./drives/usage.js";

/** Offers operators the drive that other users get when they sign in: a full restore needs a cluster without buckets.
 * Operators share a tenant, so only the bucket's name tells whose “My files” a drive is. */
function firstDriveButton() {
  const names = namesFor(FIRST_TITLE);
  if (!user.value?.operator || drives.value?.some((one) => names.includes(one.name))) return "";
  const create = async () => {
    const { name } = await makeFirst();
    await loadDrives();
    go(name, "");
  };
  return h("button", { class: "main", onclick: () => create().catch(fail) }, `Create “${FIRST_TITLE}”`);
}

/** @param {() => void} make Asks for a new drive. */
export const noDrive = (make) =>
  h(
    "div",
    { class: "empty" },
    icon("drive"),
    h("h2", {}, "No drive yet"),
    h(
      "p",
      { class: "soft" },
      user.value?.limited
        ? "Create one if your policy allows it, or ask an operator for one."
        : `A drive holds files and folders. What is deleted in it stays for ${KEPT_DAYS} days.`,
    ),
    othersHaveBuckets(),
    firstDriveButton() || h("button", { class: "main", onclick: make }, "Create a drive"),
    h("button", { onclick: () => connect().catch(fail) }, "Connect a phone or app"),
  );

/** @param {() => void} make Asks for a new drive. */
export function allDrives(make) {
  const held = (/** @type {string} */ name) => {
    const line = usage.value?.buckets.find((one) => one.name === name);
    return line ? size(line.bytes) : "";
  };
  /** @param {string} href @param {import("../core/icons.js").IconName} drawn @param {string} name @param {() => string} [more] @param {import("../core/dom.js").Child} [marked] */
  const row = (href, drawn, name, more = () => "", marked = "") =>
    h(
      "li",
      {},
      h("a", { href }, icon(drawn), h("span", { class: "name" }, name), marked, h("span", { class: "soft" }, more)),
    );
  return show(h("section", { class: "all-drives" }), () => [
    h(
      "ul",
      {},
      ...(drives.value ?? []).map((one) =>
        row(to(one.name, ""), "drive", one.title, () => held(one.name), marks(one.name, ""))
      ),
    ),
    drives.value?.length === 0 ? othersHaveBuckets() : "",
    h("p", {}, firstDriveButton()),
    h("button", { class: "bare", onclick: make }, icon("plus"), "New drive"),
    h(
      "ul",
      {},
      row(to("~links"), "link", "Shared by me", undefined, dot("~links")),
      row(to("~deleted"), "bin", "Deleted"),
      row(to("~storage"), "pie", "Storage"),
      user.value?.operator ? row(to("~buckets"), "settings", "Buckets") : "",
      seesCluster() ? row(to("~control"), "atoll", "Control room") : "",
    ),
    h("button", { class: "bare", onclick: () => void signOut().catch(fail) }, icon("out"), "Sign out"),
    usageBar(""),
  ]);
}
