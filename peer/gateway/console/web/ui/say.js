/** Announces changes to users of screen readers: a folder that opened, how many files are selected. */

import { h } from "../core/dom.js";

const voice = h("p", { class: "unseen", role: "status" });

/** Announced at the next pause in speech. A newer text replaces it. @param {string} text */
export function say(text) {
  if (!voice.isConnected) document.body.append(voice);
  voice.textContent = text;
}
