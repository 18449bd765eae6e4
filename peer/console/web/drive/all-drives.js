/** The page of all drives. Phones begin here, because they show no rail. */

import { h, show } from "../core/dom.js";
import { size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { to } from "../core/route.js";
import { seesCluster, signOut } from "../link/api.js";
import { fail } from "../ui/toast.js";
import { drives } from "./drives/drives.js";
import { marks } from "./sharing/marks.js";
import { dot } from "./sharing/news.js";
import { usage, usageBar } from "./drives/usage.js";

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
    h("button", { class: "bare", onclick: make }, icon("plus"), "New drive"),
    h(
      "ul",
      {},
      row(to("~links"), "link", "Shared by me", undefined, dot("~links")),
      row(to("~deleted"), "bin", "Deleted"),
      row(to("~storage"), "pie", "Storage"),
      row(to("~buckets"), "settings", "Buckets"),
      seesCluster() ? row(to("~control"), "atoll", "Control room") : "",
    ),
    h("button", { class: "bare", onclick: () => void signOut().catch(fail) }, icon("out"), "Sign out"),
    usageBar(""),
  ]);
}
