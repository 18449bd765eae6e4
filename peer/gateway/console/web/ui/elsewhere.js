/** Tells that the page has gone on at another peer, and which peers the browser refuses. */

import { h, show } from "../core/dom.js";
import { counted } from "../core/format.js";
import { icon } from "../core/icons.js";
import { place } from "../core/route.js";
import { effect, signal, untracked } from "../core/signal.js";
import { renewPass } from "../link/api.js";
import { gone, HERE, home, lost, members, nameOf, newcomers, probe, stranded } from "../link/members.js";

/** @typedef {import("../link/members.js").Member} Member */

const KNOWN_DEAD_MS = 15_000;

/** The other living members, by whether they answer this browser. */
const others = signal({ open: /** @type {Member[]} */ ([]), closed: /** @type {Member[]} */ ([]) });
let asked_again = "";

async function look() {
  const found = await probe();
  others.value = found;
  const names = found.closed.map((one) => one.name).join();
  if (!names || names === asked_again) return;
  asked_again = names;
  // Until the cluster knows of its death, a dead peer looks like one whose certificate is refused. So ask for the
  // members later.
  setTimeout(() => renewPass().catch(() => {}), KNOWN_DEAD_MS);
}

// Ask again when the members change, and when the user returns to this page, perhaps from accepting a certificate.
effect(() => {
  if (members.value.length > 1 && home.value) untracked(look);
});
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && others.value.closed.length) look();
});

/** @param {import("../core/icons.js").IconName} sign @param {...import("../core/dom.js").Child} words */
const line = (sign, ...words) =>
  h("span", { class: sign === "warn" ? "safe refused" : "safe" }, icon(sign), h("span", {}, ...words));

/** A link to the place that is shown, at another peer. @param {string} url @param {string} words */
const there = (url, words) => h("a", { href: () => (place.value, `${url}/${location.hash}`) }, words);

/** For the drive: another address, if the page's own one does not answer. That requests go elsewhere needs no word. */
function otherAddress() {
  if (stranded.value) {
    const fresh = newcomers.value.find((one) => one.alive);
    return fresh ? line("warn", "The server does not answer. ", there(fresh.url, "Try its other address.")) : "";
  }
  if (!gone.value.includes(HERE)) return "";
  const words = "This page's address does not answer, but you can go on working. ";
  return line("check", words, there(home.value, "Use this one before you reload."));
}

/** For the control room: where the page is served from, and how many peers could take over. */
function whereabouts() {
  if (stranded.value) {
    const fresh = newcomers.value.find((one) => one.alive);
    return fresh ? line("warn", "No peer answers. ", there(fresh.url, `Open this page at ${fresh.name}.`)) : "";
  }
  const [name, spare] = [nameOf(home.value), others.value.open.length];
  if (lost()) {
    // The page's address is still that of the peer that served it.
    const reload = gone.value.includes(HERE) ? there(home.value, "Open it there before you reload.") : "";
    return line("check", `${lost()} stopped answering. This page goes on through ${name}. `, reload);
  }
  return spare ? line("check", `If ${name} fails, this page can use ${counted(spare, "other peer")}.`) : "";
}

/** @param {boolean} named Whether peers are shown by their names, and not by their addresses. */
function refused(named) {
  const link = (/** @type {Member} */ { url, name }) =>
    h("a", { href: url, target: "_blank", rel: "noopener" }, named ? name : new URL(url).host);
  const links = others.value.closed
    .filter((one) => one.url.startsWith("https:"))
    .flatMap((one, at) => [at ? ", " : "", link(one)]);
  const what = named ? "these peers" : "the server's spare addresses";
  return links.length
    ? line("warn", `The browser refuses ${what}. Open them and accept their certificates: `, ...links)
    : "";
}

/** These lines, for the foot of a page. `named`: those of the control room, which name peers. */
export const elsewhere = ({ named = false } = {}) =>
  show(
    h("div", { class: "elsewhere", role: "status" }),
    () => [named ? whereabouts() : otherAddress(), refused(named)],
  );
