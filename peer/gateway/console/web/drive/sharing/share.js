/** Sharing: links, which everyone who has them can open, and the list of all that the user shares. */

import { publicPart } from "../../buckets/public.js";
import { h, show } from "../../core/dom.js";
import { count, counted, DAY_MS, listed, when } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { signal, untracked } from "../../core/signal.js";
import { joined } from "../../core/visible.js";
import { ask } from "../../link/api.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { PLAIN } from "../../ui/fields.js";
import { fail, toast } from "../../ui/toast.js";
import { driveNamed } from "../drives/drives.js";
import { arrived, room } from "./intake.js";
import { kindOf } from "../listing/kinds.js";
import { looking } from "./news.js";
import { shareControls, shareWithPeople, whoOf } from "./people.js";
import { opens, reachOf, recipient, targetOf, whyEnded } from "./reach.js";
import { editShareAt, shareAt } from "../drives/received.js";
import { linksInto, loadOwn, nameAt, noted, own, revoke } from "./shared.js";

/** @typedef {import("../listing/listing.js").Entry} Entry */
/** @typedef {import("./reach.js").Link} Link */

const [ALWAYS, DATE] = [0, -1];
/** For how many days a link works. */
const LIVES = /** @type {const} */ ([["7 days", 7], ["30 days", 30], ["Until…", DATE], ["Always", ALWAYS]]);

/** @param {Link} link */
const nameOf = (link) => nameAt(link.bucket, targetOf(link));

/** The working links of all users to a file or folder. @param {string} bucket @param {Entry} entry */
const linksTo = (bucket, entry) =>
  linksInto(bucket).filter((one) => !one.to && (entry.folder ? one.prefix : one.key) === entry.key);

/** Asks, and ends a link for everyone. Resolves to whether it did. @param {Link} link */
async function stop(link) {
  const end = async () => {
    await revoke(link);
    noted(link, null);
    return true;
  };
  if (whyEnded(link)) return await end();
  const text = h("p", {}, "The link stops working for everyone who has it. A new link has another address.");
  const done = await dialog("Stop sharing?", [text], end, { does: "Stop sharing", danger: true });
  if (done) toast("The link no longer works");
  return Boolean(done);
}

/** The day on which a link ends, with the time unless it lasts all that day. @param {string} expires */
function endOf(expires) {
  const ms = Date.parse(expires);
  const [day, time] = [when(ms), when(ms, ms)];
  return day === time || dayOf(ms + 1_000) !== dayOf(ms) ? day : `${day}, ${time}`;
}

/** The limits of a link, in words. @param {Link} link */
function limits(link) {
  const ended = whyEnded(link);
  if (link.other_tenant) return "you and its drive are no longer in the same tenant";
  if (ended === "files gone") return "its files were deleted or moved";
  if (ended === "expired") return `expired ${when(Date.parse(/** @type {string} */ (link.expires)))}`;
  return [
    ended || (link.expires ? `until ${endOf(link.expires)}` : "always"),
    link.downloads
      ? `${count(link.used ?? 0)} of ${count(link.downloads)} downloads`
      : link.used && counted(link.used, "download"),
    link.receive && arrived(link),
    link.password ? "with a password" : "",
  ]
    .filter(Boolean)
    .join(", ");
}

/** Copies the address of a link, or shows it if the browser cannot copy. @param {Link} link */
async function copy(link) {
  if (!navigator.clipboard) return void told(link);
  await navigator.clipboard.writeText(link.url);
  toast("Link copied");
}

/** The buttons for a link, or for a share that has ended. @param {Link} link */
function acts(link) {
  if (link.user) return [];
  const ended = whyEnded(link);
  const button = (
    /** @type {import("../../core/icons.js").IconName} */ sign,
    /** @type {string} */ name,
    /** @type {() => Promise<unknown>} */ run,
  ) =>
    h(
      "button",
      { type: "button", class: "bare", title: name, "aria-label": name, onclick: () => void run().catch(fail) },
      icon(sign),
      h("span", {}, name),
    );
  return [
    ended ? "" : button("copy", "Copy link", () => copy(link)),
    link.to || (ended && ended !== "expired") ? "" : button("edit", "Change", () => change(link)),
    button("close", ended ? "Remove" : "Stop sharing", () => stop(link)),
  ];
}

