"""`python -m tests.support.screens.first FILE`: save the picture for the README, which shows the control room just after
a peer died.

The command runs `atoll dev` with five peers, lets clients read and write for a while, and kills a peer with SIGKILL. The
picture is a PNG of what an operator's browser shows.
"""

import os
import tempfile
import time
from pathlib import Path

import click

from atoll.client import Client
from tests.support.console.browser import browsers, until
from tests.support.screens.__main__ import VICTIM, dev_cluster, kill
from tests.support.screens.content import fill
from tests.support.screens.scenes import SCENES
from tests.support.screens.taking import SignedInBrowser, shrink
from tools.lab.sim.background import Background

SIZE = (1440, 826)
OBJECT_BYTES = 20_000
KEYS = 40
FILMS, FILM_BYTES = 50, 10_000_000


class Reader(Background):
    """A client that writes some objects and reads them again and again, through any living peer."""

    def __init__(self, client: Client, number: int) -> None:
        super().__init__(f"reader {number}")
        self._client = client
        self._prefix = f"{number}/"
        self.done = 0

    def _run(self) -> None:
        while not self._stop.is_set():
            key = f"{self._prefix}{self.done % KEYS}"
            if self.done % (4 * KEYS) < KEYS:
                self._client.put("work", key, bytes(OBJECT_BYTES))
            else:
                self._client.get("work", key).read()
            self.done += 1
            self._stop.wait(0.01)


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--port", type=click.IntRange(1, 65000), default=7600, show_default=True, help="First port.")
@click.option("--seconds", default=30, show_default=True, help="How long clients work before the death.")
def main(file: Path, port: int, seconds: int) -> None:
    """Save the control room of a cluster that has just lost a peer as FILE, a PNG."""
    scene = next(scene for scene in SCENES if scene.name == "overview-down")
    with (
        tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory,
        # On the peers' own disk, the backup would get a warning.
        tempfile.TemporaryDirectory(prefix="atoll-picture-", dir="/dev/shm") as other_disk,
        dev_cluster(Path(directory), port) as world,
        world.client(0, 2, 3, 4) as client,
    ):
        content = fill(world, usb=Path(other_disk, "usb"))
        client.create_bucket("work")
        for number in range(FILMS):
            client.put("work", f"films/{number}", os.urandom(FILM_BYTES))
        with Reader(client, 1), Reader(client, 2):
            time.sleep(seconds)
            kill(world, VICTIM)
            with browsers() as browser:
                stage = SignedInBrowser(browser, world.api_url(), content, *SIZE)
                with stage.opened(scene) as page:
                    until(page, "peer-2 is dead")
                    page.screenshot(path=file, animations="disabled")
                stage.close()
    shrink(file)


if __name__ == "__main__":
    main()
