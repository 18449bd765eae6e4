/** What operators are told about the buckets of other tenants, in place of an empty store or a missing drive. */

import { h, show } from "../core/dom.js";
import { to } from "../core/route.js";
import { signal } from "../core/signal.js";
import { ask, at, query, user } from "../link/api.js";

/** For a page that has found no bucket of the user's tenant, so any bucket is another's. Empty for other users. */
export function othersHaveBuckets() {
  if (!user.value?.operator) return "";
  const words = signal("");
  ask(`/v1/buckets${query({ all: "true", limit: 1 })}`).then(
    ({ buckets }) => (words.value = buckets.length ? "Other tenants have buckets." : ""),
    () => (words.value = "Other tenants may have buckets."),
  );
  const link = () => h("a", { href: to("~control", "buckets") }, "See all buckets");
  return show(h("div", {}), () => words.value && h("p", { class: "soft other-tenants" }, words.value, " ", link()));
}

/** Why the peers call a drive missing. Only operators may describe the buckets of other tenants. @param {string} bucket */
export async function why(bucket) {
  const owner = user.value?.operator && (await ask(at(bucket)).catch(() => null))?.tenant;
  return owner
    ? `This drive belongs to the tenant ${owner}. Only its users see the files.`
    : "This drive does not exist, or is not shared with you.";
}
