/** The address as a signal: the list of names behind the `#`. Browsers do not send that part to servers, so names reach
 * no log. Each name is encoded, so that `..`, `a/b` and empty names work. */

import { signal } from "./signal.js";

const read = (/** @type {string} */ url) => {
  const raw = new URL(url).hash.slice(1).replace(/^\//, "");
  if (!raw) return /** @type {string[]} */ ([]);
  return raw.split("/").map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  });
};

/** An address in a drive ends with the name of a file, or with "" for the folder itself. @param {string} url */
function split(url) {
  const names = read(url);
  const [name = ""] = names.length > 1 && !names[0]?.startsWith("~") ? names.splice(-1, 1, "") : [];
  return { names, name };
}

const first = split(location.href);
/** The names in the address; for a file, those of its folder. */
export const place = signal(first.names);
/** The file to which the browser has gone. Whoever shows it resets this. */
export const file = signal(first.name);
addEventListener("hashchange", (event) => {
  const { names, name } = split(location.href);
  const stays = (name || split(event.oldURL).name) && to(...names) === to(...place.value);
  if (!stays) place.value = names;
  file.value = name;
});

/** Pending while `back` is under way. @type {Promise<unknown> | null} */
let returning = null;
const RETURN_MS = 1_000;

/** Goes one step back in the browser's history. */
export function back() {
  returning = new Promise((end) => {
    addEventListener("hashchange", end, { once: true });
    setTimeout(end, RETURN_MS);
  }).then(() => (returning = null));
  history.back();
}

/** Changes the history after a step back has ended, which would else undo the change. @param {() => void} change */
export const inTurn = (change) => void (returning ? returning.then(change) : change());

/** The address of a place. @param {...string} names */
export const to = (...names) => `#/${names.map(encodeURIComponent).join("/")}`;

/** Whether the browser is at this address, however it is encoded. @param {string} address */
export const isAt = (address) => to(...read(location.href)) === address;

/** Goes to a place, with an entry in the browser's history. @param {...string} names */
export function go(...names) {
  inTurn(() => (location.hash = to(...names)));
}
