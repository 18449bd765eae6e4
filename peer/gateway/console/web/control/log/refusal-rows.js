/** Lines of the access log as rows of the page Refusals. Repeats share a row, so that a noisy client hides no other. */

/** @typedef {Record<string, any>} Line */
/** `line` is the newest of its `kind`, and `more` counts the earlier ones. `id` changes with every repeat.
 * @typedef {{id: string, kind: string, line: Line, more: number}} Row */

export const MAX_ROWS = 200;
const KIND = ["address", "user", "link", "key_id", "error", "action", "bucket"];

/** Adds lines, which are oldest first, to rows, which are newest first. @param {Row[]} rows @param {Line[]} lines */
export function withLines(rows, lines) {
  const byKind = new Map(rows.toReversed().map((row) => [row.kind, row]));
  for (const line of lines) {
    // Causes may quote the object's name, which differs between repeats.
    const kind = JSON.stringify([...KIND.map((name) => line[name]), line.cause?.replace(/['"].*['"]|\d+/gs, "")]);
    const more = (byKind.get(kind)?.more ?? -1) + 1;
    byKind.delete(kind);
    byKind.set(kind, { id: `${kind} ${more}`, kind, line, more });
  }
  return [...byKind.values()].reverse().slice(0, MAX_ROWS);
}

/** What was asked, such as "PutObject photos/cat.jpg". @param {Line} line */
export function requestOf(line) {
  const general = line.operation === "other" ? line.method : line.operation;
  const action = line.action && !line.action.includes("{bucket}") ? line.action : general;
  return `${action ?? "An unreadable request"} ${[line.bucket, line.key].filter(Boolean).join("/")}`.trim();
}

/** Who asked, and from where. @param {Line} line */
export function senderOf(line) {
  const key = line.key_id ? `access key ${line.key_id}` : "";
  let who = [line.user, key].filter(Boolean).join(", with ");
  if (line.key_user) who = `${key} of ${line.key_user}`;
  if (line.link) who = `a link of ${line.link_user}`;
  return `By ${who || "somebody unknown"}${line.address ? `, from ${line.address}` : ""}`;
}
