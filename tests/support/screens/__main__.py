"""`python -m tests.support.screens DIR [NAME...]`: save pictures of all screens in DIR, or of those whose names begin
with a NAME.

The command runs `atoll dev` with five peers in a temporary directory, fills it, and opens each screen at three widths, in
light and dark. For the last screens it kills a peer. DIR/index.html shows all pictures. The exit code is 1 if axe finds a
violation or a screen cannot be reached.
"""

import html
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click
from playwright.sync_api import Error as PlaywrightError
from playwright.sync_api import Page

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, violations
from tests.support.screens.content import Content, fill
from tests.support.screens.scenes import SCENES, Scene
from tests.support.screens.taking import SignedInBrowser
from tests.support.waiting import wait_until
from tools.dev.layout import Layout, live_pid, peer_environment

SIZES = ((1440, 900), (900, 900), (390, 844))
THEMES = ("light", "dark")
PEERS, VICTIM = 5, 1
START_S = 300.0


class DevWorld(ClusterWorld):
    """The peers of an `atoll dev`. Only that process starts and ends them."""

    def __init__(self, layout: Layout) -> None:
        super().__init__(layout.data, layout.peers)
        self.layout = layout


@contextmanager
def dev_cluster(directory: Path, port: int) -> Iterator[ClusterWorld]:
    """Run `atoll dev` with five peers, each in its own rack."""
    layout = Layout(directory / "peers", PEERS, port, 3)
    command = [sys.executable, "-m", "tests.support.screens.racks", str(layout.data), str(PEERS), str(port)]
    with (directory / "dev.log").open("wb") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            env=peer_environment() | {"ATOLL_CONFIG_HOME": str(directory)},
        )  # fmt: skip
        world = DevWorld(layout)
        try:
            for index in range(PEERS):
                wait_until(lambda index=index: world._ready(index), f"peer {index} is ready", START_S)  # type: ignore[misc]
            world.wait_all_alive()
            yield world
        finally:
            world.forget_connections()
            process.send_signal(signal.SIGTERM)
            process.wait(60)


def kill(world: ClusterWorld, index: int) -> None:
    """Kill a peer with SIGKILL, and wait until another one considers it dead."""
    pid = live_pid(world.place(index))
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: "dead" in str(world.json_of("/v1/cluster/nodes")), "the death is known")


def take(page: Page, name: str, target: Path, *, check: bool) -> list[str]:
    """Save pictures of the page in both themes. Returns what axe finds wrong."""
    wrong = []
    for theme in THEMES:
        page.emulate_media(color_scheme=theme)  # type: ignore[arg-type]
        page.screenshot(path=target / f"{name}-{theme}.png", animations="disabled")
        if check and (found := violations(page)):
            wrong.append(f"{name}-{theme}: {found}")
    return wrong


def shoot(
    world: ClusterWorld, content: Content, scenes: list[Scene], target: Path, *, check: bool
) -> list[str]:
    """Save pictures of these screens at all widths. Returns what is wrong with them. A screen that cannot be reached is
    reported, and has no picture."""
    wrong = []
    with browsers() as browser:
        for width, height in SIZES:
            stage = SignedInBrowser(browser, world.api_url(), content, width, height)
            for scene in scenes:
                name = f"{scene.name}-{width}"
                click.echo(name, err=True)
                try:
                    with stage.opened(scene) as page:
                        wrong += take(page, name, target, check=check)
                except (AssertionError, PlaywrightError) as error:
                    wrong.append(f"{name} cannot be reached: {str(error)[:500]}")
            stage.close()
    return wrong


def contents(target: Path) -> str:
    """An HTML page with all pictures, a row for each screen."""
    rows = []
    for scene in SCENES:
        files = [f"{scene.name}-{width}-{theme}.png" for width, _ in SIZES for theme in THEMES]
        shown = "".join(
            f'<a href="{name}"><img src="{name}" height="420" loading="lazy" alt=""></a> '
            for name in files
            if (target / name).exists()
        )
        if shown:
            rows.append(f"<h2>{html.escape(scene.name)}</h2><p style='white-space: nowrap'>{shown}</p>")
    return f"<!doctype html><title>Screens</title>{''.join(rows)}"


@click.command()
@click.argument("target", type=click.Path(path_type=Path, file_okay=False))
@click.argument("names", nargs=-1)
@click.option("--check/--no-check", default=True, help="Check each screen with axe.  [default: yes]")
@click.option("--port", type=click.IntRange(1, 65000), default=7600, show_default=True, help="First port.")
def main(target: Path, names: tuple[str, ...], check: bool, port: int) -> None:
    """Take pictures of all screens into TARGET, or of those whose names begin with NAMES."""
    wanted = [scene for scene in SCENES if not names or scene.name.startswith(names)]
    target.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix="atoll-screens-") as directory,
        dev_cluster(Path(directory), port) as world,
    ):
        content = fill(world)
        wrong = shoot(world, content, [one for one in wanted if not one.down], target, check=check)
        if after := [one for one in wanted if one.down]:
            kill(world, VICTIM)
            wrong += shoot(world, content, after, target, check=check)
    (target / "index.html").write_text(contents(target), "utf-8")
    click.echo(f"{target / 'index.html'} shows them", err=True)
    if wrong:
        raise click.ClickException("\n".join(["problems with these screens:", *wrong]))


if __name__ == "__main__":
    main()
