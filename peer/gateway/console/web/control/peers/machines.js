/** The peers by machine, as the rows of a table. Pure. */

/** @typedef {Record<string, any>} Told */
/** A peer, or in the shape of one: a machine (`peers` has its own, and its id is what the API takes), or a disk without a member
 * (`bare`). `inside`: it is listed below its machine.
 * @typedef {Told} Row */

const BY_NUMBER = new Intl.Collator("en", { numeric: true });

/** The sum of a figure over the peers that have it; null if none has. @param {Told[]} peers @param {string} key */
function sum(peers, key) {
  const known = peers.filter((peer) => typeof peer[key] === "number");
  return known.length ? known.reduce((all, peer) => all + peer[key], 0) : null;
}

/** A machine in the shape of a peer. @param {Told} machine @param {Told[]} all @returns {Row} */
export function whole(machine, all) {
  const { name, word, look, down, may_fail } = machine;
  const peers = all.filter((peer) => peer.zone === name);
  const figures = ["used_bytes", "capacity_bytes", "share", "all", "bytes_in", "bytes_out"];
  const answering = peers.filter((peer) => !peer.seen_ms);
  const heard = peers.map((peer) => peer.last_heard_s).filter((seconds) => typeof seconds === "number");
  return {
    ...Object.fromEntries(figures.map((key) => [key, sum(peers, key)])),
    free_bytes: sum(down ? peers : answering, "free_bytes"), // a dead machine's bar keeps its last length
    id: `machine:${name}`,
    name,
    /** What a command takes. */
    typed: all.some((peer) => peer.name === name) ? `machine:${name}` : name,
    zone: name,
    peers,
    may_fail,
    standing: { word, look, down },
    self: peers.some((peer) => peer.self),
    last_heard_s: heard.length ? Math.min(...heard) : null,
    version: [...new Set(peers.map((peer) => peer.version).filter(Boolean))].join(", ") || null,
    ring: peers.some((peer) => peer.ring === "active") ? "active" : peers[0]?.ring,
  };
}

/** The disks of a machine, with and without a member, by path. @param {Told} machine @param {Told[]} all @returns {Row[]} */
export function disksOf(machine, all) {
  const bare = machine.other_disks.map((/** @type {Told} */ disk) => ({
    id: `${machine.name}:${disk.path}`,
    name: "",
    zone: machine.name,
    bare: true,
    disk,
    standing: { word: disk.word, look: disk.look, down: true },
  }));
  return [...all.filter((peer) => peer.zone === machine.name), ...bare]
    .map((row) => ({ ...row, inside: true }))
    .sort((a, b) => BY_NUMBER.compare(a.disk?.path ?? "", b.disk?.path ?? ""));
}

/** Each machine, then its disks; a machine with one disk is its peer alone. `brief` puts machines in trouble first, and
 * leaves out the disks that their machine's row speaks for.
 * @param {Told[]} machines @param {Told[]} all @returns {Row[]} */
export function grouped(machines, all, brief = false) {
  const fine = (/** @type {Told} */ one) => Number(one.look === "fine");
  return (brief ? machines.toSorted((a, b) => fine(a) - fine(b)) : machines).flatMap((machine) => {
    const disks = disksOf(machine, all);
    if (disks.length === 1) return { ...disks[0], inside: false };
    const differs = (/** @type {Row} */ row) => !fine(row.standing) && row.standing.word !== machine.word;
    return [whole(machine, all), ...(brief ? disks.filter(differs) : disks)];
  });
}
