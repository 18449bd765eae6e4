/** Access keys, with which programs act for the user: created, shown once, revoked. */

import { h, show } from "../core/dom.js";
import { DAY_MS, listed, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { drives } from "../drive/drives/drives.js";
import { loadDrives } from "../drive/drives/load.js";
import { ask, query, request } from "../link/api.js";
import { home, members } from "../link/members.js";
import { allOf, BUILT_IN } from "../link/policies.js";
import { copyable, dialog, field, SHOWN_ONCE } from "../ui/dialog.js";
import { fail, toast } from "../ui/toast.js";
import { check } from "./check.js";
import { choice } from "./choice.js";
import { authority, forDevice } from "./connect.js";
import { lines } from "./lines.js";
import { saveButton } from "./save.js";

const LIVES = /** @type {const} */ ([
  ["until it is revoked", ""],
  ["30 days", "30"],
  ["90 days", "90"],
  ["a year", "year"],
]);
const UTC_DAY = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeZone: "UTC" });
/** @param {string} day Such as "2027-01-09". */
const calendarDay = (day) => UTC_DAY.format(new Date(day));
const RIGHTS = /** @type {const} */ ([
  ["unlock", "Read, change and unlock files"],
  ["write", "Read and change files"],
  ["read", "Only read files"],
]);

/** The time at which a key expires. @param {string} life A number of days, or "year". */
function after(life) {
  const now = new Date();
  const end = life === "year" ? now.setUTCFullYear(now.getUTCFullYear() + 1) : now.getTime() + Number(life) * DAY_MS;
  return new Date(end).toISOString();
}

/** Shows a new key. Its secret cannot be shown again. @param {any} made @param {string} title
 * @param {import("./connect.js").Drive[]} all The drives of its user. */
async function tell(made, title, all) {
  const ca = await authority();
  const here = members.value.find((one) => one.url === home.value);
  const given = {
    access: made.access_key,
    secret: made.secret_key,
    api: home.value,
    s3: here?.s3_url ?? home.value,
    ca: ca !== "",
  };
  const file = JSON.stringify({ access_key: made.access_key, secret_key: made.secret_key }, null, 2);
  await dialog(
    title,
    [
      h("p", {}, "The secret is shown only now. Copy or save it."),
      copyable("Access key", made.access_key),
      copyable("Secret", made.secret_key),
      h("p", {}, saveButton(`atoll-key-${made.access_key.slice(-6).toLowerCase()}.json`, `${file}\n`)),
      h("h3", {}, "For a file manager or phone app (WebDAV)"),
      ...forDevice(made, all, given.ca),
      h("h3", {}, "To paste into a terminal"),
      ca ? h("p", {}, "These commands read ca.pem. Save it, but do not install it: ", saveButton("ca.pem", ca)) : "",
      ...lines(given).map(([name, line]) => copyable(name, line)),
      h(
        "p",
        { class: "soft" },
        "Give rclone sync --modify-window 1ms, or it makes a new version of each file uploaded here.",
      ),
      here?.s3_url ? "" : h("p", { class: "soft" }, "S3 clients need another address here: ask an operator."),
    ],
    () => true,
    { does: "I have it", wide: true, ...SHOWN_ONCE },
  );
}

/** The drives of a tenant, by default the reader's. @param {string} [tenant] @returns {Promise<{name: string, title?: string}[]>} */
async function drivesOf(tenant) {
  if (tenant) return (await ask(`/v1/buckets${query({ tenant })}`)).buckets;
  if (!drives.value) await loadDrives();
  return drives.value ?? [];
}

/** Asks what a new key may do, creates it, and shows it.
 * @param {() => void} changed @param {string} [user] Whose key, if not the reader's. @param {string} [tenant] That user's. */
async function newKey(changed, user, tenant) {
  const policy = signal("");
  const known = await allOf("policies", tenant).catch((error) => error.message);
  const about = () => BUILT_IN[policy.value] ? `${BUILT_IN[policy.value]}.` : "";
  const policies = typeof known === "string" ? [h("p", { class: "soft" }, known)] : [
    choice("Policy", policy, [["", "None"], ...known.map((/** @type {any} */ one) => [one.name, one.name])]),
    h(
      "p",
      { class: "soft", hidden: () => !policy.value },
      () => `${about()} A policy only narrows what the key may do.`,
    ),
  ];
  const [label, days, may, where] = [signal(""), signal(""), signal("all"), signal("")];
  const all = await drivesOf(tenant);
  const places = /** @type {[string, string][]} */ ([
    ["", "in all drives"],
    ...all.map((one) => [one.name, `in ${one.title || one.name}`]),
  ]);
  const make = () => {
    const grant = { bucket: where.value || null, prefix: "", read: true, write: may.value !== "read" };
    const json = {
      user,
      label: label.value.trim(),
      expires: days.value ? after(days.value) : undefined,
      grants: may.value === "all" ? undefined : [grant],
      unlock: may.value === "unlock" || undefined,
      policies: policy.value ? [policy.value] : undefined,
    };
    return ask("/v1/keys", { method: "POST", json });
  };
  const made = await dialog(
    user ? `New access key for ${user}` : "New access key",
    [
      field("What is it for?", label, { autofocus: true, placeholder: "Laptop", maxlength: 100, autocomplete: "off" }),
      choice("It may", may, [["all", `Everything that ${user ?? "you"} may do`], ...RIGHTS]),
      h("div", { hidden: () => may.value === "all" }, choice("Where", where, places)),
      ...policies,
      choice("It works", days, LIVES.map(([name, long]) => [long, long ? `for ${name}` : name])),
    ],
    make,
    { does: "Create" },
  );
  if (!made) return;
  changed();
  await tell(made, user ? `The new key of ${user}` : "Your new key", all);
}

