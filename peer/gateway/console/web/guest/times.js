/** Writes the times of a link's page in the guest's time zone. They come in UTC. A zip file gets that zone, too. */

for (const time of document.querySelectorAll("time")) {
  const then = new Date(time.dateTime);
  const day = then.toLocaleDateString("en-GB", { dateStyle: "long" });
  const hour = then.toLocaleTimeString(undefined, { timeStyle: "short" });
  time.textContent = "hour" in time.dataset ? `${day}, ${hour}` : day;
}

const zone = { type: "hidden", name: "zone", value: Intl.DateTimeFormat().resolvedOptions().timeZone ?? "" };
document.querySelector("button[name=zip]")?.after(Object.assign(document.createElement("input"), zone));
