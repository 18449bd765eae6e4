"""Buckets that are deleted and created again while clients write into them through other peers."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.support.cluster.tools import PACE_S, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

Figure = Callable[[str, object], None]

PATH = "/v1/buckets/flux"
CREATE = b'{"shards": 8}'


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path_factory.mktemp("buckets")) as cluster:
        yield cluster


class Tenant:
    """A client that stores, reads and deletes one object after another.

    While an acknowledged object exists, the bucket must not be deleted: a missing bucket or object is then a broken promise.
    A put that finds no bucket, or one that is being deleted, is only refused.
    """

    def __init__(self, world: ClusterWorld, number: int, stop: threading.Event) -> None:
        self._world = world
        self._number = number
        self._stop = stop
        self.kept = 0
        self.refused = 0
        self.broken: list[str] = []

    def run(self) -> None:
        step = 0
        while not self._stop.wait(PACE_S):
            path = f"{PATH}/objects/{self._number}/{step}"
            body = content(self._number * 1_000_000 + step, (200, 30_000)[step % 2])
            status = self._put(path, body)
            if status == 200:
                self.kept += 1
                self._expect("GET", path, (200, body))
                self._remove(path)
            else:
                self.refused += 1
            step += 1

    def _told(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        """Send a request, and return the status and the body of the answer."""
        answer = self._world.call(method, path, body, peer=self._number % 3)
        return answer.status, answer.body

    def _put(self, path: str, body: bytes) -> int:
        """Repeat a put until its outcome is known. Return 200 if the object is stored, or the status of the refusal.

        After OutcomeUnknown only an acknowledged put settles the outcome: the first attempt may still take effect, even
        after a delete that found nothing.
        """
        in_doubt = False
        seen: list[int] = []

        def decided() -> bool:
            nonlocal in_doubt
            status, answer = self._told("PUT", path, body)
            seen.append(status)
            in_doubt |= b"OutcomeUnknown" in answer
            return status in (200, 404) or not in_doubt

        wait_until(decided, f"PUT {path} is decided")
        if seen[-1] not in (200, 404, 409, 503):
            self.broken.append(f"PUT {path}: {seen[-1]}")
        return seen[-1]

    def _expect(self, method: str, path: str, wanted: tuple[int, bytes]) -> None:
        """Send a request, and note a broken promise if its answer is wrong. 503 is repeated, as a bucket that is being
        deleted may give it."""
        seen: list[tuple[int, bytes]] = []

        def decided() -> bool:
            seen.append(self._told(method, path))
            return seen[-1][0] != 503

        wait_until(decided, f"{method} {path} is decided")
        if seen[-1] != wanted:
            self.broken.append(f"{method} {path}: {seen[-1][0]} {seen[-1][1][:100]!r}")

    def _remove(self, path: str) -> None:
        """Delete an object, and repeat that until the answer is final. Any other result than success is noted in
        `broken`."""
        seen: list[int] = []

        def decided() -> bool:
            seen.append(self._told("DELETE", path)[0])
            return seen[-1] not in (409, 503)

        wait_until(decided, f"DELETE {path} is decided")
        lost_answers = (
            len(seen) > 1
        )  # an earlier attempt may have deleted the object, and then the bucket may be gone
        if seen[-1] != 204 and not lost_answers:
            self.broken.append(f"DELETE {path}: {seen[-1]}")


def replace_bucket(world: ClusterWorld, turn: int, running: list[Future[None]]) -> None:
    """Try to delete the bucket at each peer in turn until it is found empty, then create it again at another peer."""

    def gone() -> bool:
        nonlocal turn
        for task in running:
            assert not task.done(), f"a tenant gave up: {task.exception()!r}"
        turn += 1
        status = world.call("DELETE", PATH, peer=turn % 3).status
        assert status in (204, 404, 409, 503), status
        return status in (204, 404)

    wait_until(gone, "the bucket is found empty once", 120.0)
    maker = (turn + 1) % 3
    wait_until(lambda: world.call("PUT", PATH, CREATE, peer=maker).status in (200, 201), "the bucket is back")


def wait_for_all(tenants: list[Tenant], running: list[Future[None]]) -> None:
    """Wait until every client has stored objects in the new bucket, or has failed."""
    goals = [tenant.kept + 2 for tenant in tenants]

    def written() -> bool:
        states = zip(tenants, running, goals, strict=True)
        return all(task.done() or tenant.kept >= goal for tenant, task, goal in states)

    wait_until(written, "every tenant writes into the new bucket")


def deleted_under_load(world: ClusterWorld, times: int, figure: Figure) -> None:
    """Delete and create a bucket again so many times while clients use it. In the end it must be empty, and no client may
    have seen anything wrong."""
    assert world.call("PUT", PATH, CREATE).status == 201
    stop = threading.Event()
    tenants = [Tenant(world, number, stop) for number in range(3)]
    with ThreadPoolExecutor(len(tenants)) as pool:
        running = [pool.submit(tenant.run) for tenant in tenants]
        try:
            for turn in range(times):
                wait_for_all(tenants, running)
                replace_bucket(world, turn, running)
            wait_for_all(tenants, running)
        finally:
            stop.set()
        for task in running:
            task.result()
    assert [line for tenant in tenants for line in tenant.broken] == []
    for peer in range(3):
        listed = world.call("GET", f"{PATH}/objects", peer=peer)
        assert listed.status == 200 and listed.json["objects"] == []
    figure("objects acknowledged", sum(tenant.kept for tenant in tenants))
    figure("puts refused while there was no bucket", sum(tenant.refused for tenant in tenants))
    assert world.call("DELETE", PATH).status == 204


@pytest.mark.slow
def test_deleting_a_bucket_under_load_loses_no_acknowledged_object(
    world: ClusterWorld, record_property: Figure
) -> None:
    """Goal: a bucket is deleted only while it holds no acknowledged object. The bucket created after it is empty and
    works."""
    deleted_under_load(world, 4, record_property)


@pytest.mark.soak
def test_fifty_bucket_deletions_under_load_lose_no_acknowledged_object(
    world: ClusterWorld, record_property: Figure
) -> None:
    """Goal: of fifty deletions of a bucket under load, each happens only while it holds no acknowledged object."""
    deleted_under_load(world, few(10, 50), record_property)