/** What a key may do, in short. @param {any} one @param {string} [user] */
function rights(one, user = "you") {
  const limits = [
    ...(one.policies ?? []).map((/** @type {string} */ name) => `the policy ${name}`),
    ...(one.policy ? ["a policy of its own"] : []),
    ...(one.made_by ? [`the key ${one.made_by} that made it`] : []),
  ];
  if (!limits.length) return one.grants ? granted(one) : `everything that ${user} may do`;
  return `${one.grants ? `${granted(one)}; ` : ""}limited by ${listed(limits)}`;
}

/** @param {any} one */
function granted(one) {
  const [first, ...more] = one.grants;
  const title = drives.value?.find((drive) => drive.name === first.bucket)?.title ?? first.bucket;
  const star = first.prefix?.endsWith("/") ? "" : "*";
  const place = title ? `in ${title}${first.prefix && ` / ${first.prefix}${star}`}` : "in all drives";
  const does = first.read ? (first.write ? "reads and changes files" : "reads files") : "stores files";
  return `${does} ${place}${more.length ? ` and ${more.length} more` : ""}${one.unlock ? "; may unlock files" : ""}`;
}

/** Says "never" only if the peers rule a use out, because people revoke keys by it. @param {any} one */
function lastUse({ last_used, last_used_exact, unused_since }) {
  if (last_used_exact) return last_used ? `last used ${calendarDay(last_used)}` : "never used";
  const known = [
    last_used && `last used ${calendarDay(last_used)} or later`,
    unused_since && `not used since ${calendarDay(unused_since)}`,
  ];
  return known.filter(Boolean).join(", ") || "last use unknown";
}

/** @param {any} one @param {() => void} changed */
async function revoke(one, changed) {
  const name = one.label || one.access_key;
  const path = `/v1/keys/${encodeURIComponent(one.access_key)}`;
  // The key must be revocable even if this list cannot be read.
  const { made = ["all keys, links and shares that were made with it"] } = await ask(path).catch(() => ({}));
  const items = made.map((/** @type {string} */ text) => h("li", {}, text));
  const done = await dialog(
    `Revoke “${name}”?`,
    [
      h("p", {}, "What uses it stops working within 5 seconds. This cannot be undone."),
      ...(made.length ? [h("p", {}, "This ends with it:"), h("ul", {}, ...items)] : []),
    ],
    () => request(path, { method: "DELETE" }),
    { does: "Revoke", danger: true },
  );
  if (done) toast(`“${name}” no longer works`);
  changed();
}

/** @param {any[]} found @param {() => void} changed @param {string} [user] Whose keys, if not the reader's. */
function table(found, changed, user) {
  const row = (/** @type {any} */ one) => {
    const over = one.expires && Date.parse(one.expires) < Date.now();
    const life = one.expires ? `${over ? "expired" : "until"} ${when(Date.parse(one.expires))}` : "";
    const name = one.label || (user ? one.access_key : "Without a name");
    return h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        name,
        h("small", { class: "soft" }, rights(one, user)),
        h("small", { class: "soft" }, lastUse(one)),
      ),
      h("td", { class: "wide" }, h("code", {}, one.access_key)),
      h(
        "td",
        { class: over ? "mind number" : "soft number" },
        life || h("span", { class: "wide" }, `since ${when(Date.parse(one.created))}`),
      ),
      h(
        "td",
        { class: "number" },
        over || user ? "" : h("button", { onclick: () => check(one) }, "Check"),
        h("button", { type: "button", onclick: () => revoke(one, changed).catch(fail) }, over ? "Remove" : "Revoke"),
      ),
    );
  };
  return h("table", {}, h("tbody", {}, ...found.map(row)));
}

/** Shows an operator the keys of a user. @param {string} user @param {string} tenant @param {() => void} changed */
export async function keysOf(user, tenant, changed) {
  const read = async () => /** @type {any[]} */ ((await ask(`/v1/keys${query({ user })}`)).keys);
  const found = signal(await read());
  const load = () => read().then((now) => (found.value = now), fail).finally(changed);
  const shown = () => found.value.length ? table(found.value, load, user) : h("p", {}, `${user} has no access keys.`);
  const add = h(
    "button",
    { type: "button", onclick: () => newKey(load, user, tenant).catch(fail) },
    icon("plus"),
    "New key",
  );
  await dialog(`Access keys of ${user}`, [show(h("div", { class: "keys-of" }), shown), h("p", {}, add)], () => true, {
    does: "Done",
    told: true,
    wide: true,
  });
}

/** This section of the account page. */
export function keys() {
  const found = signal(/** @type {any[] | null} */ (null));
  const load = () => ask("/v1/keys").then((told) => (found.value = told.keys), fail);
  load();
  return h(
    "section",
    {},
    h(
      "header",
      {},
      h("h2", {}, "Access keys"),
      h("button", { onclick: () => newKey(load).catch(fail) }, icon("plus"), "New key"),
    ),
    h("p", { class: "soft" }, "With a key, programs use your drives: file managers, phone apps, rclone and others."),
    show(h("div", {}), () => (found.value?.length ? table(found.value, load) : "")),
  );
}
