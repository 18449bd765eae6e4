/** What follows a deliberate failure, as steps with the seconds since it began. They are read from the peers' journals.
 * Pure. */

/** `back`: when the peer was brought back. `whole`: when the cluster was healthy after that. `moved`: when this page went
 * on at another peer, and at which. Times are milliseconds since 1970.
 * @typedef {{verb: string, peer: string, at: number, back?: number, whole?: number, moved?: {at: number, to: string}}} Broken */
/** `after_s`: seconds since the failure; null if the step has not happened yet.
 * @typedef {{name: string, after_s: number | null}} Step */
/** An entry of the journal. @typedef {{time: string, code: string, about: string[], node: {name: string}}} Entry */

/** What each act is called once it is done. @type {Record<string, (peer: string) => string>} */
const MADE = {
  kill: (peer) => `${peer} killed`,
  freeze: (peer) => `${peer} frozen`,
  cut: (peer) => `${peer} cut off`,
  fill: (peer) => `disk of ${peer} full`,
  corrupt: (peer) => `bits flipped on ${peer}`,
};

/** The steps of a failure: first those that happened, in their order, then those to come. Skipped steps are left out: a
 * peer that is back after two seconds is never declared dead. Nothing is to come for a peer that the ring has `removed`.
 * @param {Broken} broken @param {Entry[]} journal @returns {Step[]} */
export function steps(broken, journal, removed = false) {
  const { verb, peer, at, back, whole, moved } = broken;
  const disk = verb === "fill" || verb === "corrupt";
  const is_about = (/** @type {Entry} */ one) => disk ? one.node.name === peer : one.about[0] === peer;
  /** @param {string} code */
  const noted = (code) => {
    const times = journal.filter((one) => one.code === code && is_about(one)).map((one) => Date.parse(one.time));
    const later = times.filter((time) => time >= at);
    return later.length ? Math.min(...later) : undefined;
  };
  /** @type {[string, number | undefined][]} */
  const all = verb === "corrupt"
    ? [["damage found", noted("chunks_damaged")], ["good copies fetched", noted("chunks_mended")]]
    : verb === "fill"
    ? [["takes nothing more", noted("disk_full")], ["brought back", back], ["has room again", noted("disk_full_over")]]
    : [
      ["suspected", noted("peer_suspect")],
      ["dead, say the others", noted("peer_dead")],
      ["brought back", back],
      ["whole again", whole],
    ];
  const happened = all.filter(([, time]) => time !== undefined);
  if (moved) happened.push([`this page went on through ${moved.to}`, moved.at]);
  const last = all.findLastIndex(([, time]) => time !== undefined);
  return [
    { name: MADE[verb]?.(peer) ?? peer, after_s: 0 },
    ...happened
      .map(([name, time]) => ({ name, after_s: Math.max(0, Number(time) - at) / 1000 }))
      .sort((a, b) => a.after_s - b.after_s),
    ...(removed ? [] : all.slice(last + 1)).map(([name]) => ({ name, after_s: null })),
  ];
}

/** Why one more failure would keep people from working; "" if the peers judge that it would not.
 * @param {Record<string, any> | undefined} cluster The event. @param {string[]} broken The names of the peers that are broken on purpose. */
export function risk(cluster, broken) {
  const [work, , another] = cluster?.summary?.answers ?? [];
  if (!another) return "The peers do not say whether one of them may fail.";
  if (work.look !== "fine") return `People cannot work as usual: ${work.because}.`;
  if (another.look !== "fine") return `Another failure would disturb people's work: ${another.because}.`;
  const unnoticed = cluster?.nodes.find((/** @type {Record<string, any>} */ one) =>
    broken.includes(one.name) && ["fine", undefined].includes(one.standing?.look)
  );
  return unnoticed
    ? `The others have not noticed ${unnoticed.name} yet. Another failure may disturb people's work.`
    : "";
}
