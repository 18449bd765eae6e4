"""`python -m tools.dev.picture`: saves the picture of `atoll top` in docs/monitoring.md, taken of a live cluster.

Founds five peers in a temporary directory, stores objects through one, kills another with SIGKILL, stores more and reads
everything back through a third. When gossip has noticed the death, it saves what `atoll top` shows as an SVG. Nothing in the
picture is drawn by hand.
"""

from __future__ import annotations

import asyncio
import os
import re
import sys
import tempfile
from pathlib import Path

import click

from peer.client import AsyncClient
from tools.dev.cluster import DevCluster
from tools.dev.demo import until
from tools.dev.layout import Layout, Place, check_ports, peer_command
from tui.app import TopApp
from tui.source import Live

PEERS, VICTIM = 5, 1
SIZE = (116, 32)
OBJECTS, OBJECT_BYTES = 24, 4 << 20
WORK_S = 45.0
"""The load lasts this long, so that the sparklines are filled."""
DEADLINE_S = 120.0
FONTS = '"Fira Code", "DejaVu Sans Mono", Menlo, Consolas, monospace'


def command(place: Place, layout: Layout) -> list[str]:
    """The command line of a peer, with a zone of its own and a round capacity, as if it ran on its own machine."""
    return [*peer_command(place, layout), "--zone", f"rack-{place.name[-1]}", "--capacity", "500GB"]


async def store_and_kill(layout: Layout, cluster: DevCluster) -> None:
    """Store half of the objects, kill a peer, store the other half. Then read all of them repeatedly until gossip has
    noticed the death and the load has lasted for `WORK_S`. Raises DevError if that does not happen."""
    access, secret = layout.credentials()
    first, third = layout.places[0], layout.places[2]
    began = asyncio.get_running_loop().time()
    async with AsyncClient(first.api_url, access_key=access, secret_key=secret, pin=True) as client:
        await client.create_bucket("photos")
        for number in range(OBJECTS):
            if number == OBJECTS // 2:
                await cluster.kill(cluster.peers[VICTIM])
            await client.put("photos", f"{number:04}.jpg", os.urandom(OBJECT_BYTES))
    async with AsyncClient(third.api_url, access_key=access, secret_key=secret, pin=True) as client:

        async def noticed() -> bool:
            """Read all objects once. Return whether WORK_S has passed and a peer is believed dead."""
            for number in range(OBJECTS):
                async with await client.get("photos", f"{number:04}.jpg") as download:
                    await download.read()
            worked_s = asyncio.get_running_loop().time() - began
            return worked_s > WORK_S and any(node.state == "dead" for node in (await client.cluster()).nodes)

        await until(noticed, "no peer is believed dead")


async def screenshot(layout: Layout, cluster: DevCluster) -> str:
    """Run `atoll top` while `store_and_kill` works, and return what it shows at the end as SVG."""
    source = Live([place.api_url for place in layout.places], layout.credentials)
    app = TopApp(source)
    try:
        async with app.run_test(size=SIZE) as pilot:
            await store_and_kill(layout, cluster)

            async def settled() -> bool:
                """Let the UI handle its messages, then return whether it has the ring and counts exactly one dead peer."""
                await pilot.pause()
                seen = app.state.cluster
                dead = [peer for peer in seen.peers if peer.node["state"] == "dead"] if seen else []
                return len(dead) == 1 and app.state.ring is not None

            await until(settled, "the view shows no dead peer")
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
        return await screenshot(layout, cluster)
    finally:
        await cluster.stop()


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--port", type=click.IntRange(1, 65000), default=7500, show_default=True, help="First port.")
def main(file: Path, port: int) -> None:
    """Found a cluster, kill a peer, and save what `atoll top` shows as FILE, an SVG."""
    with tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory:
        svg = standalone(asyncio.run(take(Path(directory), port)))
    file.write_text(svg, "utf-8")
    click.echo(f"{file}: {len(svg.encode()) / 1000:.0f} kB", file=sys.stderr)


if __name__ == "__main__":
    main()
