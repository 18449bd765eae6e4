/** The buckets of all tenants, and the settings of one. */

import { h, showFor } from "../core/dom.js";
import { place, to } from "../core/route.js";
import { derived, signal } from "../core/signal.js";
import { bucketList } from "../buckets/list.js";
import { oneBucket } from "../buckets/one.js";

/** @param {string} name */
function page(name) {
  if (!name) return [h("h1", {}, "Buckets"), bucketList(true, (one) => to("~control", "buckets", one))];
  const title = signal(name);
  const back = h("p", { class: "back" }, h("a", { href: to("~control", "buckets") }, "Buckets"));
  return [
    h("div", {}, back, h("h1", { class: "bucket-title" }, () => title.value)),
    oneBucket(name, ({ bucket }) => (title.value = bucket.title || name)),
  ];
}

export function buckets() {
  const name = derived(() => place.value[2] ?? "");
  return showFor(h("div", { class: "page-part" }), name, page);
}
