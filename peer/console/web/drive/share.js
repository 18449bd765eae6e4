/** Share links: everyone who has the link can open the file or folder. */

import { h, show } from "../core/dom.js";
import { count, counted, when } from "../core/format.js";
import { icon } from "../core/icons.js";
import { to } from "../core/route.js";
import { signal, untracked } from "../core/signal.js";
import { joined } from "../core/visible.js";
import { ask } from "../link/api.js";
import { copyable, dialog, field } from "../ui/dialog.js";
import { fail, toast } from "../ui/toast.js";
import { drives } from "./drives.js";
import { kindOf } from "./kinds.js";
import { reachOf, whyEnded } from "./reach.js";

/** @typedef {import("./listing.js").Entry} Entry */
/** @typedef {import("./reach.js").Link} Link */

const DAY_MS = 86_400_000;
/** For how many days a link works; 0: always. */
const LIVES = /** @type {const} */ ([
  ["7 days", 7],
  ["30 days", 30],
  ["Always", 0],
]);

/** The user's links, including those that ended lately; null if not read yet. */
const known = signal(/** @type {Link[] | null} */ (null));
const load = async () => {
  known.value = (await ask("/v1/shares")).shares;
};

/** The working links to a file or folder. @param {string} bucket @param {Entry} entry */
const linksTo = (bucket, entry) =>
  (known.value ?? []).filter(
    (one) => one.bucket === bucket && (entry.folder ? one.prefix : one.key) === entry.key && !whyEnded(one),
  );

/** Ends a link for everyone. @param {Link} link */
async function stop(link) {
  await ask(`/v1/shares/${encodeURIComponent(link.id)}`, { method: "DELETE" });
  known.value = (known.value ?? []).filter((one) => one !== link);
  toast("The link no longer works");
}