/** A choice between a few values, side by side.
 * @template T @param {string} label @param {readonly (readonly [string, T])[]} choices @param {import("../../core/signal.js").Signal<T>} chosen */
const choice = (label, choices, chosen) =>
  h(
    "fieldset",
    { class: "segments" },
    h("legend", {}, label),
    ...choices.map(([name, value]) =>
      h(
        "label",
        {},
        h("input", {
          type: "radio",
          name: label,
          checked: untracked(() => chosen.value) === value,
          onchange: () => (chosen.value = value),
        }),
        h("span", {}, name),
      )
    ),
  );

/** A day as a field for dates has it, in the user's zone. @param {number} ms */
const dayOf = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 10);

/** The fields for the end of a link, and a function that returns what they say: a time, or null for never.
 * @param {number} first The choice at first. @param {number} first_ms The day at first. */
function ending(first, first_ms) {
  const [days, day] = [signal(first), signal(dayOf(first_ms))];
  const bounds = { type: "date", required: true, min: dayOf(Date.now()), max: "9998-12-31" };
  const fields = [
    choice("Works for", LIVES, days),
    show(h("div", { class: "soon" }), () => days.value === DATE && field("Last day", day, bounds)),
  ];
  const expires = () => {
    if (days.value === ALWAYS) return null;
    return new Date(days.value === DATE ? `${day.value}T23:59:59` : Date.now() + days.value * DAY_MS).toISOString();
  };
  return { fields, expires, touched: () => days.value !== first || (first === DATE && day.value !== dayOf(first_ms)) };
}

/** @param {string} label @param {import("../../core/signal.js").Signal<string>} password @param {boolean} required */
const secret = (label, password, required) =>
  field(
    label,
    password,
    { ...PLAIN, minlength: 8, required },
    `${required ? "" : "Optional. "}At least 8 characters. Send it separately from the link.`,
  );

/** Gives a selection a folder for its link.
 * @typedef {(name: string) => {input: HTMLElement, fill: (linkTo: (key: string) => Promise<Link>) => Promise<Link>}} Album */

/** The Share dialog: the people who have a file or folder, and its links. @param {string} bucket @param {Entry} entry
 * @param {Entry[]} all The selection that begins with `entry`. @param {Album} [album] */
export function share(bucket, entry, all = [entry], album) {
  const alone = all.length === 1;
  const there = show(
    h("ul", { class: "links-there" }),
    () =>
      alone &&
      linksTo(bucket, entry).map((one) =>
        h("li", {}, h("span", {}, `${one.user ? `The link of ${one.user} works` : "Works"} ${limits(one)}`), acts(one))
      ),
  );
  const byLink = (/** @type {boolean} */ receives) => () => {
    there.closest("dialog")?.close();
    shareByLink(bucket, entry, receives, all, album).catch(fail);
  };
  const links = h(
    "section",
    { class: "by-link" },
    h("h3", {}, "For people without an account"),
    there,
    h(
      "div",
      {},
      h("button", { type: "button", "data-leaves": true, onclick: byLink(false) }, icon("link"), "Share by link…"),
      alone && entry.folder
        ? h("button", { type: "button", "data-leaves": true, onclick: byLink(true) }, icon("upload"), "Receive files…")
        : "",
    ),
  );
  return shareWithPeople(bucket, entry, links, all);
}

/** Asks for the limits of a new link, makes it, and shows it. @param {string} bucket @param {Entry} entry
 * @param {boolean} receives @param {Entry[]} all @param {Album} [album] */
