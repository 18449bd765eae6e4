/** The control room: what operators and viewers see of the cluster, and what operators do with it. Its keys are those of
 * `atoll top`. */

import { now } from "../core/clock.js";
import { addCommands } from "../core/commands.js";
import { h, show } from "../core/dom.js";
import { duration, time } from "../core/format.js";
import { icon } from "../core/icons.js";
import { shortcut } from "../core/keys.js";
import { go, place, to } from "../core/route.js";
import { derived, effect, ended, untracked } from "../core/signal.js";
import { renewPass, seesCluster, signOut, version } from "../link/api.js";
import { eventSource, follow, heardAt, pause, paused, states } from "../link/events.js";
import { home, lost, nameOf } from "../link/members.js";
import { elsewhere } from "../ui/elsewhere.js";
import { lastLine, shell } from "../ui/shell.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { mayAct } from "./ring/act.js";
import { backupsPage } from "./backups/backups.js";
import { buckets } from "./buckets.js";
import { isDown } from "./health/judged.js";
import { backButtons, dev, lab, watch } from "./lab/lab.js";
import { log } from "./log/log.js";
import { refusals } from "./log/refusals.js";
import { objects } from "./ring/objects.js";
import { isOnlyMoving } from "./ring/owners.js";
import { overview } from "./overview/overview.js";
import { peers } from "./peers/peers.js";
import { people } from "./accounts/people.js";
import { repair } from "./repair/repair.js";
import { ringPage } from "./ring/map.js";

/** @typedef {import("../core/dom.js").Child} Child */
/** `build` makes the page. `aside`: phones have no tab for it, and show it under "More". `when`: whether the page exists
 * here. The palette finds most pages without a `key` through `ui/palette.js`.
 * @typedef {{name: string, title: string, icon: import("../core/icons.js").IconName, key?: string, build: () => Child | Child[], aside?: boolean, when?: () => boolean}} Page */

/** @type {Page[]} */
const PAGES = [
  { name: "", title: "Overview", icon: "atoll", key: "1", build: overview },
  { name: "peers", title: "Peers", icon: "peers", key: "2", build: peers },
  { name: "ring", title: "Ring", icon: "map", key: "3", build: ringPage, aside: true },
  { name: "repair", title: "Repair", icon: "pulse", key: "5", build: repair },
  { name: "backups", title: "Backups", icon: "copy", build: backupsPage, aside: true },
  { name: "log", title: "Log", icon: "log", key: "6", build: log },
  { name: "refusals", title: "Refusals", icon: "lock", build: refusals, aside: true, when: mayAct },
  { name: "objects", title: "Objects", icon: "box", key: "7", build: objects, aside: true, when: mayAct },
  { name: "people", title: "People", icon: "person", key: "8", build: people, aside: true, when: mayAct },
  { name: "buckets", title: "Buckets", icon: "drive", key: "0", build: buckets, aside: true, when: mayAct },
  {
    name: "break",
    title: "Break something",
    icon: "bolt",
    key: "9",
    build: lab,
    aside: true,
    when: () => dev.value && mayAct(),
  },
];
const shown = () => PAGES.filter((page) => page.when?.() ?? true);
/** Longer than peers keep their list of the members' addresses. */
const LISTED_MS = 3_000;
const MORE = "more";
const QUIET_MS = 3_500;
/** Longer than it takes to go on at another peer. */
const SILENT_MS = 12_000;

/** @param {string} name */
const pathOf = (name) => (name ? to("~control", name) : to("~control"));

addCommands(() =>
  seesCluster()
    ? shown().filter((page) => page.key || page.build === refusals).map(({ name, title, icon, key }) => ({
      name: title,
      words: "control room cluster",
      group: "Go to",
      icon,
      key,
      told: "Control room",
      run: () => go("~control", ...(name ? [name] : [])),
    }))
    : []
);

/** The number of problems, shown beside the overview; "" if there are none. */
export function alarms() {
  const cluster = states.value.cluster;
  const isCalm = !cluster || cluster.verdict === "healthy" || isOnlyMoving(cluster);
  return isCalm ? "" : String(cluster.reasons.length || "");
}

/** From which peer the figures come, and how old they are. */
function age() {
  if (!heardAt.value) return "connecting…";
  if (paused.value) return "paused; press p to continue";
  const silent_ms = now.value - heardAt.value;
  if (silent_ms > QUIET_MS) return `as of ${time(heardAt.value)}, ${duration(silent_ms / 1000)} ago; asking the peers`;
  return `live through ${eventSource()}${lost() ? `; ${lost()} stopped answering` : ""}`;
}

const isStale = () => !heardAt.value || paused.value || now.value - heardAt.value > QUIET_MS;

