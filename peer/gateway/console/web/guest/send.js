/** Sends a guest's files to a link that receives, one after another. The page contains this script, so it imports nothing. */

/** @typedef {{status: number, answer: {left?: number, error?: {code: string, message: string}} | null}} Outcome */

/** Between the tries of a file. */
const PAUSES_S = [1, 3, 10, 20];
/** An upload that makes no progress for so long is given up. */
const STALLED_MS = 90_000;
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {string} selector @param {ParentNode} within */
const part = (selector, within = document) => /** @type {HTMLElement} */ (within.querySelector(selector));
const chooser = /** @type {HTMLInputElement} */ (part("input"));
const pattern = /** @type {HTMLTemplateElement} */ (part("template"));
let left = Number(part("#left").dataset.bytes);
let [waiting, sent, failed] = [0, 0, 0];
let queue = Promise.resolve();

/** @param {number} size */
function sized(size) {
  let unit = 0;
  for (; size >= 999.5 && unit < UNITS.length - 1; unit += 1) size /= 1024;
  return `${unit && size < 9.95 ? size.toFixed(1) : Math.round(size)} ${UNITS[unit]}`;
}

function summarise() {
  part("#left").textContent = sized(left);
  part("[role=status]").textContent = [
    sent && `${sent} ${sent === 1 ? "file has" : "files have"} arrived.`,
    failed && `${failed} could not be sent.`,
    waiting && `${waiting} to go: keep this page open.`,
  ].filter(Boolean).join(" ");
}

/** @param {File} file @param {string} operation @param {(share: number) => void} progress @returns {Promise<Outcome>} */
function put(file, operation, progress) {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    let timer = setTimeout(() => request.abort(), STALLED_MS);
    request.open("PUT", `${location.pathname.replace(/\/$/, "")}/${encodeURIComponent(file.name)}`);
    request.setRequestHeader("X-Atoll-Operation", operation);
    request.responseType = "json";
    request.upload.onprogress = ({ loaded }) => {
      clearTimeout(timer);
      timer = setTimeout(() => request.abort(), STALLED_MS);
      progress(loaded / file.size);
    };
    request.onloadend = () => {
      clearTimeout(timer);
      resolve({ status: request.status, answer: request.response });
    };
    request.send(file);
  });
}

/** Resolves to why the file has not arrived; "" if it has.
 * @param {File} file @param {string} operation @param {(words: string, share?: number) => void} tell */
async function send(file, operation, tell) {
  if (file.size > left) return `Too large: the link takes only ${sized(left)} more.`;
  if (!await file.slice(0, 1).arrayBuffer().catch(() => null)) {
    return "This cannot be read. Of a folder, send the files.";
  }
  for (let tries = 0;; tries += 1) {
    const progress = (/** @type {number} */ share) =>
      tell(`${Math.floor(100 * share)} % of ${sized(file.size)}`, share);
    const { status, answer } = await put(file, operation, progress);
    if (status === 201) {
      left = answer?.left ?? left;
      return "";
    }
    if (status === 401) return "The link has a new password. Load this page again.";
    const pause_s = PAUSES_S[tries];
    if (pause_s === undefined || (status && ![429, 502, 503, 504].includes(status))) {
      const why = answer?.error?.message ?? (status ? `the server refuses it (${status})` : "the connection was lost");
      return `${why.charAt(0).toUpperCase()}${why.slice(1)}.`;
    }
    tell("Interrupted. Trying again…");
    await new Promise((resolve) => setTimeout(resolve, 1000 * pause_s));
  }
}

/** @param {File} file */
function add(file) {
  const row = part("li", document.importNode(pattern.content, true));
  const operation = [...crypto.getRandomValues(new Uint8Array(8))].map((one) => one.toString(16).padStart(2, "0"));
  const tell = (/** @type {string} */ words, share = 0) => {
    part("small", row).textContent = words;
    part("i", row).style.width = `${100 * share}%`;
  };
  const enqueue = () => {
    if (row.className === "failed") failed -= 1;
    row.className = "";
    waiting += 1;
    tell("Waiting");
    summarise();
    queue = queue.then(async () => {
      const why = await send(file, operation.join(""), tell).catch(() => "This file cannot be sent.");
      row.className = why ? "failed" : "sent";
      tell(why || `Sent, ${sized(file.size)}`);
      waiting -= 1;
      if (why) failed += 1;
      else sent += 1;
      summarise();
    });
  };
  part("bdi", row).textContent = file.name;
  part("button", row).onclick = enqueue;
  part("ul").append(row);
  enqueue();
}

part(".zone button").onclick = () => chooser.click();
chooser.onchange = () => {
  [...chooser.files ?? []].forEach(add);
  chooser.value = "";
};
addEventListener("dragover", (event) => event.preventDefault());
addEventListener("drop", (event) => {
  event.preventDefault();
  [...event.dataTransfer?.files ?? []].forEach(add);
});
addEventListener("beforeunload", (event) => waiting && event.preventDefault());
