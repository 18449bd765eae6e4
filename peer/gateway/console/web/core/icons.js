/** Icons on a grid of 20, drawn as lines of one width. */

import { s } from "./dom.js";

const PATHS = {
  atoll: "M11 3.1a7 7 0 0 1 5.6 4.7M17 10.6a7 7 0 0 1-4.6 6M9.6 17a7 7 0 0 1-6.2-4.6M3 9.2a7 7 0 0 1 4.9-5.9",
  back: "M12.5 4.5L7 10l5.5 5.5",
  bin: "M3.5 5.5h13M8 5.5v-2h4v2M5 5.5l.8 11h8.4l.8-11M8.5 8.5v5M11.5 8.5v5",
  bolt: "M11 2.5l-6.5 9h5l-1 6 7-9h-5z",
  box: "M3 6.5L10 3l7 3.5v7L10 17l-7-3.5zM3 6.5l7 3.5 7-3.5M10 10v7",
  check: "M4 10.5l4 4 8-9",
  clock: "M17 10a7 7 0 1 1-14 0 7 7 0 0 1 14 0zM10 6v4l2.8 1.8",
  close: "M5 5l10 10M15 5L5 15",
  download: "M10 3.5V13M6 9l4 4 4-4M3.5 13v3.5h13V13",
  drive: "M3 11.5L5.5 4h9l2.5 7.5V16H3zM3 11.5h14M14 13.8h.01",
  file: "M5 2.5h6.5L15 6v11.5H5zM11.5 2.5V6H15",
  film: "M3 4.5h14v11H3zM8.5 7.5v5l4-2.5z",
  folder:
    "M2.5 6A1.5 1.5 0 0 1 4 4.5h3.6l1.8 2H16A1.5 1.5 0 0 1 17.5 8v6.5A1.5 1.5 0 0 1 16 16H4a1.5 1.5 0 0 1-1.5-1.5z",
  globe: "M17 10a7 7 0 1 1-14 0 7 7 0 0 1 14 0zM3 10h14M10 3c-4 4-4 10 0 14M10 3c4 4 4 10 0 14",
  image: "M3 4h14v12H3zM3 13.5l4-4 3.5 3.5 2.5-2 4 3.5M13 7.5h.01",
  link:
    "M8.5 11.5a3 3 0 0 0 4.2 0l2.6-2.6a3 3 0 0 0-4.2-4.2L10 5.8M11.5 8.5a3 3 0 0 0-4.2 0l-2.6 2.6a3 3 0 0 0 4.2 4.2L10 14.2",
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3",
  log: "M4 5h12M4 10h12M4 15h7",
  map: "M3.5 3.5h5v5h-5zM11.5 3.5h5v5h-5zM3.5 11.5h5v5h-5zM11.5 11.5h5v5h-5z",
  moon: "M15.5 12.2a6.5 6.5 0 0 1-7.7-7.7 6.5 6.5 0 1 0 7.7 7.7z",
  more: "M4.5 10h.01M10 10h.01M15.5 10h.01",
  music: "M7 15V5l9-2v10M7 15a2 2 0 1 1-4 0 2 2 0 0 1 4 0zM16 13a2 2 0 1 1-4 0 2 2 0 0 1 4 0z",
  panel: "M3 4h14v12H3zM12.5 4v12",
  pause: "M7 4.5v11M13 4.5v11",
  peers: "M3.5 4h13v4.5h-13zM3.5 11.5h13V16h-13zM6.5 6.2h.01M6.5 13.7h.01",
  people:
    "M10 7a2.5 2.5 0 1 1-5 0 2.5 2.5 0 0 1 5 0zM2.5 16c.5-3 2.5-4.3 5-4.3s4.5 1.3 5 4.3M12.5 4.6a2.5 2.5 0 0 1 0 4.8M14.5 12c1.6.6 2.7 1.9 3 4",
  person: "M13 6.5a3 3 0 1 1-6 0 3 3 0 0 1 6 0zM4 17c.6-3.4 3-5 6-5s5.4 1.6 6 5",
  pie: "M16.5 11.5a6.8 6.8 0 1 1-8-8v8zM11.5 2.8a6 6 0 0 1 5.7 5.7h-5.7z",
  play: "M6.5 4l9 6-9 6z",
  plus: "M10 4v12M4 10h12",
  pulse: "M2.5 10H6l2-5 4 10 2-5h3.5",
  rows: "M3.5 5h.01M7 5h9.5M3.5 10h.01M7 10h9.5M3.5 15h.01M7 15h9.5",
  search: "M13.5 8.5a5 5 0 1 1-10 0 5 5 0 0 1 10 0zM12.2 12.2L17 17",
  settings:
    "M3 6.5h7M14 6.5h3M3 13.5h3M10 13.5h7M14 6.5a2 2 0 1 1-4 0 2 2 0 0 1 4 0zM10 13.5a2 2 0 1 1-4 0 2 2 0 0 1 4 0z",
  text: "M5 2.5h10v15H5zM7.5 6.5h5M7.5 10h5M7.5 13.5h3",
  upload: "M10 13V3.5M6 7.5l4-4 4 4M3.5 13v3.5h13V13",
  copy: "M7 7h9v9H7zM4 13V4h9",
  edit: "M4 16l.8-3.2L13 4.6l2.4 2.4-8.2 8.2zM11.5 6.1l2.4 2.4",
  eye: "M2.5 10S5.5 5 10 5s7.5 5 7.5 5-3 5-7.5 5-7.5-5-7.5-5zM12 10a2 2 0 1 1-4 0 2 2 0 0 1 4 0z",
  key: "M12.5 11.5a4 4 0 1 0-3.6-2.2L3.5 14.7v1.8h2.3v-1.6h1.7v-1.7h1.6l1-1M13 7h.01",
  move: "M3 10h10M9.5 6.5L13 10l-3.5 3.5M16.5 4v12",
  new_tab: "M9 5H4v11h11v-5M12 3.5h4.5V8M16.5 3.5l-7 7",
  new_folder:
    "M2.5 6A1.5 1.5 0 0 1 4 4.5h3.6l1.8 2H16A1.5 1.5 0 0 1 17.5 8v6.5A1.5 1.5 0 0 1 16 16H4a1.5 1.5 0 0 1-1.5-1.5zM10 9v4M8 11h4",
  out: "M8 4H4v12h4M12 6.5l3.5 3.5-3.5 3.5M15.5 10H8",
  undo: "M7 5L3.5 8.5 7 12M3.5 8.5H12a4 4 0 0 1 0 8H9",
  warn: "M10 3.5L17.5 16h-15zM10 8.5v3.5M10 14.2h.01",
};

/** @typedef {keyof typeof PATHS} IconName */

/** Hidden from screen readers: a button without text needs an `aria-label`. @param {IconName} name */
export function icon(name) {
  return s(
    "svg",
    { class: `icon icon-${name}`, viewBox: "0 0 20 20", "aria-hidden": "true" },
    s("path", { d: PATHS[name] }),
  );
}
