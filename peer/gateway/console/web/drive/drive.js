/** The page of the drives: the rail with all places, and the page that the address names. */

import { addCommands } from "../core/commands.js";
import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { go, place, to } from "../core/route.js";
import { derived, effect, signal, untracked } from "../core/signal.js";
import { seesCluster, signOut, user } from "../link/api.js";
import { lost, stranded } from "../link/members.js";
import { dialog, field } from "../ui/dialog.js";
import { elsewhere } from "../ui/elsewhere.js";
import { menu } from "../ui/menu.js";
import { lastLine, shell } from "../ui/shell.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { stored, uploadWorker } from "../upload/queue.js";
import { backItems } from "./file-list/acts.js";
import { dropTarget } from "./file-list/carried.js";
import { drives, KEPT_DAYS } from "./drives/drives.js";
import { loadDrives } from "./drives/load.js";
import { outside } from "./shared-with-me/ended.js";
import { narrow } from "./file-list/files.js";
import { folderPage } from "./folder.js";
import {
  account,
  allDrives,
  buckets,
  deleted,
  dot,
  driveItems,
  links,
  marks,
  noDrive,
  part,
  place as put,
  recent,
  rest as others,
  searchPage,
  storage,
  tray,
  withMe,
} from "./later.js";
import { isForeign, mayEdit, received, shareAt } from "./drives/received.js";
import { learnUsage, usageBar } from "./drives/usage.js";

/** Not in `later.js`, which the list of files imports. */
const finding = part(() => import("./search/find.js"));
const making = part(() => import("./drives/make.js"));

/** Pages other than folders. Their names in the address begin with `~`, which no bucket name contains. */
const PAGES = /** @type {const} */ ({
  "~drives": { name: "Drives", icon: "drive", make: () => allDrives(newDrive) },
  "~search": { name: "Search", icon: "search", make: () => searchPage(place.value[1] ?? "") },
  "~recent": { name: "Recent", icon: "clock", make: () => recent() },
  "~shared": { name: "Shared with me", icon: "people", make: () => withMe() },
  "~links": { name: "Shared by me", icon: "link", make: () => links() },
  "~deleted": { name: "Deleted", icon: "bin", make: () => deleted() },
  "~storage": { name: "Storage", icon: "pie", make: () => storage() },
  "~buckets": { name: "Buckets", icon: "settings", make: () => buckets(place.value[1] ?? "") },
  "~you": { name: "You", icon: "person", make: () => account() },
});

async function newDrive() {
  const { make, namesFor } = await making.ready();
  const [name, bucket] = [signal(""), signal("")];
  const placeholder = () => namesFor(name.value.trim())[0];
  const made = await dialog(
    "New drive",
    [
      field(
        "Name",
        name,
        { autofocus: true, required: true },
        `What is deleted or replaced in it stays for ${KEPT_DAYS} days.`,
      ),
      field("Bucket", bucket, { placeholder, autocapitalize: "none" }, "Optional. File managers and apps show this."),
    ],
    () => make(name.value.trim(), { chosen: bucket.value.trim() }),
    { does: "Create", ready: () => Boolean(name.value.trim()) },
  );
  if (!made) return;
  await loadDrives().catch(fail);
  go(made.name, "");
}

addCommands(() => {
  if (!user.value || !drives.value) return [];
  return [
    ...drives.value.map((one) => ({
      name: one.title,
      words: "drive",
      group: /** @type {const} */ ("Go to"),
      icon: /** @type {const} */ ("drive"),
      run: () => go(one.name, ""),
    })),
    ...Object.entries(PAGES).map(([at, one]) => ({
      name: one.name,
      group: /** @type {const} */ ("Go to"),
      icon: one.icon,
      run: () => go(at),
    })),
    { name: "New drive", group: "Do", icon: "plus", run: () => void newDrive().catch(fail) },
    { name: "Sign out", group: "Do", icon: "out", danger: true, run: () => void signOut().catch(fail) },
  ];
});

/** The drives as the page that is shown was built with them. A folder is not built anew for a change of another drive,
 * and Buckets follows changes by itself. */
const builtWith = signal(drives.value);
effect(() => {
  const now = drives.value;
  untracked(() => {
    const [[first], before] = [place.value, builtWith.value];
    const its = (/** @type {typeof now} */ all) => JSON.stringify(all?.find((one) => one.name === first) ?? all);
    if (!before || (first !== "~buckets" && its(now) !== its(before))) builtWith.value = now;
  });
});

/** The drive and the folder that the address names; of a search, the folder in which it searches. */
function addressed() {
  const [first = "", ...rest] = place.value;
  if (first === "~find") return { bucket: rest[0] ?? "", prefix: rest[3] ?? "" };
  return { bucket: first, prefix: rest.slice(0, -1).map((part) => `${part}/`).join("") };
}

