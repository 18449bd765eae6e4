"""The headers of bulk transfers are the arrays that released peers send and read."""

import msgpack
import pytest

from peer.replication.chunks import headers as h

NAME, SUM, OWNER = b"n" * 32, b"s" * 32, "f" * 16
PUT = {"tag": 7, "name": NAME, "attempt": b"a", "back": b"back"}
PART = {"k": 2, "seat": 1, "length": 9, "sum": SUM, **PUT}
RELEASED = [
    (h.PutChunk(**PUT), ["put", 7, NAME, b"a", b"back"]),
    (h.PutChunk(**PUT).in_full(), ["put", 7, NAME, b"a", b"back", "", False]),
    (h.WriteChunk(**PUT, instead_of=OWNER), ["write", 7, NAME, b"a", b"back", OWNER]),
    (h.PutFragment(**PART).in_full(), ["put-fragment", 7, 2, 1, NAME, 9, SUM, b"a", b"back", False]),
    (h.WriteFragment(**PART, by_coder=True), ["write-fragment", 7, 2, 1, NAME, 9, SUM, b"a", b"back", True]),
    (h.GetChunk(7, NAME), ["get", 7, NAME]),
    (h.LendChunk(7, NAME), ["lend", 7, NAME]),
    (h.GetFragment(7, k=2, seat=1, name=NAME, unverified=True), ["get-fragment", 7, 2, 1, NAME, True]),
    (h.LendFragment(7, 2, 1, NAME), ["lend", 7, 2, 1, NAME]),
    (h.GetRange(7, NAME, start=3, stop=5), ["get-range", 7, NAME, 3, 5]),
]


@pytest.mark.parametrize(("header", "array"), RELEASED)
def test_a_header_is_sent_and_read_as_released(header: h.Header, array: list[object]) -> None:
    assert msgpack.packb(header) == msgpack.packb(array)
    read = h.decode(array)
    assert read is not None and isinstance(header, type(read)) and read[1:] == header.in_full()[1:]
    assert isinstance(read, h.UNCONFIRMED) == (array[0] in ("write", "write-fragment"))  # CONFIRM-1
