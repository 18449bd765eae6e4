"""`python -m tools.dev.picture`: saves the picture of `atoll top` in the README, taken of a live cluster.

Founds three peers in a temporary directory, stores objects, and lets a fourth peer join. When part of its
partitions have moved, it saves the Ring page as an SVG. Nothing in the picture is drawn by hand.
"""

from __future__ import annotations

import asyncio
import os
import re
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import click

from peer.client import AsyncClient
from peer.errors import AtollError
from tools.dev.cluster import DevCluster
from tools.dev.demo import observe
from tools.dev.layout import Layout, Place, check_ports, peer_command
from tui.app import TopApp
from tui.partitions.owners import moves_of
from tui.source import Live

PEERS = 3
SIZE = (124, 30)
OBJECTS, OBJECT_BYTES = 4, 12 << 20
PARTITION_POWER = 11
"""With so many partitions, the throttled join lasts long enough to be seen."""
DEADLINE_S = 120.0
FONTS = '"Fira Code", "DejaVu Sans Mono", Menlo, Consolas, monospace'


def command(place: Place, layout: Layout) -> list[str]:
    """The command line of a peer, with a zone of its own and a round capacity, as if it ran on its own machine."""
    founding = ["--partition-power", str(PARTITION_POWER)] if place == layout.places[0] else []
    return [
        *peer_command(place, layout),
        *founding,
        "--zone",
        f"rack-{place.name[-1]}",
        "--capacity",
        "500GB",
    ]


async def store(layout: Layout) -> None:
    access, secret = layout.credentials()
    async with AsyncClient(
        layout.places[0].api_url, access_key=access, secret_key=secret, pin=True
    ) as client:
        await client.create_bucket("photos")
        for number in range(OBJECTS):
            await client.put("photos", f"{number}.mp4", os.urandom(OBJECT_BYTES))


async def screenshot(layout: Layout, cluster: DevCluster) -> str:
    """Run `atoll top` while a peer joins, and return what it shows in the middle of that as SVG."""
    source = Live([place.api_url for place in layout.places], layout.credentials)
    app = TopApp(source)
    try:
        async with app.run_test(size=SIZE) as pilot:

            async def has_ring() -> bool:
                return app.state.ranking().table is not None

            await observe(has_ring, bool, "the view did not show the ring")
            await pilot.press("3")
            new = await cluster.add()

            async def under_way() -> bool:
                if client := source.client():  # or else the join may end between two looks
                    with suppress(AtollError):
                        await client.command_workers(
                            "throttle", "anti-entropy", node=new.place.name, per_second=60
                        )
                ranking = app.state.ranking()
                if ranking.table is None or len(ranking.table.members) == PEERS:
                    return False
                return 0.4 < len(ranking.pending) / max(1, len(moves_of(ranking.table))) < 0.75

            await observe(under_way, bool, "the view did not show the join half done")
            app.screen.set_focus(None)  # hides the cursor
            app.redraw()
            await pilot.pause()
            return app.export_screenshot(title="atoll top")
    finally:
        await source.close()


def standalone(svg: str) -> str:
    """Return the SVG with common local fonts in place of its web fonts, for viewers that load no external files."""
    svg = re.sub(r"@font-face\s*\{.*?\}\s*", "", svg, flags=re.DOTALL)
    return re.sub(r"font-family: (Fira Code|[a-z0-9-]*matrix\b)[^;]*;", f"font-family: {FONTS};", svg)


async def take(data: Path, port: int) -> str:
    """Found the cluster, take the picture and stop every peer. Returns the SVG. Raises DevError, and AtollError if a
    request fails."""
    layout = Layout(data, PEERS, port, 3)
    check_ports(list(layout.places))
    cluster = DevCluster(layout, command=command)
    try:
        await cluster.start(DEADLINE_S)
        await cluster.formed(DEADLINE_S)
        await store(layout)
        return await screenshot(layout, cluster)
    finally:
        await cluster.stop()


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--port", type=click.IntRange(1, 65000), default=7500, show_default=True, help="First port.")
def main(file: Path, port: int) -> None:
    """Found a cluster, let a peer join, and save what `atoll top` shows as FILE, an SVG."""
    with tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory:
        svg = standalone(asyncio.run(take(Path(directory), port)))
    file.write_text(svg, "utf-8")
    click.echo(f"{file}: {len(svg.encode()) / 1000:.0f} kB", file=sys.stderr)


if __name__ == "__main__":
    main()
