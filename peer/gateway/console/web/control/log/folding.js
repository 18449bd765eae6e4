/** Each peer writes its own journal. This folds what several peers say of the same event into one entry. Pure. */

import { localTimes } from "../../core/format.js";
import { plain } from "../../core/plain.js";

/** An entry as the API lists it.
 * @typedef {{id: string, time: string, node: {id: string, name: string}, level: string, kind: string, code: string, message: string, about: string[]}} Entry */
/** `names`: the peers that report the event, the first one first. `id` stays the same when more peers report it.
 * @typedef {{id: string, at: number, level: string, kind: string, code: string, message: string, about: string[], names: string[]}} Folded */
/** @typedef {{peer: string, level: string, words: string}} Wanted */

/** Entries that are further apart belong to different events. */
const TOGETHER_MS = 60_000;
const LEVELS = ["info", "warning", "error"];
/** Classes of the style sheet by level. @type {Record<string, string>} */
export const LOOKS = { error: "act", warning: "mind" };

/** The message with a capital letter if it begins with a common word such as "the". Any other first word may be
 * the name of a peer, and stays as it is.
 * @param {string} message */
export const sentence = (message) =>
  localTimes(message).replace(
    /^(the|a|all|some|no|only|and|nothing|everything|either|with|it|its) /,
    (word) => word.charAt(0).toUpperCase() + word.slice(1),
  );

/** Folds what several peers say of one event. `entries` and the result have the newest first. An event has the time of
 * its first entry.
 * @param {readonly Record<string, any>[]} entries @returns {Folded[]} */
export function folded(entries) {
  /** @type {Map<string, Folded>} */
  const open = new Map();
  /** @type {Folded[]} */
  const found = [];
  for (let place = entries.length - 1; place >= 0; place -= 1) {
    const entry = /** @type {Entry} */ (entries[place]);
    const at = Date.parse(entry.time);
    // The peer that proposed a change of the ring adds the reason behind the brackets; the others do not know it.
    const key = `${entry.code} ${entry.message.replace(/\): .*$/, ")")}`;
    const known = open.get(key);
    if (known && at - known.at <= TOGETHER_MS && !known.names.includes(entry.node.name)) {
      known.names.push(entry.node.name);
      if (entry.message.length > known.message.length) known.message = entry.message;
      if (entry.about.length > known.about.length) known.about = entry.about;
      continue;
    }
    const one = {
      id: entry.id,
      at,
      level: entry.level,
      kind: entry.kind,
      code: entry.code,
      message: entry.message,
      about: entry.about,
      names: [entry.node.name],
    };
    open.set(key, one);
    found.push(one);
  }
  return found.reverse();
}

/** By code, the words for several peers of one machine. @type {Record<string, string>} */
export const SEVERAL = {
  peer_suspect: "are suspect",
  peer_dead: "are dead",
  peer_left: "have stopped",
  peer_alive: "are alive again",
  peer_restarted: "were restarted",
};

/** The events, with one for what happened to several peers of a machine at about the same time. Both have the newest
 * first.
 * @param {Folded[]} events @param {Map<string, string>} machine_of By the name of a peer. @returns {Folded[]} */
export function byMachine(events, machine_of) {
  /** @type {Map<string, Folded>} */
  const open = new Map();
  const found = [];
  for (const event of events.toReversed()) {
    const [peer = ""] = event.about;
    const machine = SEVERAL[event.code] && machine_of.get(peer);
    const first = machine ? open.get(`${event.code} ${machine}`) : undefined;
    if (first && event.at - first.at <= TOGETHER_MS && !first.about.includes(peer)) {
      first.about.push(peer);
      first.message = `${first.about.length} peers of ${machine} ${SEVERAL[event.code]}`;
      continue;
    }
    const one = { ...event, about: [...event.about] };
    open.set(`${event.code} ${machine}`, one);
    found.push(one);
  }
  return found.reverse();
}

/** Whether an event was reported by this peer, has at least this level, and contains all words.
 * @param {Folded} one @param {Wanted} wanted */
export function isWanted(one, { peer, level, words }) {
  if (peer && !one.names.includes(peer)) return false;
  if (level && LEVELS.indexOf(one.level) < LEVELS.indexOf(level)) return false;
  const text = plain(`${one.message} ${one.kind} ${one.names.join(" ")}`);
  return plain(words).split(/\s+/).every((word) => text.includes(word));
}

/** "peer-1", "peer-1 and peer-2", "peer-1 and 3 others". @param {string[]} names */
export function told(names) {
  if (names.length < 3) return names.join(" and ");
  return `${names[0]} and ${names.length - 1} others`;
}
