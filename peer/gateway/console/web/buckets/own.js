/** The page Buckets beside the drives: `#/~buckets`, and `#/~buckets/NAME` with the settings of one. */

import { h } from "../core/dom.js";
import { to } from "../core/route.js";
import { signal } from "../core/signal.js";
import { askAndRemove } from "../drive/drive-menu.js";
import { learnDrive } from "../drive/drives/fresh.js";
import { fail } from "../ui/toast.js";
import { bucketList } from "./list.js";
import { oneBucket } from "./one.js";

/** @param {import("./known.js").Known} known */
const removal = ({ bucket: { name, title } }) =>
  h(
    "button",
    { class: "danger", onclick: () => askAndRemove({ name, title: title || name }).catch(fail) },
    "Delete the bucket…",
  );

/** @param {string} name "" for the list. */
export function bucketsPage(name) {
  const title = signal(name || "Buckets");
  const read = (/** @type {import("./known.js").Known} */ { bucket, own }) => {
    title.value = bucket.title || name;
    if (own) learnDrive(bucket);
  };
  const crumbs = [name ? h("a", { href: to("~buckets") }, "Buckets") : "", h("h1", {}, () => title.value)];
  return [
    h("header", { class: "bar bucket-crumbs" }, h("div", { class: "crumbs" }, ...crumbs)),
    h(
      "div",
      { class: "table-page" },
      name ? oneBucket(name, read, removal) : bucketList(false, (one) => to("~buckets", one)),
    ),
  ];
}