async function shareByLink(bucket, entry, receives, all, album) {
  const copies = album?.(`Shared ${dayOf(Date.now())}`);
  const named = copies ? counted(all.length, "item") : `“${entry.name}”`;
  const [password, most, intake] = [signal(""), signal(""), room()];
  const end = ending(7, Date.now() + 7 * DAY_MS);
  const linkTo = (/** @type {string} */ key) => {
    const expires = end.expires();
    const json = {
      bucket,
      [copies || entry.folder ? "prefix" : "key"]: key,
      ...(expires ? { expires } : { forever: true }),
      password: password.value || undefined,
      downloads: Number(most.value) || undefined,
      receive: receives ? intake.bytes() : undefined,
    };
    return ask("/v1/shares", { method: "POST", json });
  };
  const what = copies ? `these ${named}` : entry.folder ? "what is in the folder" : "the file";
  const can = receives
    ? "can add files to the folder, without an account. They see your user name but no files, and replace none"
    : `can see ${what} and your user name, without an account`;
  const made = await dialog(
    receives ? `Receive files in ${named}` : `Share ${named} by link`,
    [
      h("p", { class: "soft" }, `Whoever has the link ${can}.`),
      copies?.input,
      ...end.fields,
      secret("Password", password, false),
      receives
        ? intake.field
        : field("Downloads", most, { type: "number", min: 1, max: 1_000_000, placeholder: "Any number" }),
    ],
    () => (copies ? copies.fill(linkTo) : linkTo(entry.key)),
    { does: copies ? "Copy and make a link" : "Make a link" },
  );
  if (!made) return;
  noted(made, made);
  await told(made);
}

/** Asks for another end or password of a link. @param {Link} link */
async function change(link) {
  const ends_ms = link.expires ? Date.parse(link.expires) : 0;
  const expired = whyEnded(link) === "expired";
  const end = ends_ms && !expired ? ending(DATE, ends_ms) : ending(expired ? 7 : ALWAYS, Date.now() + 7 * DAY_MS);
  const [way, password] = [signal(link.password ? "keep" : "new"), signal("")];
  const save = async () => {
    const json = {
      expires: expired || end.touched() ? end.expires() : undefined,
      password: way.value === "remove" ? null : (way.value === "new" && password.value) || undefined,
    };
    if (json.expires === undefined && json.password === undefined) return null;
    return await ask(`/v1/shares/${link.id}`, { method: "PATCH", json });
  };
  const changed = await dialog(
    "Change link",
    [
      h("p", { class: "soft" }, `The link to “${nameOf(link)}” keeps its address.`),
      ...end.fields,
      link.password && choice("Password", [["Keep", "keep"], ["Replace", "new"], ["Remove", "remove"]], way),
      show(
        h("div", { class: "soon" }),
        () => way.value === "new" && secret(link.password ? "New password" : "Password", password, link.password),
      ),
    ],
    save,
    { does: "Save" },
  );
  if (!changed) return;
  noted(link, changed);
  toast(`The link works ${limits(changed)}`);
}

/** Shows a link in a dialog, with its limits and a button that stops it. @param {Link} link */
function told(link) {
  const url = link.url;
  const where = reachOf(url);
  const end = (/** @type {Event} */ event) => {
    const box = /** @type {Element} */ (event.target).closest("dialog");
    stop(link).then((done) => done && box?.close(), fail);
  };
  return dialog(
    "The link",
    [
      copyable("", url),
      h("p", { class: "soft" }, () => `It works ${limits(own.value?.find((one) => one.id === link.id) ?? link)}.`),
      where
        ? h(
          "details",
          { class: "reach" },
          h("summary", {}, icon("warn"), `Opens only ${where}: why?`),
          h(
            "p",
            {},
            `Its address is that of this server, ${new URL(url).host}. If people reach Atoll at another one, an`,
            " operator starts Atoll with --public-url and that address.",
          ),
        )
        : "",
      h("button", { type: "button", class: "bare danger stop", onclick: end }, "Stop sharing"),
    ],
    () => true,
    { does: "Done", told: true },
  );
}

