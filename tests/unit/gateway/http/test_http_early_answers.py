"""An answer that is ready before its request's body waits for that body only if it is short. Time is virtual."""

import asyncio

import pytest

from peer.gateway.http.server import MAX_SKIPPED_BYTES, SKIP_S
from tests.support.s3.inside import HOST, SimS3, Wire, answer_in, request_of


@pytest.mark.parametrize(
    ("size", "headers", "late_s", "stays"),
    [
        (2000, {}, SKIP_S / 2, True),
        (MAX_SKIPPED_BYTES, {}, SKIP_S / 2, True),
        (MAX_SKIPPED_BYTES + 1, {}, SKIP_S / 2, False),
        (2000, {"Expect": "100-continue"}, SKIP_S / 2, False),
        (2000, {}, SKIP_S * 2, False),
    ],
)
def test_a_refused_put_keeps_its_connection(
    size: int, headers: dict[str, str], late_s: float, stays: bool
) -> None:
    async def play() -> None:
        connection = port._http()
        connection.connection_made(wire := Wire(connection))
        head = request_of("PUT", "/none/key", {"Host": HOST, "Content-Length": str(size)} | headers, b"")
        connection.data_received(head)
        await asyncio.sleep(late_s)
        assert bool(wire.sent) != stays
        connection.data_received(bytes(size))
        await asyncio.sleep(SKIP_S)
        answer = answer_in(bytes(wire.sent))
        assert (answer.status, answer.headers.get("connection")) == (404, None if stays else "close")
        assert wire.is_closing() != stays
        wire.close()

    with SimS3() as port:
        port.run(play())
