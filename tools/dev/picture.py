"""`python -m tools.dev.picture`: saves the pictures of `atoll top` in the README and the manual.

Founds a cluster in a temporary directory, and saves its Ring page as an SVG. Then it kills a peer under load, and saves
the Overview. Nothing in the pictures is drawn by hand.
"""

import asyncio
import math
import os
import re
import sys
import tempfile
from itertools import count
from pathlib import Path

import click

from atoll.client import AsyncClient
from tools.dev.cluster import DevCluster
from tools.dev.demo import observe
from tools.dev.layout import Layout, Place, check_ports, peer_command
from tui.app import TopApp
from tui.partitions.owners import moves_of
from tui.source import Live

CAPACITIES = ("8TB", "8TB", "4TB", "4TB", "12TB")
"""One for each peer. They differ, so that the picture shows shares in proportion to the disks."""
RING_SIZE = (110, 28)
OVERVIEW_SIZE = (140, 46)
LOAD_S = 25.0
"""How long clients work before the kill, and after it."""
DEADLINE_S = 120.0
FONTS = '"Fira Code", "DejaVu Sans Mono", Menlo, Consolas, monospace'


def command(place: Place, layout: Layout) -> list[str]:
    """The command line of a peer, with a zone and a capacity of its own, as if it ran on its own machine."""
    number = layout.places.index(place)
    return [*peer_command(place, layout), "--zone", f"nas-{number + 1}", "--capacity", CAPACITIES[number]]


async def screenshots(cluster: DevCluster) -> tuple[str, str]:
    """Run `atoll top`, and return its Overview and its Ring page as SVG."""
    layout = cluster.layout
    source = Live([place.api_url for place in layout.places], layout.credentials)
    app = TopApp(source)
    try:
        async with app.run_test(size=RING_SIZE) as pilot:

            async def is_settled() -> bool:
                table, seen = app.state.ranking().table, app.state.cluster
                if table is None or seen is None or moves_of(table):
                    return False
                return len(table.members) == layout.peers and seen.record["verdict"] == "healthy"

            async def screenshot(page: str) -> str:
                await pilot.press(page)
                app.screen.set_focus(None)  # hides the cursor
                app.redraw()
                await pilot.pause()
                return standalone(app.export_screenshot(title="atoll top"))

            await observe(is_settled, bool, "the view did not show a healthy ring")
            ring = await screenshot("3")
            await pilot.resize_terminal(*OVERVIEW_SIZE)
            clients = asyncio.create_task(load(layout))
            await asyncio.sleep(LOAD_S)
            await cluster.kill(cluster.peers[2])
            await asyncio.sleep(LOAD_S)
            overview = await screenshot("1")
            clients.cancel()
            return overview, ring
    finally:
        await source.close()


async def load(layout: Layout) -> None:
    """Store and read objects through all peers, at a rate that rises and falls, until cancelled."""
    access_key, secret_key = layout.credentials()
    urls = [place.api_url for place in layout.places]
    async with AsyncClient(urls, access_key=access_key, secret_key=secret_key) as client:
        await client.create_bucket("photos")
        for number in count():
            await client.put("photos", f"{number}.jpg", os.urandom(200_000))
            await (await client.get("photos", f"{number // 2}.jpg")).read()
            await asyncio.sleep(0.05 + 0.04 * math.sin(number / 50))


def standalone(svg: str) -> str:
    """Return the SVG with common local fonts in place of its web fonts, for viewers that load no external files."""
    svg = re.sub(r"@font-face\s*\{.*?\}\s*", "", svg, flags=re.DOTALL)
    return re.sub(r"font-family: (Fira Code|[a-z0-9-]*matrix\b)[^;]*;", f"font-family: {FONTS};", svg)


async def take(data: Path, port: int) -> tuple[str, str]:
    """Found the cluster, take the pictures and stop every peer. Raises DevError."""
    layout = Layout(data, len(CAPACITIES), port, 3)
    check_ports(list(layout.places))
    cluster = DevCluster(layout, command=command)
    try:
        await cluster.start(DEADLINE_S)
        await cluster.formed(DEADLINE_S)
        return await screenshots(cluster)
    finally:
        await cluster.stop()


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--port", type=click.IntRange(1, 65000), default=7500, show_default=True, help="First port.")
def main(file: Path, port: int) -> None:
    """Found a cluster, and save the Overview of `atoll top` as FILE, an SVG, and its Ring page beside that."""
    with tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory:
        overview, ring = asyncio.run(take(Path(directory), port))
    for path, svg in ((file, overview), (file.with_stem(f"{file.stem}-ring"), ring)):
        path.write_text(svg, "utf-8")
        click.echo(f"{path}: {len(svg.encode()) / 1000:.0f} kB", file=sys.stderr)


if __name__ == "__main__":
    main()
