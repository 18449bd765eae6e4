/** The peers of the cluster, and the one that the page uses. If that one stops answering, the page goes on at the next. */

import { signal } from "../core/signal.js";
import { answers } from "./health.js";

/** @typedef {{id: string, name: string, url: string, alive: boolean, s3_url?: string}} Member */

const HERE = location.origin;

/** Before the first answer, only the peer that served the page. @type {import("../core/signal.js").Signal<Member[]>} */
export const members = signal([{ id: "", name: "", url: HERE, alive: true }]);
/** The address of the peer that the page uses. */
export const home = signal(HERE);
/** The name of the peer that the page had to leave last; "" if it left none. */
export const lost = signal("");

/** The name of the peer at an address; its host if the name is not known. @param {string} url */
export const nameOf = (url) => members.value.find((one) => one.url === url)?.name || new URL(url).host;

/** Takes over a peer's list of the members. If none of them has the address of this page, a proxy is in front: the page
 * then uses only its own address.
 * @param {Member[]} told */
export function setMembers(told) {
  const behind_proxy = !told.some((one) => one.url === HERE);
  members.value = behind_proxy ? [{ id: "", name: told[0]?.name ?? "", url: HERE, alive: true }] : told;
}

/** Addresses in the order in which requests try them: the peer that the page uses, the living ones, the others. */
export function addresses() {
  const others = members.value.filter((one) => one.url !== home.value);
  others.sort((a, b) => Number(b.alive) - Number(a.alive));
  return [home.value, ...others.map((one) => one.url)];
}

/** Makes the page use `url`, if it still uses `from`. @param {string} from @param {string} url */
export function switchTo(from, url) {
  if (home.value !== from || url === from) return;
  lost.value = nameOf(from);
  home.value = url;
}

const KNOCK_MS = 5_000;
const KNOCKED = 12;

/** Asks up to 12 other living members for their health. Returns those that answer this browser as `open`, the others as
 * `closed`. */
export async function probe() {
  const others = members.value.filter((one) => one.alive && one.url !== home.value).slice(0, KNOCKED);
  const open = await Promise.all(others.map((one) => answers(one.url, KNOCK_MS)));
  return { open: others.filter((_, at) => open[at]), closed: others.filter((_, at) => !open[at]) };
}
