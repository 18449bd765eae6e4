"""What status says of the peers that `atoll dev` has yet to bring into the ring."""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Any

from atoll.client import Client
from atoll.errors import AtollError
from tests.support.cli.dev_world import layout_in
from tests.support.waiting import DEADLINE_S, wait_until
from tools.dev.cluster import DevCluster
from tools.dev.layout import DevError, Layout, Place, peer_command
from tools.dev.server import serving


def test_a_cluster_whose_peers_are_still_starting_asks_for_no_more(tmp_path: Path) -> None:
    layout, summary = layout_in(tmp_path), dict[str, Any]()

    def command(place: Place, layout: Layout) -> list[str]:
        return peer_command(place, layout) if place.name == "peer-1" else ["/bin/sleep", "600"]

    def is_starting() -> bool:
        with suppress(AtollError, DevError, OSError):
            access, secret = layout.credentials()
            with Client([layout.places[0].api_url], access_key=access, secret_key=secret) as client:
                summary.update(client.cluster().raw["summary"])
        return summary.get("title") == "Starting, while peer-2 and peer-3 join"

    async def main() -> None:
        cluster = DevCluster(layout, command=command)
        async with serving(cluster):
            start = asyncio.create_task(cluster.start(DEADLINE_S))
            try:
                await asyncio.to_thread(wait_until, is_starting)
            finally:
                start.cancel()
                await asyncio.wait([start])
                await cluster.stop()

    asyncio.run(main())
    assert summary["advice"] == ["Wait until peer-2 and peer-3 have joined. Stop nothing meanwhile."]
