/** The list of buckets with their use, quotas and marks: those of the user's tenant, or for operators those of all. */

import { h, show } from "../core/dom.js";
import { count, counted, size } from "../core/format.js";
import { icon } from "../core/icons.js";
import { plain } from "../core/plain.js";
import { quoted } from "../core/shell.js";
import { signal } from "../core/signal.js";
import { ask, at, query, request, user } from "../link/api.js";
import { field } from "../ui/dialog.js";
import { PLAIN, tick } from "../ui/fields.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { giveKey } from "./application.js";
import { planned } from "./change.js";
import { marks, markWords, used } from "./facts.js";
import { readBuckets } from "./known.js";
import { othersHaveBuckets } from "./others.js";

/** @typedef {import("./known.js").Bucket} Bucket */

const SHOWN = 200;
const text = new Intl.Collator(undefined, { numeric: true });
/** @type {Record<string, (a: Bucket, b: Bucket) => number>} */
const ORDERS = {
  Bucket: (a, b) => text.compare(a.title || a.name, b.title || b.name),
  Tenant: (a, b) => text.compare(a.tenant ?? "", b.tenant ?? ""),
  Objects: (a, b) => (b.held?.objects ?? 0) - (a.held?.objects ?? 0),
  Used: (a, b) => (b.held?.bytes ?? 0) - (a.held?.bytes ?? 0),
};

/** Makes a bucket, and gives it to the tenant, if one is named. One that exists is refused. @param {string} name @param {string} tenant */
async function create(name, tenant) {
  if (tenant) await ask(`/v1/buckets${query({ tenant, limit: 1 })}`); // fails if there is no such tenant
  const answer = await request(at(name), { method: "PUT", json: {} });
  if (answer.status !== 201) throw new Error(`You have a bucket ${name} already. Choose another name.`);
  if (!tenant) return answer.json();
  return ask(at(name), { method: "PATCH", json: { tenant } }).catch((error) => {
    throw new Error(`${name} is made, but may still be yours. ${error.message}`);
  });
}

/** Makes a bucket with exactly the name that is typed, as programs need it. Resolves to it.
 * @param {boolean} all For any tenant. @param {() => Bucket[]} listed */
async function newBucket(all, listed) {
  const [typed, owner, keyed] = [signal(""), signal(""), signal(false)];
  const rule = "3 to 63 small letters, digits, dots and hyphens. No other tenant can have the same name.";
  const form = [
    field("Name", typed, { ...PLAIN, autofocus: true }, rule),
    all && field("Tenant", owner, { ...PLAIN, placeholder: "your own" }, "Only its users see the files."),
    tick("Also make an access key for an application", keyed, "The key may read and write in this bucket alone."),
  ];
  const tenant = () => owner.value.trim();
  const plan = () => {
    const name = typed.value.trim();
    if (!/^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/.test(name)) return { wrong: "Type a name such as backups-2027." };
    if (listed().some((one) => one.name === name)) return { wrong: `The bucket ${name} exists already.` };
    const says = [`The bucket ${name} is made, private and empty. It keeps no old versions until you turn that on.`];
    const give = tenant() && ` && atoll bucket set ${name} --tenant ${quoted(tenant())}`;
    if (!keyed.value) return { says, json: {}, command: `atoll mb ${name}${give}` };
    says.push("Then you see its access key, and all else that an S3 client needs.");
    return { says, json: {}, command: give ? "" : `atoll mb ${name} --key` };
  };
  const look = { title: "New bucket", form, does: "Create" };
  const made = await planned(look, plan, () => create(typed.value.trim(), tenant()));
  if (made && keyed.value) await giveKey(made.name, tenant());
  return made;
}

