/** The peers of the cluster, and the one that the page uses. If that one stops answering, the page goes on at the next. */

import { signal } from "../core/signal.js";
import { answers } from "./health.js";

/** @typedef {{id: string, name: string, url: string, alive: boolean, s3_url?: string}} Member */

export const HERE = location.origin;
const KNOCK_MS = 5_000;
const KNOCKED = 12;
const AGAIN_MS = 3_000;

/** The members that the page may connect to. Before the first answer, only the peer that served it.
 * @type {import("../core/signal.js").Signal<Member[]>} */
export const members = signal([{ id: "", name: "", url: HERE, alive: true }]);
/** Members that joined after the page was loaded. Its security policy names only those of that moment (CONSOLE-1). */
export const newcomers = signal(/** @type {Member[]} */ ([]));
/** The address of the peer that the page uses. */
export const home = signal(HERE);
/** The addresses that the page had to leave, and that have not answered since; the latest is last. */
export const gone = signal(/** @type {string[]} */ ([]));
/** Whether no peer answered the last request. */
export const stranded = signal(false);
/** The names of the members that the page may connect to, also of those that were removed since, by address.
 * @type {Map<string, string>} */
const names = new Map();

/** The name of the peer at an address; its host if the name is not known. @param {string} url */
export const nameOf = (url) =>
  members.value.find((one) => one.url === url)?.name || names.get(url) || new URL(url).host;

/** The name of the latest peer of `gone`; "" if there is none. */
export function lost() {
  const url = gone.value.at(-1);
  return url ? nameOf(url) : "";
}

/** Takes over a peer's list of the members. If none of them ever had the address of this page, a proxy is in front: the
 * page then uses only its own address.
 * @param {Member[]} told */
export function setMembers(told) {
  if (!names.size && told.some((one) => one.url === HERE)) { for (const one of told) names.set(one.url, one.name); }
  if (!names.size) {
    members.value = [{ id: "", name: told[0]?.name ?? "", url: HERE, alive: true }];
    return;
  }
  members.value = told.filter((one) => names.has(one.url));
  newcomers.value = told.filter((one) => !names.has(one.url));
}

// A peer may have joined between the page's own request and the first list of members.
addEventListener("securitypolicyviolation", (event) => {
  const { blockedURI } = /** @type {Event & {blockedURI: string}} */ (event);
  const late = members.value.find((one) => one.url !== HERE && `${blockedURI}/`.startsWith(`${one.url}/`));
  if (late && names.delete(late.url)) setMembers([...members.value, ...newcomers.value]);
});

/** Addresses in the order in which requests try them: the peer that the page uses, the living ones, the others. */
export function addresses() {
  const others = members.value.filter((one) => one.url !== home.value);
  others.sort((a, b) => Number(b.alive) - Number(a.alive));
  return [home.value, ...others.map((one) => one.url)];
}

/** Makes the page use `url`, if it still uses `from`.
 * @param {string} from @param {string} url @param {boolean} silent Whether `from` gave no answer, as opposed to a 503. */
export function switchTo(from, url, silent) {
  if (home.value !== from || url === from) return;
  home.value = url;
  const watched = gone.value.includes(from);
  gone.value = [...gone.value.filter((one) => one !== url && one !== from), ...(silent ? [from] : [])];
  if (silent && !watched) awaitReturn(from);
}

/** Takes a peer out of `gone` as soon as it answers. @param {string} url */
async function awaitReturn(url) {
  while (gone.value.includes(url)) {
    await new Promise((go) => setTimeout(go, AGAIN_MS));
    if (!document.hidden && await answers(url, KNOCK_MS)) gone.value = gone.value.filter((one) => one !== url);
  }
}

/** Asks up to 12 other living members for their health. Returns those that answer this browser as `open`, the others as
 * `closed`. */
export async function probe() {
  const others = members.value.filter((one) => one.alive && one.url !== home.value).slice(0, KNOCKED);
  const open = await Promise.all(others.map((one) => answers(one.url, KNOCK_MS)));
  return { open: others.filter((_, at) => open[at]), closed: others.filter((_, at) => !open[at]) };
}
