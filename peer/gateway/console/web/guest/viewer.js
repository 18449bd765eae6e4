/** The page of a shared file: keys and swipes lead to its neighbours, and a player says if it cannot play. */

import { swipes } from "../core/swipes.js";

const follow = (/** @type {string} */ link) =>
  /** @type {HTMLElement | null} */ (document.querySelector(link))?.click();

addEventListener("keydown", (event) => {
  const link = { ArrowLeft: "a.prev", ArrowRight: "a.next", Escape: "a.up" }[event.key];
  const taken = /** @type {Element} */ (event.target).matches("video, audio, pre");
  if (link && !taken && !event.altKey && !event.metaKey) follow(link);
});

const { ontouchstart, ontouchend } = swipes((step) => follow(step > 0 ? "a.next" : "a.prev"));
addEventListener("touchstart", ontouchstart);
addEventListener("touchend", ontouchend);

const player = document.querySelector("video, audio");
if (player instanceof HTMLMediaElement) {
  const check = () => {
    // Without the codec of its picture, a browser plays a video's sound and reports no error.
    const blind = player instanceof HTMLVideoElement && player.readyState > 0 && !player.videoWidth;
    if (player.error || blind) document.getElementById("unplayable")?.removeAttribute("hidden");
    if (player.error) player.controls = false; // they would show a spinner for ever
  };
  for (const event of ["error", "loadedmetadata"]) player.addEventListener(event, check);
  check();
}
