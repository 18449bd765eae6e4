"""Goal: while clients' requests keep failing or hanging by Atoll's own fault, no peer says that all is well."""

import http.client
import os
from pathlib import Path
from typing import Any

import pytest

from peer.base.buffers import BufferStats
from peer.health.status.verdict.service import QUIET_S, STUCK_S, WITHIN_S, ServiceMonitor, failing_requests
from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

FAULT = {"at": "peer/x.py:1", "error": "KeyError", "count": 9, "since_us": 1, "ago_s": 2.0}


def failing_at(errors_s: list[float], now_s: float) -> bool:
    service = ServiceMonitor()
    for count, at_s in enumerate(errors_s, 1):
        service.look(at_s, {"get": count}, {}, [])
    return service.look(now_s, {"get": len(errors_s)}, {}, [])["failed"] == ["get"]


@pytest.mark.parametrize(
    ("errors_s", "now_s", "failing"),
    [
        ([0], 0, False),
        ([0, 1], 1, False),
        ([0, 1, 2], 2, True),
        ([0, 1, 2], 1 + QUIET_S, True),
        ([0, 1, 2], 2 + QUIET_S, False),
        ([0, 1, 2, 200], 200, False),
        ([0, 300, 600], 899, True),
        ([0, 300, 600], 1200, False),
        ([0, WITHIN_S, 2 * WITHIN_S], 2 * WITHIN_S, False),
    ],
)
def test_three_errors_count_also_minutes_apart_until_they_stop(
    errors_s: list[float], now_s: float, failing: bool
) -> None:
    assert failing_at(errors_s, now_s) == failing


def test_a_pool_is_stuck_only_while_no_buffer_comes_back() -> None:
    service = ServiceMonitor()

    def stuck(now_s: float, lent: int, waiting: int, waits: int, timeouts: int = 0) -> bool:
        stats = BufferStats("client", 24, 24, lent, waiting, waits, timeouts)
        return bool(service.look(now_s, {}, {}, [stats])["stuck"])

    assert not any(stuck(second, 24, 0, 0) for second in range(100)), "nobody asks"
    assert not any(stuck(100 + second, 24, 50, 50 + second) for second in range(100)), "busy"
    assert not stuck(200, 24, 50, 149) and stuck(200 + STUCK_S, 24, 51, 150)
    assert stuck(500, 24, 0, 150, 51), "the waiting requests were refused, and the next ones will be"
    assert not stuck(501, 23, 0, 150, 51)


def blamed(**infos: dict[str, Any]) -> list[str]:
    return [one.node for one in failing_requests((name, info, ()) for name, info in infos.items())]


def test_refusals_count_only_while_software_or_buffers_fail_at_some_peer() -> None:
    refusing = {"service": {"refused": ["put"]}}
    causes = [
        {"failing": [FAULT], "service": {}},
        {"service": {"stuck": ["replica"]}},
        {"service": {"short": ["serve"]}},
    ]
    for cause in causes:
        assert blamed(a=refusing, b=cause) == ["b"]
        assert blamed(a={"service": {}}, b=cause) == [], "the other peers make up for it"
    assert blamed(a=refusing, b={"failing": [FAULT | {"ago_s": QUIET_S}], "service": {}}, silent={}) == []


BROKEN = """
import contextlib, pathlib, sys
sys.path.insert(0, {root!r})
from peer.base.buffers import BufferPool
from peer.objects.store import Objects
from peer.health.status.verdict import service

mode = pathlib.Path(__file__).with_name("mode").read_text
read, give, hoard = Objects.read, BufferPool._release, []

async def broken_read(*arguments, **options):
    async with contextlib.aclosing(read(*arguments, **options)) as pieces:
        sent = 0
        async for piece in pieces:
            if mode() == f"fail after {{sent}}":
                raise AttributeError("this build lacks a name")
            yield piece
            sent += 1

def hoarding(pool, buffer):
    hoard.append(buffer) if pool.name == "client" and mode() == "hoard" else give(pool, buffer)

def look(self, now_s, look=service.ServiceMonitor.look, **counts):
    self.__dict__["ahead_s"] = self.__dict__.get("ahead_s", 0) + (100 if mode() in ("later", "hoard") else 0)
    return look(self, now_s + self.ahead_s, **counts)

Objects.read, BufferPool._release, service.ServiceMonitor.look = broken_read, hoarding, look
"""


def test_failing_large_gets_and_lost_buffers_show_at_every_peer_until_they_stop(tmp_path: Path) -> None:
    """Goal: 500s and answers that break off, on both ports, count although small gets work. So do buffers that are not
    given back. Mistakes of clients and one error do not."""
    broken = tmp_path / "broken"
    broken.mkdir()
    (broken / "sitecustomize.py").write_text(BROKEN.format(root=str(ROOT)))
    (broken / "mode").write_text("")
    path = "/v1/buckets/box/objects/"

    def mode(name: str) -> None:
        (broken / "new").write_text(name)
        (broken / "new").replace(broken / "mode")

    def said(peer: int) -> tuple[str, str]:
        told = world.json_of("/v1/cluster", peer=peer)
        return told["verdict"], told["summary"]["answers"][0]["answer"]

    def all_say(*words: str) -> None:
        wait_until(lambda: said(0) == said(1) == words, f"both peers say {words}")

    options = ["--chunk-size", "64KiB"]
    with ClusterWorld(tmp_path / "cluster", 2, replicas=2, options=options, code=broken) as world:
        assert world.call("PUT", "/v1/buckets/box", b'{"shards": 1}').status == 201
        for key, size in (("small", 10), ("large", 300_000)):
            assert world.call("PUT", path + key, os.urandom(size)).status == 200
        all_say("healthy", "Yes")
        mode("fail after 0")
        for _ in range(5):
            assert world.call("GET", path + "none", peer=1).status == 404
            assert world.call("GET", path + "small", peer=1).status == 200
        assert world.call("GET", path + "large", peer=1).status == 500
        assert said(1) == ("healthy", "Yes")
        mode("fail after 1")
        with pytest.raises((http.client.IncompleteRead, OSError)):
            world.call("GET", path + "large", peer=1)
        with pytest.raises(Exception, match=r"IncompleteRead|[Cc]onnection"):
            boto(world, 1).get_object(Bucket="box", Key="large")["Body"].read()
        all_say("degraded", "Partly")
        status = world.atoll("status").stdout
        assert "peer-2: requests keep failing by internal errors" in status and "Partly" in status
        mode("later")
        all_say("healthy", "Yes")

        mode("hoard")
        hanging = world.connection(1, 30)
        hanging.request("PUT", path + "more", os.urandom(25 * 65536), {"Authorization": world.authorization})
        all_say("degraded", "Partly")
        assert "peer-2: large requests hang" in world.json_of("/v1/cluster")["summary"]["told"]
        hanging.close()
