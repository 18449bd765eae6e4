/** The erasure code of the cluster: its space, which losses it survives, and how far the stored data has its form. */

import { h, show } from "../../core/dom.js";
import { count, counted, duration, size } from "../../core/format.js";
import { usedSize } from "../health/standing.js";
import { derived } from "../../core/signal.js";
import { states } from "../../link/events.js";

/** @typedef {Record<string, any>} Told */
/** `part`: the filled part of its meter, if it has one.
 * @typedef {{title: string, value: string, more: string, look?: string, part?: number}} Fact */

/** The limits of `ring/code.py`. */
const [MAX_DATA, MAX_PARITY] = [8, 4];

/** What may be chosen: the codes that these peers are enough for, and the present one.
 * @param {Told[]} nodes @param {string} present @returns {[string, string][]} */
export function codes(nodes, present) {
  const active = nodes.filter((one) => one.ring === "active").length;
  /** @type {[string, string][]} */
  const found = [["auto", "Automatic: the best for these disks"], ["off", "Off: copies only"]];
  for (let m = 1; m <= MAX_PARITY; m++) {
    for (let k = Math.max(2, m); k <= MAX_DATA; k++) {
      const code = `${k}+${m}`;
      const words = `${code}: takes ${count(Math.round((100 * (k + m)) / k) / 100)} times the data's size`;
      if (k + m <= active || code === present) found.push([code, words]);
    }
  }
  return found;
}

/** @param {Told} coding @returns {Fact} */
function form({ code }) {
  if (!code) return { title: "Erasure code", value: "Off", more: "Fragments become copies again." };
  const [k, m] = code.split("+").map(Number);
  return { title: "Erasure code", value: code, more: `Any ${k} of ${k + m} fragments restore a large chunk.` };
}

/** @param {Told} coding @returns {Fact} */
const space = ({ used_bytes, usable_bytes }) => ({
  title: "Data",
  value: usedSize(used_bytes),
  more: "Without its parity.",
  part: Math.min(1, used_bytes / (usable_bytes || 1)),
});

/** @param {Told} coding @returns {Fact} */
function margin({ survives_disks: disks, survives_machines: machines, unreadable, vacant, as_copies, look }) {
  const title = "Data survives the loss of";
  const more = unreadable
    ? `${counted(unreadable, "partition")} cannot be read.`
    : as_copies
    ? `New data of ${counted(as_copies, "partition")} is stored as copies.`
    : vacant
    ? `No peer holds ${counted(vacant, "seat")}.`
    : "";
  if (disks === null) return { title, look, value: "Not known", more: more || "Fragments may be in other places." };
  if (!disks) return { title, look, value: "No further disk", more };
  const lost = [machines ? counted(machines, "machine") : "", disks > machines ? counted(disks, "disk") : ""];
  return { title, look, value: lost.filter(Boolean).join(" or "), more: more || "No matter which." };
}

/** @param {Told} coding @returns {Fact} */
function progress({ code, done, part, copy_bytes, moving_bytes, left_s }) {
  const title = code ? "Stored data" : "Back to copies";
  if (done) return { title, value: "All coded", more: "Small chunks and metadata stay copies." };
  if (part === null) return { title, value: "Not known", more: "Not all peers have looked for data to recode." };
  const rest = [
    copy_bytes ? `${size(copy_bytes)} to code` : "",
    moving_bytes ? `${size(moving_bytes)} to move or recode` : "",
    left_s === null ? "" : `about ${duration(left_s)} left`,
  ];
  return { title, value: `${Math.floor(100 * part)} % done`, more: rest.filter(Boolean).join(", "), part };
}

/** @param {Fact} one */
const cell = ({ title, value, more, look = "", part }) =>
  h(
    "li",
    { class: look },
    h("span", {}, title),
    h("b", {}, value),
    part === undefined ? "" : h("div", { class: "meter" }, h("i", { style: { width: `${100 * part}%` } })),
    h("small", {}, more),
  );

/** Four facts side by side; nothing while the cluster has neither a code nor fragments. */
export function coding() {
  const facts = derived(() => {
    const told = states.value.cluster?.coding;
    return JSON.stringify(told ? [form, space, margin, progress].map((fact) => fact(told)) : []);
  });
  const list = h("ul", { class: "answers coding", "aria-label": "Erasure coding" });
  return show(list, () => JSON.parse(facts.value).map(cell));
}
