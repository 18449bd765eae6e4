/** Draws the ring. Only trouble has a colour: the arc of a dead peer is open and red. */

import { s } from "../../core/dom.js";
import { derived } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { badgesOf } from "./owners.js";

/** @typedef {{id: string, name: string, machine?: string, state: string, share: number}} Arc */

const OUTER = 150;
const INNER = 118;
const HEALTH = 102;
const GAP = 0.012;
const SEGMENTS = 90;
const NAMED_MOST = 24;
const MACHINES_MOST = 8;
const LETTERS_MOST = 10;

const badges = derived(() => badgesOf(states.value.cluster?.nodes ?? [], states.value.cluster?.machines?.each ?? []));

/** The number and the colour that a peer has on every page. @param {string} id */
export const badgeOf = (id) => badges.value.get(id);

/** The place on a circle after a fraction of a turn, as "x y". It begins at the top, and goes clockwise.
 * @param {number} turn @param {number} radius */
export function point(turn, radius) {
  const angle = turn * 2 * Math.PI;
  return `${(Math.sin(angle) * radius).toFixed(2)} ${(-Math.cos(angle) * radius).toFixed(2)}`;
}

/** A part of the band, between two fractions of a full turn. @param {number} from @param {number} to */
function arc(from, to) {
  const large = to - from > 0.5 ? 1 : 0;
  return `M${point(from, OUTER)}A${OUTER} ${OUTER} 0 ${large} 1 ${point(to, OUTER)}L${
    point(to, INNER)
  }A${INNER} ${INNER} 0 ${large} 0 ${point(from, INNER)}Z`;
}

/** The name of each machine along the middle of its arcs, if there is room. @param {Arc[]} peers @param {number} whole */
function machineNames(peers, whole) {
  let start = 0;
  return [...new Set(peers.map((peer) => peer.machine ?? ""))].map((name) => {
    const own = peers.filter((peer) => peer.machine === name);
    const part = own.reduce((sum, peer) => sum + peer.share, 0) / whole;
    const middle = start + part / 2;
    start += part;
    if (name.length > Math.min(LETTERS_MOST, part * 80)) return "";
    const upright = middle > 0.25 && middle < 0.75 ? 180 : 0;
    const transform = `translate(${point(middle, (OUTER + INNER) / 2)}) rotate(${(middle * 360 + upright).toFixed(1)})`;
    const width = 9 * name.length + 12;
    return s(
      "g",
      { transform, class: "machine-name" },
      s("rect", { x: -width / 2, y: -10, width, height: 20, rx: 10 }),
      s("text", { class: "label" }, name),
    );
  });
}

/** The ring as an SVG: an arc for each peer, around a circle of dashes. The dashes show only how many partitions lack a
 * copy, not which.
 * @param {Arc[]} peers @param {number} lacking The fraction of the partitions that lack a copy. @param {{value: string}} lit The id of the peer that is pointed at. @param {ReadonlySet<string>} [owners] Peers to highlight. */
export function ring(peers, lacking, lit, owners = new Set()) {
  const whole = peers.reduce((sum, peer) => sum + peer.share, 0) || 1;
  const gap = Math.min(GAP, 0.2 / peers.length);
  const machines = new Set(peers.map((peer) => peer.machine)).size;
  let start = 0;
  const band = peers.flatMap((peer, at) => {
    // The disks of one machine lie closer together.
    const [before, after] = [at - 1, (at + 1) % peers.length].map((next) =>
      machines > 1 && peers.at(next)?.machine === peer.machine ? gap / 8 : gap / 2
    );
    const [from, to] = [start + Number(before), start + Math.min(0.9999, peer.share / whole) - Number(after)];
    start += peer.share / whole;
    const [x, y] = point((from + to) / 2, (OUTER + INNER) / 2).split(" ");
    const point_at = () => {
      lit.value = peer.id;
    };
    return [
      s("path", {
        d: arc(from, to),
        class: () =>
          `arc ${peer.state} ${
            lit.value === peer.id || lit.value === `machine:${peer.machine}` || owners.has(peer.id) ? "lit" : ""
          }`,
        onpointerenter: point_at,
      }, s("title", {}, peer.name)),
      peers.length > NAMED_MOST || peer.machine
        ? ""
        : s("text", { x, y, class: `label ${peer.state}` }, () => badgeOf(peer.id)?.label ?? ""),
    ];
  });
  const names = machines > 1 && machines <= MACHINES_MOST ? machineNames(peers, whole) : [];
  const health = Array.from({ length: SEGMENTS }, (_, at) => {
    const thin = (at * 37) % SEGMENTS < lacking * SEGMENTS;
    const [from, to] = [point((at + 0.2) / SEGMENTS, HEALTH), point((at + 0.8) / SEGMENTS, HEALTH)];
    return s("path", { d: `M${from}L${to}`, class: thin ? "partition thin" : "partition" });
  });
  const alive = peers.filter((peer) => peer.state === "alive").length;
  return s(
    "svg",
    {
      class: "ring",
      viewBox: "-156 -156 312 312",
      role: "img",
      "aria-label": `Ring: ${alive} of ${peers.length} peers alive`,
    },
    ...band,
    ...names,
    ...health,
    s("text", { class: "figure", y: -8 }, `${alive} of ${peers.length}`),
    s("text", { class: "caption", y: 22 }, peers[0]?.machine ? "disks alive" : "peers alive"),
  );
}
