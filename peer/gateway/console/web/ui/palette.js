/** The command palette: Ctrl+K, some letters, Enter. It opens pages, runs the commands of the page, and finds names. */

import { addCommands, matching } from "../core/commands.js";
import { h, show } from "../core/dom.js";
import { icon } from "../core/icons.js";
import { keyName, shortcut } from "../core/keys.js";
import { go } from "../core/route.js";
import { signal } from "../core/signal.js";
import { seesCluster, user } from "../link/api.js";
import { changeTheme } from "./shell.js";

/** @typedef {import("../core/commands.js").Command} Command */

const SHOWN = 60;
/** Parts of pages that a search finds from every room, also before their modules are loaded: name, icon, address and
 * further words.
 * @type {[string, import("../core/icons.js").IconName, string, string][]} */
const PARTS = [
  ["Access keys", "key", "~you", "new secret token credentials s3 api rclone aws"],
  ["Password and second factor", "lock", "~you", "2fa totp authenticator recovery codes account"],
  ["E-mail address and sessions", "person", "~you", "email devices account profile"],
  ["Settings of a drive", "settings", "~buckets", "versioning lifecycle public encryption cors retention"],
  ["Control room", "atoll", "~control", "admin cluster status health peers disks machines"],
  ["Backups", "copy", "~control/backups", "add back up restore usb offsite damaged objects"],
  ["Users", "person", "~control/people", "new add accounts quotas roles"],
  ["Tenants", "person", "~control/people/tenants", "new add quotas"],
  ["Groups and policies", "lock", "~control/people/policies", "new add policy permissions rights"],
  ["Audit log", "log", "~control/people/audit", "history"],
];

/** @param {string} address */
function mayOpen(address) {
  if (address.startsWith("~control/people")) return user.value?.operator;
  return address.startsWith("~control") ? seesCluster() : user.value;
}

/** Opens the palette. */
function palette() {
  const text = signal("");
  const at = signal(0);
  const found = signal(matching("").slice(0, SHOWN));
  const look = (/** @type {Event} */ event) => {
    text.value = /** @type {HTMLInputElement} */ (event.target).value;
    found.value = matching(text.value).slice(0, SHOWN);
    at.value = 0;
  };
  const choose = (/** @type {Command | undefined} */ one) => {
    if (!one) return;
    box.close();
    one.run();
  };
  const keys = (/** @type {KeyboardEvent} */ event) => {
    const all = found.value;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && all.length) {
      at.value = (at.value + step + all.length) % all.length;
      list.children[at.value]?.scrollIntoView({ block: "nearest" });
    } else if (event.key === "Enter") choose(all[at.value]);
    else return;
    event.preventDefault();
  };
  const row = (/** @type {Command} */ one, /** @type {number} */ index) =>
    h(
      "li",
      {
        id: `command-${index}`,
        role: "option",
        "aria-selected": () => String(at.value === index),
        onclick: () => choose(one),
        onpointermove: () => one.danger || (at.value = index),
      },
      icon(one.icon ?? "bolt"),
      h("span", { class: "name" }, one.name),
      h("span", { class: "soft" }, one.told ?? (one.group === "Go to" ? "Go to" : "")),
      one.key ? h("kbd", {}, keyName(one.key)) : "",
    );
  const list = show(
    h("ul", { id: "commands", role: "listbox", "aria-label": "Commands" }),
    () => found.value.length ? found.value.map(row) : h("li", { class: "soft none" }, "Nothing has this name."),
  );
  const box = /** @type {HTMLDialogElement} */ (
    h(
      "dialog",
      {
        class: "palette",
        "aria-label": "Commands",
        onclose: () => box.remove(),
        onclick: (/** @type {Event} */ event) => event.target === box && box.close(),
      },
      h(
        "div",
        { class: "asked" },
        icon("search"),
        h("input", {
          type: "text",
          role: "combobox",
          autofocus: true,
          spellcheck: "false",
          autocomplete: "off",
          placeholder: "Go to, do, find…",
          "aria-label": "Go to, do, find",
          "aria-expanded": "true",
          "aria-controls": "commands",
          "aria-activedescendant": () => (found.value.length ? `command-${at.value}` : null),
          oninput: look,
          onkeydown: keys,
        }),
        h("kbd", { "aria-hidden": "true" }, "Esc"),
      ),
      list,
    )
  );
  document.body.append(box);
  box.showModal();
}

const help = () => void import("./help.js").then((its) => its.help());
shortcut("?", "This list", help);
shortcut("Ctrl+K", "Commands", palette);
addCommands(() => [
  { name: "Light or dark", words: "theme colours", group: "Do", icon: "moon", run: changeTheme },
  { name: "Keyboard shortcuts", words: "keys help", group: "Do", icon: "key", key: "?", run: help },
]);
addCommands((text) =>
  PARTS.filter(([, , address]) => text && mayOpen(address)).map(([name, icon, address, words]) => ({
    name,
    icon,
    words,
    group: "Go to",
    run: () => go(...address.split("/")),
  }))
);
addCommands((text) => {
  const run = () => go("~search", text);
  return text && user.value ? [{ name: `Find “${text}” in all files`, icon: "search", group: "Find", run }] : [];
});