/** A shared folder is built anew when this changes. */
const rights = derived(() => {
  const { bucket, prefix } = addressed();
  void received.value;
  return isForeign(bucket) && `${shareAt(bucket, prefix)?.prefix} ${mayEdit(bucket, prefix)}`;
});

function sheet() {
  const [first = "", ...rest] = place.value;
  const known = builtWith.value && untracked(() => drives.value);
  if (!known) return untracked(() => waiting());
  const { bucket, prefix } = addressed();
  if (rights.value && !untracked(() => shareAt(bucket, prefix))) return untracked(() => outside(bucket, prefix));
  if (first === "~find") {
    return untracked(() => finding.view((its) => its.foundPage(bucket, rest[1] ?? "", rest[2] ?? "", prefix)));
  }
  if (first in PAGES) {
    const page = PAGES[/** @type {keyof typeof PAGES} */ (first)];
    const bar = () => h("header", { class: "bar" }, h("div", { class: "crumbs" }, h("h1", {}, page.name)));
    return untracked(() =>
      [
        first === "~buckets" ? "" : bar(),
        page.make(),
        h("aside", { class: "lone" }, tray()),
      ].flat()
    );
  }
  const [drive] = known;
  if (!first) {
    // An operator's drives include the buckets of programs, such as a repository of restic.
    const lists = user.value?.operator || (known.length > 1 && narrow.matches);
    if (drive) {
      const [start = ""] = drive.folders?.length === 1 ? drive.folders : [];
      queueMicrotask(() => {
        const elsewhere = location.hash.length > 2; // the address was changed a moment ago
        if (!elsewhere) location.replace(lists ? to("~drives") : to(drive.name, ...start.split("/")));
      });
      return untracked(() => waiting());
    }
    return untracked(() => noDrive(newDrive));
  }
  return untracked(() => folderPage(first, prefix));
}

/** Loads what the page may need later, including all that uploads need. */
export async function rest() {
  uploadWorker();
  await others();
}

/** The whole page. */
export function room() {
  loadDrives().catch(fail);
  learnUsage();
  stored.add(learnUsage);
  const here = (/** @type {string} */ name) => place.value[0] === name;
  const page = (/** @type {keyof typeof PAGES} */ name) => ({
    name: PAGES[name].name,
    href: to(name),
    icon: PAGES[name].icon,
    here: here(name),
    beside: dot(name),
  });
  const bucket = () => addressed().bucket;
  const shared = () => ({ ...page("~shared"), here: here("~shared") || Boolean(rights.value) });
  /** Files can be dropped on a drive in the rail, and it has a menu. @param {import("./drives/drives.js").Drive} drive */
  const more = (drive) => ({
    ...dropTarget({ bucket: drive.name, prefix: "" }, (carried, target) => put(carried, target).catch(fail)),
    oncontextmenu(/** @type {MouseEvent} */ event) {
      event.preventDefault();
      driveItems(drive, backItems(drive.name, "")).then((items) => menu({ x: event.clientX, y: event.clientY }, items));
    },
  });
  const groups = () => [
    {
      places: [
        page("~search"),
        page("~recent"),
        shared(),
        page("~links"),
        page("~deleted"),
        page("~storage"),
        ...(user.value?.operator ? [page("~buckets")] : []),
      ],
    },
    {
      title: "Drives",
      places: (drives.value ?? []).map((one) => ({
        name: one.title,
        href: to(one.name, ""),
        icon: /** @type {const} */ ("drive"),
        here: bucket() === one.name,
        more: more(one),
        beside: marks(one.name, ""),
      })),
      more: h("button", { class: "bare add", onclick: newDrive }, icon("plus"), "New drive"),
    },
    ...(seesCluster()
      ? [
        {
          title: "Operator",
          places: [{ name: "Control room", href: to("~control"), icon: /** @type {const} */ ("atoll") }],
        },
      ]
      : []),
  ];
  const foot = () => [
    usageBar(rights.value ? "" : bucket()),
    elsewhere(),
    h("a", { href: to("~you"), "aria-current": here("~you") && "page" }, icon("person"), user.value?.name ?? ""),
    lastLine(() => signOut().catch(fail)),
  ];
  const tabs = () => [
    { ...page("~drives"), here: here("~drives") || !(bucket().startsWith("~") || rights.value) },
    page("~search"),
    page("~recent"),
    { ...shared(), name: "Shared" },
    page("~you"),
  ];
  const line = () => (lost() || stranded.value ? elsewhere() : "");
  return shell({ groups, tabs, foot, sheet, home: to(), line });
}
