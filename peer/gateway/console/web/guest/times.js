/** Writes the times of a link's page in the guest's time zone. They come in UTC. */

for (const time of document.querySelectorAll("time")) {
  const then = new Date(time.dateTime);
  const day = then.toLocaleDateString("en-GB", { dateStyle: "long" });
  const hour = then.toLocaleTimeString(undefined, { timeStyle: "short" });
  time.textContent = "hour" in time.dataset ? `${day}, ${hour}` : day;
}
