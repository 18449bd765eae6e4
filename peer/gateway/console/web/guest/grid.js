/** Asks again for thumbnails that did not load, because a busy peer refuses guests first. */

const AGAIN_MS = [2_000, 10_000, 40_000];

for (const image of document.images) {
  const [pauses, address] = [[...AGAIN_MS], image.src];
  const again = () => pauses.length && setTimeout(() => (image.src = address), pauses.shift());
  image.addEventListener("error", again);
  if (image.complete && !image.naturalWidth) again();
}
