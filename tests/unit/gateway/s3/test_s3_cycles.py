"""What a request leaves behind for the garbage collector."""

import gc

from peer.gateway.http.context import Call
from tests.support.s3.inside import SimS3


def test_a_request_is_freed_without_the_collector() -> None:
    """Goal: a call and its permit form no cycle, which would keep every request in memory until the next collection."""

    def calls() -> int:
        return sum(issubclass(type(one), Call) for one in gc.get_objects())

    with SimS3() as port:
        assert port.ask("PUT", "/box").status == port.ask("PUT", "/box/key", body=b"x").status == 200
        gc.disable()
        try:
            before = calls()
            assert [port.ask("GET", "/box/key").status for _ in range(10)] == [200] * 10
            assert calls() - before <= 1
        finally:
            gc.enable()
