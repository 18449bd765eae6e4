/** Finds deleted files among the versions of a drive. A key is deleted while its newest version is a delete marker.
 * Removing the markers that are newer than its newest file restores that file. */

/** A version as the API lists it. @typedef {{key: string, version: string, marker: boolean, moved?: boolean, modified: string}} Version */
/** `markers`: ids of the delete markers that hide the file. `modified`: when it was deleted.
 * @typedef {{key: string, markers: string[], modified: number}} Deletion */

export class Deletions {
  /** The markers of the present key, the newest first; null once its newest file was seen. @type {Version[] | null} */
  #markers = [];
  #key = "";

  /** Returns the deletions that this page of versions completes. Pages must come in order: by key, the newest version
   * first. Two kinds of markers are no deletions: those of files that were moved or renamed, because the file exists
   * under its other name, and those that hide no file.
   * @param {Version[]} versions */
  take(versions) {
    /** @type {Deletion[]} */
    const found = [];
    for (const one of versions) {
      if (one.key !== this.#key) [this.#key, this.#markers] = [one.key, []];
      if (one.marker) this.#markers?.push(one);
      else {
        const first = this.#markers?.at(-1);
        if (first && !first.moved) {
          const markers = (this.#markers ?? []).map((marker) => marker.version);
          found.push({ key: one.key, markers, modified: Date.parse(first.modified) });
        }
        this.#markers = null;
      }
    }
    return found;
  }
}