/** The limits of a link, in words. @param {Link} link */
function limits(link) {
  const ended = whyEnded(link);
  if (ended === "expired") return `expired ${when(Date.parse(/** @type {string} */ (link.expires)))}`;
  return [
    ended || (link.expires ? `until ${when(Date.parse(link.expires))}` : "always"),
    link.downloads
      ? `${count(link.used ?? 0)} of ${count(link.downloads)} downloads`
      : link.used && counted(link.used, "download"),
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

/** The buttons for a link. @param {Link} link */
function acts(link) {
  const ended = whyEnded(link);
  const button = (
    /** @type {import("../core/icons.js").IconName} */ sign,
    /** @type {string} */ name,
    /** @type {() => Promise<unknown>} */ run,
  ) =>
    h(
      "button",
      { type: "button", class: "bare", title: name, onclick: () => void run().catch(fail) },
      icon(sign),
      h("span", {}, name),
    );
  return [
    ended ? "" : button("copy", "Copy link", () => copy(link)),
    button("close", ended ? "Forget it" : "Stop it", () => stop(link)),
  ];
}

/** A choice between a few values, side by side.
 * @template T @param {string} label @param {readonly (readonly [string, T])[]} choices @param {import("../core/signal.js").Signal<T>} chosen */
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

/** Asks for the limits of a new link, makes it, and shows it. @param {string} bucket @param {Entry} entry */
export async function share(bucket, entry) {
  const [days, password, most] = [signal(/** @type {number} */ (LIVES[0][1])), signal(""), signal("")];
  load().catch(() => {}); // only needed to show the existing links
  const there = show(
    h("ul", { class: "links-there" }),
    () => linksTo(bucket, entry).map((one) => h("li", {}, h("span", {}, `Works ${limits(one)}`), ...acts(one))),
  );
  const make = () =>
    ask("/v1/shares", {
      method: "POST",
      json: {
        bucket,
        [entry.folder ? "prefix" : "key"]: entry.key,
        ...(days.value ? { expires: new Date(Date.now() + days.value * DAY_MS).toISOString() } : { forever: true }),
        password: password.value || undefined,
        downloads: Number(most.value) || undefined,
      },
    });
  const made = await dialog(
    `Share “${entry.name}”`,
    [
      there,
      h(
        "p",
        { class: "soft" },
        `Whoever has the link can see ${entry.folder ? "what is in the folder" : "the file"}, without an account.`,
      ),
      choice("Works for", LIVES, days),
      field("Password", password, { autocomplete: "off" }, "Optional. Send it separately from the link."),
      field("Downloads", most, { type: "number", min: 1, max: 1_000_000, placeholder: "Any number" }),
    ],
    make,
    { does: "Make a link" },
  );
  if (!made) return;
  known.value = [made, ...(known.value ?? [])];
  await told(made);
}

/** Shows a link in a dialog, with its limits and a button that stops it. @param {Link} link */
function told(link) {
  const where = reachOf(link.url);
  const { host } = new URL(link.url);
  const end = (/** @type {Event} */ event) => {
    const box = /** @type {Element} */ (event.target).closest("dialog");
    stop(link).then(() => box?.close(), fail);
  };
  return dialog(
    "The link",
    [
      copyable("", link.url),
      h("p", { class: "soft" }, `It works ${limits(link)}.`),
      where
        ? h(
          "details",
          { class: "reach" },
          h("summary", {}, icon("warn"), `Opens only ${where}: why?`),
          h(
            "p",
            {},
            `Its address is that of this peer, ${host}. If people reach the cluster at another one, an operator starts the`,
            " peers with --public-url and that address.",
          ),
        )
        : "",
      h("button", { type: "button", class: "bare danger stop", onclick: end }, "Stop it"),
    ],
    () => true,
    { does: "Done", told: true },
  );
}

/** A note beside a file that it is shared. @param {string} bucket @param {Entry} entry */
export function sharedNote(bucket, entry) {
  if (!untracked(() => known.value)) load().catch(() => {});
  return show(h("div", {}), () => {
    const [one, ...more] = linksTo(bucket, entry);
    if (!one) return "";
    const who = one.password ? "Whoever has the link and its password" : "Whoever has the link";
    const until = one.expires ? ` until ${when(Date.parse(one.expires))}` : "";
    return h(
      "p",
      { class: "shared-note" },
      icon("link"),
      h(
        "span",
        {},
        more.length ? `${count(more.length + 1)} links open this. ` : `${who} can see this${until}. `,
        h("button", { class: "link", onclick: () => void share(bucket, entry).catch(fail) }, "Change"),
      ),
    );
  });
}

/** The page of all links of the user. */
export function links() {
  load().catch(fail);
  const row = (/** @type {Link} */ one) => {
    const path = one.key ?? one.prefix ?? "";
    const drive = drives.value?.find((drive) => drive.name === one.bucket)?.title ?? one.bucket;
    const is_folder = one.key === undefined;
    const folders = path.split("/").slice(0, is_folder ? -2 : -1);
    const name = path.replace(/\/$/, "").split("/").at(-1) || drive;
    return h(
      "li",
      { class: whyEnded(one) ? "over" : "" },
      icon(is_folder ? "folder" : kindOf(name, "").kind),
      h("a", { class: "name", href: to(one.bucket, ...folders, "") }, name),
      h("span", { class: "soft where" }, path ? joined([drive, ...folders]) : ""),
      h("span", { class: "limits" }, limits(one)),
      h("span", { class: "acts" }, ...acts(one)),
    );
  };
  return show(h("section", { class: "table-page" }), () => {
    if (!known.value) return h("p", { class: "soft" }, "");
    if (!known.value.length) {
      return h("p", { class: "none soft" }, "Nothing is shared. Select a file or folder and choose Share.");
    }
    const ended = known.value.filter((one) => whyEnded(one));
    return [
      h("ul", { class: "listing" }, ...known.value.filter((one) => !whyEnded(one)).map(row)),
      ended.length ? h("h2", { class: "ended-links" }, "Ended in the last 30 days") : "",
      h("ul", { class: "listing" }, ...ended.map(row)),
    ];
  });
}