/** Notes beside a file or folder on who else can see it. @param {string} bucket @param {Entry} entry */
export function sharedNote(bucket, entry) {
  /** @param {import("../../core/icons.js").IconName} sign @param {...import("../../core/dom.js").Child} words */
  const note = (sign, ...words) => h("p", { class: "shared-note" }, icon(sign), h("span", {}, ...words));
  const button = (/** @type {string} */ name, /** @type {() => Promise<unknown>} */ run) =>
    h("button", { class: "bare link", onclick: () => void run().catch(fail) }, name);
  const byLink = () => {
    const [one, ...more] = linksTo(bucket, entry);
    if (!one) {
      const above = linksInto(bucket).find((link) => !link.to && opens(link, entry.key));
      return above && note("link", `Whoever has the link to “${nameOf(above)}” can see this.`);
    }
    if (more.length) {
      return note("link", `${count(more.length + 1)} links lead here. `, button("Show", () => share(bucket, entry)));
    }
    const who = `Whoever has the link${one.user ? ` of ${one.user}` : ""}${one.password ? " and its password" : ""}`;
    const until = one.expires ? ` until ${endOf(one.expires)}` : "";
    const can = one.receive ? `send files here${until}. ${arrived(one)}` : `see this${until}`;
    return note("link", `${who} can ${can}. `, !one.user && button("Change", () => change(one)));
  };
  const withPeople = () => {
    const from = shareAt(bucket, entry.key);
    const edits = editShareAt(bucket, entry.key);
    if (from) return note("people", `${from.user} shares this with you. You can ${edits ? "edit" : "view"} it.`);
    const names = new Set(
      linksInto(bucket).flatMap((one) => (one.to && opens(one, entry.key) ? recipient(one.to) : [])),
    );
    return names.size > 0 &&
      note("people", `Shared with ${listed([...names])}. `, button("Who can do what", () => share(bucket, entry)));
  };
  return show(h("div", { class: "shared-notes" }), () => {
    const open = entry.public ? "all" : publicPart(driveNamed(bucket)?.public, entry.key);
    const settings = h("a", { href: to("~buckets", bucket) }, "Settings");
    return [
      withPeople(),
      byLink(),
      open && note("globe", `Anyone can read ${open === "all" ? "" : "some of "}this. `, settings),
    ];
  });
}

/** The page of all that the user shares. */
export function links() {
  loadOwn().catch(fail);
  const label = looking("~links");
  const withWhom = (/** @type {Link} */ one) =>
    `${whoOf(one)}${whyEnded(one) || one.expires ? `: ${limits(one)}` : ""}`;
  const row = (/** @type {Link} */ one) => {
    const path = targetOf(one);
    const drive = nameAt(one.bucket, "");
    const is_folder = one.key === undefined;
    const folders = path.split("/").slice(0, is_folder ? -2 : -1);
    const name = nameOf(one);
    return h(
      "li",
      { class: whyEnded(one) ? "over" : "" },
      icon(is_folder ? "folder" : kindOf(name, "").kind),
      h(
        "a",
        { class: "name", href: one.receive ? to(one.bucket, ...path.split("/")) : to(one.bucket, ...folders, "") },
        name,
      ),
      h("span", { class: "soft where" }, path ? joined([drive, ...folders]) : ""),
      h("span", { class: "limits" }, label(one), one.to ? withWhom(one) : `Link: ${limits(one)}`),
      h("span", { class: "acts" }, ...(one.to && !whyEnded(one) ? shareControls(one) : acts(one))),
    );
  };
  return show(h("section", { class: "table-page all-links" }), () => {
    if (!own.value) return h("p", { class: "soft" }, "");
    if (!own.value.length) {
      return h("p", { class: "none soft" }, "Nothing is shared. Select a file or folder and choose Share.");
    }
    const ended = own.value.filter((one) => whyEnded(one));
    return [
      h("ul", { class: "listing" }, ...own.value.filter((one) => !whyEnded(one)).map(row)),
      ended.length ? h("h2", { class: "ended-links" }, "Ended in the last 30 days") : "",
      h("ul", { class: "listing" }, ...ended.map(row)),
    ];
  });
}