/** Shown when no peer has answered for a while. */
const silence = () => [
  h(
    "p",
    {},
    h("b", {}, "Too few peers answer. Start those that are down; this page then goes on by itself."),
    ` These figures are from ${time(heardAt.value)}. Stored data stays on the peers' disks.`,
  ),
  dev.value ? show(h("p", { class: "acts" }), backButtons) : h(
    "p",
    {},
    "On a peer's machine, ",
    h("code", {}, "atoll top"),
    " shows the cluster. It uses the key in that peer's root.json.",
  ),
];

/** Links to the pages for which phones have no tab. */
const more = () =>
  h(
    "nav",
    { class: "more-pages", "aria-label": "More pages" },
    h("h1", {}, "More"),
    ...shown().filter((page) => page.aside).map((page) =>
      h("a", { href: pathOf(page.name) }, icon(page.icon), page.title)
    ),
    h("a", { href: to() }, icon("back"), "Back to the drive"),
  );

/** Shown to users who may not see the control room. */
function forOthers() {
  return h(
    "div",
    { class: "empty" },
    icon("atoll"),
    h("h1", {}, "For operators and viewers"),
    h("p", { class: "soft" }, "Ask one of them, or go back to your drive."),
    h("a", { class: "button", href: to() }, "Back to the drive"),
  );
}

/** Registers the keys of the control room until it ends. The list behind `?` shows the last one first. */
function keys() {
  ended(shortcut("p", "Pause what is shown, or continue", pause));
  ended(shortcut("4", "Gossip: which peers consider each other alive", () => go("~control", "ring", "beliefs")));
  for (const { key, title, name } of PAGES.toReversed()) {
    if (key) ended(shortcut(key, title, () => go("~control", ...(name ? [name] : []))));
  }
}

/** Asks for the page's own list of the peers whenever one joins, leaves, dies or returns. */
function followMembers() {
  const all = derived(() =>
    states.value.cluster?.nodes.map((/** @type {{id: string}} */ one) => `${one.id} ${isDown(one)}`).join()
  );
  let [known, timer] = ["", 0];
  effect(() => {
    if (known && all.value !== known) {
      clearTimeout(timer);
      timer = setTimeout(() => renewPass().catch(() => {}), LISTED_MS);
    }
    known = all.value;
  });
}

/** The whole page. */
export function room() {
  ended(follow());
  if (mayAct()) ended(watch());
  keys();
  followMembers();
  // Derived, so that a page is built again only if it is another one.
  const name = derived(() => place.value[1] ?? "");
  const allowed = derived(seesCluster);
  const alarm = derived(alarms);
  const lost_all = derived(() => heardAt.value > 0 && !paused.value && now.value - heardAt.value > SILENT_MS);
  // Whether a page exists may be known only later.
  const page = derived(() => shown().find((one) => one.name === name.value) ?? PAGES[0]);
  const known = derived(() => Boolean(states.value.cluster));
  const builder = () => {
    if (name.value === MORE) return more;
    // The lab brings back the peers that the other pages wait for.
    const can_build = known.value || page.value?.build === lab;
    return can_build ? page.value?.build : () => waiting(() => "Asking the peers…");
  };
  const sheet = () => {
    const built = builder();
    if (!allowed.value) return forOthers();
    return [
      h(
        "header",
        { class: "top" },
        h("span", { class: () => (isStale() ? "live stale" : "live") }, age),
      ),
      show(h("div", { class: "silence", role: "status" }), () => (lost_all.value ? untracked(silence) : [])),
      h(
        "div",
        { class: () => (lost_all.value ? "page old" : "page") },
        .../** @type {Child[]} */ ([untracked(() => built?.())].flat()),
      ),
    ];
  };
  const places = (/** @type {Page[]} */ pages) =>
    pages.map((page) => ({
      name: page.title,
      href: pathOf(page.name),
      icon: page.icon,
      here: name.value === page.name,
      alarm: page.name === "" ? alarm.value : "",
    }));
  return shell({
    groups: () => [
      { places: [{ name: "Back to the drive", href: to(), icon: "back" }] },
      { title: "Cluster", places: allowed.value ? places(shown()) : [] },
    ],
    tabs: () =>
      allowed.value
        ? [
          ...places(PAGES.filter((page) => !page.aside)),
          {
            name: "More",
            href: pathOf(MORE),
            icon: "more",
            here: name.value === MORE || PAGES.some((page) => page.aside && page.name === name.value),
          },
        ]
        : [{ name: "Drive", href: to(), icon: "drive" }],
    foot: () => [
      elsewhere({ named: true }),
      h("span", { class: "soft" }, `Atoll ${version.value}, ${nameOf(home.value)}`),
      lastLine(() => signOut().catch(fail)),
    ],
    sheet,
    home: to(),
  });
}

/** Loaded when the page is idle: by the time a backup is added, the peer may be gone or upgraded. */
export const rest = () => import("../core/age.js");
