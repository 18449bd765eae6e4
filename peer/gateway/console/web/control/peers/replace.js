/** Leads through replacing a disk. The dialog follows status, and says to take a disk out only while status has that step:
 * otherwise the disk may hold the last copy of something. */

import { h, showFor } from "../../core/dom.js";
import { size } from "../../core/format.js";
import { quoted } from "../../core/shell.js";
import { derived, scope } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { copyable, dialog } from "../../ui/dialog.js";
import { everybody, withCommands } from "../health/standing.js";
import { mayAct } from "../ring/act.js";

/** @typedef {Record<string, any>} Told */

export const ADD_DISK =
  "Mount the new disk at a new path, and give it to the user that runs Atoll. Add the path to `data` " +
  "in /etc/atoll/atoll.toml, and run `sudo systemctl reload atoll`; or restart `atoll serve` with it.";

/** @param {Told} remedy @returns {Told[]} */
const replacements = ({ steps = [] }) => steps.filter((/** @type {Told} */ step) => step.do === "replace" && step.path);
const say = (/** @type {string} */ text) => h("p", {}, withCommands(() => text));
const item = (/** @type {string} */ text, command = "") => h("li", {}, say(text), command && copyable("", command));

/** @param {Told} step */
const swap = ({ machine, path, bytes }) =>
  h(
    "ol",
    {},
    item(`On ${machine}, unmount the old disk if it is still mounted.`, `sudo umount ${quoted(path)}`),
    item(
      `Swap it for one${
        bytes ? ` of at least ${size(bytes)}` : ""
      }, and format that. This erases NEW, so check its name with \`lsblk\`.`,
      "sudo mkfs.ext4 /dev/NEW",
    ),
    item(
      "Mount it for the user that runs Atoll, and correct its line in /etc/fstab.",
      `sudo mount /dev/NEW ${quoted(path)} && sudo chown atoll: ${quoted(path)}`,
    ),
    item("Atoll notices it within half a minute, and fills it. Stop no other disk or machine until all is well."),
  );

const retire = () => [
  say("This disk works, so it stays until its successor has the data."),
  h(
    "ol",
    {},
    item(ADD_DISK),
    item(
      "When all is well again, have every copy read, and wait under Repair until that has ended.",
      "atoll repair start scrub",
    ),
    item("Choose “Remove…” on the page of the old disk. When it has left, take its path out again, and unmount it."),
    item("Wipe it: it holds your files and the cluster's keys."),
  ),
];

/** @param {string} machine @param {string} path */
export function replaceDisk(machine, path) {
  // A step names the mount point, which may lie above the directory.
  const isHere = (/** @type {string} */ other) => `${path}/`.startsWith(`${other}/`) || other.startsWith(`${path}/`);
  const works = () =>
    states.value.cluster?.verdict === "healthy" &&
    everybody().some(({ zone, disk }) => zone === machine && disk?.state === "member" && isHere(disk.path));
  const worked = works();
  const present = () => {
    const { remedies = [], todo } = states.value.cluster?.summary ?? {};
    for (const one of remedies) {
      const step = replacements(one).find((step) => step.machine === machine && isHere(step.path));
      if (step) return { step, remedy: one.remedy };
    }
    return { well: works(), remedy: todo?.remedy };
  };
  const guide = (/** @type {string} */ json) => {
    const { step, remedy, well } = JSON.parse(json);
    if (step) return [say(remedy), h("h3", {}, "To replace it"), swap(step)];
    if (well) return worked ? retire() : say(`The disk at ${path} is in use, and has its data.`);
    return [say("Take no other step than status advises. This dialog follows it."), say(remedy ?? "For now, wait.")];
  };
  const [content, end] = scope(() => {
    const title = derived(() => states.value.cluster?.summary?.title ?? "");
    return [
      h("p", { class: "replacing", role: "status" }, h("b", {}, () => title.value)),
      showFor(h("div", { class: "replacing" }), derived(() => JSON.stringify(present())), guide),
    ];
  });
  return dialog(`Replace ${path} on ${machine}`, content, () => true, { does: "Done", told: true, wide: true }).finally(
    end,
  );
}

/** The button for a remedy that replaces a disk; "" for any other. @param {Told} remedy */
export function replaceButton(remedy) {
  const [step] = replacements(remedy);
  return step && mayAct()
    ? h("button", { onclick: () => replaceDisk(step.machine, step.path) }, "Replace the disk…")
    : "";
}
