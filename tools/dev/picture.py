"""`python -m tools.dev.picture`: saves the picture of `atoll top` in the README, taken of a live cluster.

Founds a cluster in a temporary directory, waits until it is healthy, and saves the Ring page as an SVG. Nothing in
the picture is drawn by hand.
"""

from __future__ import annotations

import asyncio
import re
import sys
import tempfile
from pathlib import Path

import click

from tools.dev.cluster import DevCluster
from tools.dev.demo import observe
from tools.dev.layout import Layout, Place, check_ports, peer_command
from tui.app import TopApp
from tui.partitions.owners import moves_of
from tui.source import Live

CAPACITIES = ("8TB", "8TB", "4TB", "4TB", "12TB")
"""One for each peer. They differ, so that the picture shows shares in proportion to the disks."""
SIZE = (110, 28)
DEADLINE_S = 120.0
FONTS = '"Fira Code", "DejaVu Sans Mono", Menlo, Consolas, monospace'


def command(place: Place, layout: Layout) -> list[str]:
    """The command line of a peer, with a zone and a capacity of its own, as if it ran on its own machine."""
    number = layout.places.index(place)
    return [*peer_command(place, layout), "--zone", f"nas-{number + 1}", "--capacity", CAPACITIES[number]]


async def screenshot(layout: Layout) -> str:
    """Run `atoll top`, and return its Ring page as SVG once all peers have their shares."""
    source = Live([place.api_url for place in layout.places], layout.credentials)
    app = TopApp(source)
    try:
        async with app.run_test(size=SIZE) as pilot:

            async def is_settled() -> bool:
                table, cluster = app.state.ranking().table, app.state.cluster
                if table is None or cluster is None or moves_of(table):
                    return False
                return len(table.members) == layout.peers and cluster.record["verdict"] == "healthy"

            await observe(is_settled, bool, "the view did not show a healthy ring")
            await pilot.press("3")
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
    """Found the cluster, take the picture and stop every peer. Returns the SVG. Raises DevError."""
    layout = Layout(data, len(CAPACITIES), port, 3)
    check_ports(list(layout.places))
    cluster = DevCluster(layout, command=command)
    try:
        await cluster.start(DEADLINE_S)
        await cluster.formed(DEADLINE_S)
        return await screenshot(layout)
    finally:
        await cluster.stop()


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--port", type=click.IntRange(1, 65000), default=7500, show_default=True, help="First port.")
def main(file: Path, port: int) -> None:
    """Found a cluster, and save what `atoll top` shows as FILE, an SVG."""
    with tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory:
        svg = standalone(asyncio.run(take(Path(directory), port)))
    file.write_text(svg, "utf-8")
    click.echo(f"{file}: {len(svg.encode()) / 1000:.0f} kB", file=sys.stderr)


if __name__ == "__main__":
    main()
