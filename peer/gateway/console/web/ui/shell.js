/** The frame of every page: navigation (`rail`), the page itself (`sheet`), and on phones tabs. */

import { h, show } from "../core/dom.js";
import { icon } from "../core/icons.js";

/** @typedef {import("../core/icons.js").IconName} IconName */
/** @typedef {import("../core/dom.js").Child} Child */
/** `more`: further properties of its link. @typedef {{name: string, href: string, icon: IconName, here?: boolean, alarm?: string, beside?: Child, more?: Record<string, unknown>}} Place */
/** @typedef {{title?: string, places: Place[], more?: Child}} Group */
/** `line`: shown above the tabs on phones, which do not show `foot`.
 * @typedef {{groups: () => Group[], tabs: () => Place[], foot: () => Child[], sheet: () => Child | Child[], home: string, line?: () => Child}} Parts */

/** @param {Parts} parts */
export function shell({ groups, tabs, foot, sheet, home, line = () => "" }) {
  const places = () =>
    groups().flatMap((group) => [
      group.title ? h("h2", {}, group.title) : "",
      ...group.places.map(place),
      group.more ?? "",
    ]);
  const main = /** @type {HTMLElement} */ (show(h("main", { class: "sheet" }), sheet));
  // Focusable only for the skip link, or every click on the page would move the focus here.
  main.addEventListener("blur", () => main.removeAttribute("tabindex"));
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault(); // the address's fragment names the page
    const list = /** @type {HTMLElement | null} */ (main.querySelector("virtual-list[tabindex]"));
    list?.focus();
    if (document.activeElement === list) return;
    main.tabIndex = -1;
    main.focus();
  };
  return h(
    "div",
    { class: "shell" },
    h(
      "nav",
      { class: "rail", "aria-label": "Main" },
      h("a", { class: "skip", href: home, onclick: skip }, "Skip to the content"),
      h("a", { class: "brand", href: home }, icon("atoll"), "Atoll"),
      show(h("div", { class: "places" }), places),
      show(h("div", { class: "foot" }), foot),
    ),
    main,
    show(h("div", { class: "foot-line" }), line),
    show(h("nav", { class: "tabs", "aria-label": "Pages" }), () => tabs().map(place)),
  );
}

/** @param {Place} to */
function place(to) {
  const alarm = to.alarm && h("b", {}, to.alarm);
  return h(
    "a",
    { href: to.href, "aria-current": to.here && "page", ...to.more },
    icon(to.icon),
    h("span", {}, to.name),
    alarm || to.beside,
  );
}

const CHOSEN = "atoll-theme";
const root = document.documentElement;

/** Applies the theme that was chosen in this browser. Without one, the system's setting holds. */
export function useTheme() {
  const chosen = localStorage.getItem(CHOSEN);
  if (chosen) root.dataset.theme = chosen;
}

const dark = () =>
  root.dataset.theme === "dark" || (!root.dataset.theme && matchMedia("(prefers-color-scheme: dark)").matches);

/** Changes between light and dark, and keeps the choice in this browser. */
export function changeTheme() {
  root.dataset.theme = dark() ? "light" : "dark";
  localStorage.setItem(CHOSEN, root.dataset.theme);
}

/** The end of the rail's foot. @param {() => unknown} signOut */
export const lastLine = (signOut) =>
  h(
    "div",
    { class: "last-line" },
    h("button", { class: "bare", onclick: signOut }, icon("out"), "Sign out"),
    h(
      "button",
      { class: "bare", "aria-label": "Light or dark", title: "Light or dark", onclick: changeTheme },
      icon("moon"),
    ),
  );