/** @param {boolean} all Of all tenants. @param {(name: string) => string} href The address of a bucket's settings. */
export function bucketList(all, href) {
  const state = signal(/** @type {Awaited<ReturnType<typeof readBuckets>> | null} */ (null));
  const [trouble, words, order, most] = [signal(""), signal(""), signal(all ? "Used" : "Bucket"), signal(SHOWN)];
  const load = async () => {
    const before = state.value;
    const page = await readBuckets(all, before?.next ?? "");
    if (state.value !== before) return;
    state.value = {
      ...page,
      tenant: before?.tenant ?? page.tenant,
      buckets: [...before?.buckets ?? [], ...page.buckets],
    };
  };
  const begin = () => (trouble.value = "", load().catch((error) => (trouble.value = error.message)));
  queueMicrotask(begin);
  const head = (/** @type {string} */ name, look = "") =>
    h(
      "th",
      {
        scope: "col",
        class: look,
        "aria-sort": () => order.value === name && (look.includes("number") ? "descending" : "ascending"),
      },
      h("button", { class: "bare sort", onclick: () => (order.value = name) }, name),
    );
  const row = (/** @type {Bucket} */ one) =>
    h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        h("div", { class: "named" }, h("a", { href: href(one.name) }, one.title || one.name), marks(one, !all)),
        h("small", { class: "soft" }, one.title ? one.name : "", all ? h("span", { class: "whose" }, one.tenant) : ""),
      ),
      all ? h("td", { class: "wide soft tenant" }, one.tenant || "deleted") : "",
      h(
        "td",
        { class: "wide soft number" },
        one.held ? count(one.held.objects) : "–",
        one.limits.objects ? ` of ${count(one.limits.objects)}` : "",
      ),
      h("td", { class: "number" }, used(one.held, one.limits.bytes)),
    );
  const found = () => {
    const wanted = plain(words.value).split(/\s+/);
    const fits = (/** @type {Bucket} */ one) => {
      const about = plain([one.name, one.title, all ? one.tenant : "", ...markWords(one)].join(" "));
      return wanted.every((word) => about.includes(word));
    };
    return (state.value?.buckets ?? []).filter(fits).sort(ORDERS[order.value]);
  };
  const foot = () => {
    const { buckets = [], next, tenant } = state.value ?? {};
    const hits = found().length;
    const of = hits === buckets.length ? "" : `${count(hits)} of `;
    const quota = tenant?.max_bytes ? ` of ${size(tenant.max_bytes)}` : "";
    const more = (/** @type {string} */ label, /** @type {() => unknown} */ onclick) => h("button", { onclick }, label);
    return [
      h(
        "span",
        { class: "soft", role: "status" },
        next
          ? `${of}the first ${counted(buckets.length, "bucket")} by name`
          : `${of}${counted(buckets.length, "bucket")}`,
        tenant ? `, ${size(tenant.bytes)}${quota} used` : "",
        buckets.some((one) => one.public === undefined) ? ". The server cannot tell now which are public." : "",
      ),
      hits > most.value ? more("Show more", () => (most.value += SHOWN)) : "",
      next ? more("Load the next buckets", () => load().catch(fail)) : "",
    ];
  };
  const heads = [
    head("Bucket"),
    all ? head("Tenant", "wide") : "",
    head("Objects", "wide number"),
    head("Used", "number"),
  ];
  const table = [
    h(
      "table",
      {},
      h("thead", {}, h("tr", {}, ...heads)),
      show(h("tbody", {}), () => found().slice(0, most.value).map(row)),
    ),
    show(h("p", { class: "bucket-foot" }), foot),
  ];
  const hint = all ? "Find by name, tenant or mark" : "Find by name or mark";
  const oninput = (/** @type {Event} */ event) => (words.value = /** @type {HTMLInputElement} */ (event.target).value);
  const make = () =>
    newBucket(all, () => state.value?.buckets ?? []).then((made) => made && location.assign(href(made.name)), fail);
  const empty = (/** @type {string} */ title, /** @type {import("../core/dom.js").Child[]} */ ...more) =>
    h("div", { class: "empty" }, icon("drive"), h("h2", {}, title), ...more);
  return h(
    "div",
    { class: "bucket-list" },
    h(
      "div",
      { class: "bucket-bar" },
      h("input", { type: "search", "aria-label": hint, placeholder: hint, oninput }),
      all && !user.value?.operator ? "" : h("button", { onclick: make }, icon("plus"), "New bucket"),
    ),
    show(h("div", {}), () => {
      if (state.value?.buckets.length) return table;
      if (state.value) return empty("No bucket yet", all ? "" : othersHaveBuckets());
      if (!trouble.value) return waiting();
      const again = h("button", { onclick: begin }, "Try again");
      return empty("The buckets cannot be listed", h("p", { class: "soft" }, trouble.value), again);
    }),
  );
}
