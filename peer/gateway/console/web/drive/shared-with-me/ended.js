/** What a recipient sees when a share is taken back, changed or moved while the page is open. */

import { poll } from "../../core/attention.js";
import { h } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { file, go, place, to } from "../../core/route.js";
import { effect } from "../../core/signal.js";
import { Problem, refusals, user } from "../../link/api.js";
import { fail } from "../../ui/toast.js";
import { openShared, part } from "../later.js";
import { formerShareAt, isForeign, loadReceived, noLonger, received, shareAt } from "../drives/received.js";

const reasons = part(() => import("./refusals.js"));
const EVERY_MS = 10_000;
/** The ids of the shares that the user could edit at some time. */
const editable = new Set();
effect(() => received.value.forEach((one) => one.edit && editable.add(one.id)));

/** Shown for a folder of another's drive that no share covers. @param {string} bucket @param {string} prefix */
export function outside(bucket, prefix) {
  const former = formerShareAt(bucket, prefix);
  const moved = received.value.find((one) => one.id === former?.id);
  if (moved) {
    location.replace(to(moved.bucket, ...`${moved.prefix}${prefix.slice(former?.prefix?.length)}`.split("/")));
    return "";
  }
  if (!former) {
    const single = file.value && shareAt(bucket, prefix + file.value);
    addEventListener("hashchange", () => single && openShared(single).catch(fail), { once: true });
    location.replace(to("~shared"));
    return "";
  }
  for (const one of document.querySelectorAll("dialog")) one.close();
  return h(
    "div",
    { class: "empty", role: "status" },
    icon("people"),
    h("h2", {}, noLonger(former)),
    h("p", { class: "soft" }, `${former.user} has stopped sharing it, or has deleted it.`),
    h("button", { onclick: () => go("~shared") }, "Shared with me"),
  );
}

refusals.explain = async (error, path, json, method) => {
  const bucket = /^\/v1\/buckets\/([^/?]+)/.exec(path)?.[1] ?? json?.bucket;
  if (!isForeign(bucket) || !(error.status === 403 || error.code === "NoSuchBucket")) {
    if (error.code !== "NoSuchBucket" || !path.includes("/objects?")) return error;
    return new Problem(await (await import("../../buckets/others.js")).why(bucket), error.code, error.status);
  }
  return await reasons.run((its) => its.explained(error, bucket, method, editable));
};

poll(() => {
  const [first = "", second = ""] = place.value;
  const looks = first === "~shared" || isForeign(first === "~find" ? second : first);
  return looks && user.value && loadReceived();
}, EVERY_MS);
