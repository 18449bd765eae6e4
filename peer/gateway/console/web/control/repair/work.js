/** Background work in plain words. `atoll top` reads this table too, so it must stay valid JSON. */

// deno-fmt-ignore
/** The workers of a peer, by their names in the API. `what`: what their queue counts.
 * @type {Record<string, {title: string, says: string, what: string}>} */
export const WORK = {
  "hints": {
    "title": "Catching up on missed changes",
    "says": "A peer that was away fetches what was written meanwhile.",
    "what": "change"
  },
  "anti-entropy": {
    "title": "Comparing copies",
    "says": "Peers compare what they hold, and fetch every copy that is missing.",
    "what": "partition"
  },
  "transition": {
    "title": "Moving data to new owners",
    "says": "After a peer was added, drained or removed.",
    "what": "partition"
  },
  "coder": {
    "title": "Coding data",
    "says": "Turns copies into fragments, and moves or recodes fragments after a change of the ring or the code.",
    "what": "chunk"
  },
  "index": { "title": "Indexing names", "says": "Makes and checks the index by which folders are listed.", "what": "row" },
  "scrub": { "title": "Checking disks", "says": "Reads all stored data, and replaces what is damaged.", "what": "chunk" },
  "eviction": {
    "title": "Removing peers that stay away",
    "says":
      "A peer that stays dead, by default for 15 minutes (a distant machine: a day), is removed; the others restore its data.",
    "what": "peer"
  },
  "recovery": {
    "title": "Merging the data of survivors",
    "says": "After an operator recovered the cluster without a majority.",
    "what": "partition"
  },
  "adoption": {
    "title": "Finding stored data again",
    "says": "A peer that lost its database reads its disk.",
    "what": "segment"
  },
  "census": { "title": "Counting stored data", "says": "After a peer has crashed or lost its power.", "what": "chunk" },
  "compaction": {
    "title": "Freeing space on btrfs",
    "says": "Rewrites files that keep the space of deleted data.",
    "what": "chunk"
  },
  "garbage": { "title": "Deleting unused data", "says": "Finds and frees the bytes of deleted objects.", "what": "chunk" },
  "tombstones": {
    "title": "Removing tombstones",
    "says": "Removes the record of a deletion once all its owners have it.",
    "what": "deletion"
  },
  "upkeep": {
    "title": "Expiring and tidying",
    "says": "Applies the rules of drives, and deletes what broken uploads left.",
    "what": "object"
  },
  "damage": {
    "title": "Looking for lost files",
    "says": "Lists the files whose bytes no peer has any more.",
    "what": "object"
  },
  "backup": { "title": "Copying to backups", "says": "Sends new and changed files to each backup.", "what": "object" },
  "notifications": {
    "title": "Sending notifications",
    "says": "Tells webhooks about new and deleted files.",
    "what": "event"
  },
  "sweep": { "title": "Ending old sessions and links", "says": "", "what": "record" },
  "usage": { "title": "Counting used space", "says": "For quotas, and for the page People.", "what": "partition" }
};
