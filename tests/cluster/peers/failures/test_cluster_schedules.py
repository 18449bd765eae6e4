"""Schedules of docs/internals/testing.md that need real processes and HTTP."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.cluster.tools import content
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.effort import few, only

CLIENTS = 12
CREATE = {"If-None-Match": "*"}
SIZES = only([10, 200_000], [30_000])
"""Inline, and in chunks small enough for a message."""


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path_factory.mktemp("race"), options=["--partition-power", "8"]) as cluster:
        assert cluster.call("PUT", "/v1/buckets/race").status == 201
        yield cluster


def race(world: ClusterWorld, key: str, gateways: tuple[int, ...], size: int) -> list[Answer]:
    """Let all clients create the key at the same moment, each through its gateway. Client n sends `content(n, size)`."""
    start = threading.Barrier(CLIENTS)

    def create(number: int) -> Answer:
        start.wait(30)
        path = f"/v1/buckets/race/objects/{key}"
        return world.call("PUT", path, content(number, size), CREATE, peer=gateways[number % len(gateways)])

    with ThreadPoolExecutor(CLIENTS) as pool:
        return list(pool.map(create, range(CLIENTS)))


@pytest.mark.parametrize("size", SIZES)
def test_at_most_one_of_racing_creations_through_several_peers_succeeds(
    world: ClusterWorld, size: int
) -> None:
    """Schedule 6: twelve clients create one key at once through three gateways, many times. At most one gets 200, the
    others 412 or 409, and every gateway returns the winner's bytes. The same holds through two gateways while the third is
    dead."""
    assert sum(decided(world, f"{size}-{number}", (0, 1, 2), size) for number in range(few(8, 20))) > 0
    world.kill(2)
    try:
        assert sum(decided(world, f"{size}-two-{number}", (0, 1), size) for number in range(5)) > 0
    finally:
        world.start_again()


def decided(world: ClusterWorld, key: str, gateways: tuple[int, ...], size: int) -> bool:
    """Run one race and check its result. Return False if no client got 200: on a machine that stands still for seconds, the
    winner may be among those that got 503."""
    answers = race(world, key, gateways, size)
    told = [answer.status for answer in answers]
    assert set(told) <= {200, 409, 412, 503} and told.count(200) <= 1, told
    read = {world.call("GET", f"/v1/buckets/race/objects/{key}", peer=peer).body for peer in gateways}
    winners = [number for number, status in enumerate(told) if status == (200 if 200 in told else 503)]
    assert len(read) == 1 and read <= {content(number, size) for number in winners}, told
    return 200 in told


def test_conditional_puts_without_a_majority_get_503_and_create_nothing(world: ClusterWorld) -> None:
    """Schedule 6, without a majority: every conditional put gets 503 with Retry-After, whether the key exists or not.
    Afterwards no new object exists."""
    world.call("PUT", "/v1/buckets/race/objects/there", b"kept")
    world.kill(1)
    world.kill(2)
    try:
        for key, size in (("nobody", 10), ("nobody-large", 200_000), ("there", 10)):
            answers = race(world, key, (0,), size)
            assert {answer.status for answer in answers} == {503}
            assert all("retry-after" in answer.headers for answer in answers)
    finally:
        world.start_again()
    for peer in range(3):
        assert world.call("GET", "/v1/buckets/race/objects/there", peer=peer).body == b"kept"
        for key in ("nobody", "nobody-large"):
            assert world.call("GET", f"/v1/buckets/race/objects/{key}", peer=peer).status == 404
