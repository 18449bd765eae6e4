"""How many syncs and commits a large put costs real peers."""

import time
from pathlib import Path

from peer.replication.chunks.unsynced import MAX_WAIT_S
from tests.support.cluster.steps import fragments_stored, metric
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld

PEERS, CHUNKS, CHUNK_KIB = 3, 64, 512
MAX_FLUSHES = 8
"""For each peer: its confirmations, and room for a manifest, the head, a new segment and late chunks."""


def totals(world: ClusterWorld) -> list[float]:
    names = ("segments_appends_total", "segments_syncs_total", "rows_commits_total")
    return [sum(metric(world, peer, name) for peer in range(PEERS)) for name in names]


def check_put(world: ClusterWorld, serial: int) -> None:
    path, body = f"/v1/buckets/box/objects/{serial}", content(serial, CHUNKS * CHUNK_KIB << 10)
    begun_s, before = time.monotonic(), totals(world)
    assert world.call("PUT", path, body, timeout_s=120).status == 200
    appends, syncs, commits = (now - then for now, then in zip(totals(world), before, strict=True))
    took_s = time.monotonic() - begun_s  # timers flush and commit, too, so a slow machine is allowed more
    assert appends >= 2 * CHUNKS
    assert 2 <= syncs <= PEERS * (MAX_FLUSHES + took_s / MAX_WAIT_S)
    assert 2 <= commits <= PEERS * (2 * MAX_FLUSHES + took_s)
    assert world.call("GET", path, peer=1, timeout_s=120).body == body


def test_the_chunks_of_a_large_put_share_syncs_and_commits(large_path: Path) -> None:
    with ClusterWorld(large_path, PEERS, options=["--chunk-size", f"{CHUNK_KIB}KiB"]) as world:
        assert world.call("PUT", "/v1/buckets/box").status == 201
        check_put(world, 0)
        # The coder would recode the first object meanwhile.
        assert world.call("POST", "/v1/cluster/workers/coder/pause").status == 200
        world.set_code("2+1")
        check_put(world, 1)
        assert fragments_stored(world) >= CHUNKS
