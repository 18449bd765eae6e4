/** Tells whether files fit into the quotas, before the first byte is sent. */

/** The room that is left in bytes and files; Infinity without a limit. `of` names the quota with the least room, `most`
 * is its size in bytes.
 * @typedef {{bytes: number, files: number, of: string, most: number}} Room */
/** @typedef {{name: string, bytes: number, objects: number, max_bytes: number | null, max_objects: number | null}} Line */

/** The least room that the quotas of the bucket, its tenant and the user leave.
 * @param {{tenants: Line[], users: Line[], buckets: Line[]}} usage @param {string} bucket @param {{bytes: number, files: number}} waiting What is on its way already. @returns {Room} */
export function roomIn(usage, bucket, waiting) {
  const lines = [
    ...usage.users.map((line) => ({ ...line, of: "your quota" })),
    ...usage.tenants.map((line) => ({ ...line, of: "your quota" })),
    ...usage.buckets.filter((line) => line.name === bucket).map((line) => ({ ...line, of: "the drive's quota" })),
  ];
  let least = { bytes: Infinity, files: Infinity, of: "", most: Infinity };
  for (const { bytes, objects, max_bytes, max_objects, of } of lines) {
    const left = max_bytes ? Math.max(0, max_bytes - bytes - waiting.bytes) : Infinity;
    const files = max_objects ? Math.max(0, max_objects - objects - waiting.files) : Infinity;
    if (left < least.bytes) least = { ...least, bytes: left, of, most: max_bytes ?? Infinity };
    if (files < least.files) least = { ...least, files, of: least.of || of };
  }
  return least;
}

/** @template T @typedef {{name: string, folder: boolean, files: T[], bytes: number}} Group */

/** The room that a file still needs. @param {{file: File | null, arrived?: number}} one */
export const needed = ({ file, arrived = 0 }) => (file?.size ?? 0) - arrived;

/** Groups files by the first name of their paths. If all are in one folder, groups them by the names inside it.
 * @template {{path: string, file: File | null}} T @param {T[]} files @returns {Group<T>[]} */
export function groups(files) {
  let skip = 0;
  for (;;) {
    /** @type {Map<string, Group<T>>} */
    const found = new Map();
    for (const one of files) {
      const end = one.path.indexOf("/", skip);
      const name = end < 0 ? one.path.slice(skip) : one.path.slice(skip, end + 1);
      const group = found.get(name) ?? { name, folder: end >= 0, files: [], bytes: 0 };
      group.files.push(one);
      group.bytes += needed(one);
      found.set(name, group);
    }
    const [only, second] = found.values();
    if (!only || second || !only.folder || only.name === "") return [...found.values()];
    skip += only.name.length;
  }
}

/** As many groups as fit, the smallest first. @template T @param {Group<T>[]} all @param {Room} room @returns {Set<Group<T>>} */
export function fitting(all, room) {
  const chosen = new Set();
  let [bytes, files] = [0, 0];
  for (const one of [...all].sort((a, b) => a.bytes - b.bytes)) {
    if (bytes + one.bytes > room.bytes || files + one.files.length > room.files) continue;
    bytes += one.bytes;
    files += one.files.length;
    chosen.add(one);
  }
  return chosen;
}
