/** The time as a signal, updated once a second, for texts that tell how old something is. */

import { signal } from "./signal.js";

export const now = signal(Date.now());
/** Resolves once the page is visible: hidden pages do not ask peers for news. */
export const seen = () =>
  document.hidden
    ? new Promise((go) => document.addEventListener("visibilitychange", go, { once: true }))
    : Promise.resolve();

setInterval(() => {
  now.value = Date.now();
}, 1_000);
