"""Restores a chunk from the fragments that stopped peers hold, whatever their seats and codes were."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations

from peer.base.erasure import combine, fragment_bytes
from peer.replication.fragments.names import ALL_SEATS, fragment_name
from peer.storage.records import TRAILER_BYTES, payload_name, unpack_trailer


def fragment_names(name: bytes, first_k: int = 0) -> Iterator[bytes]:
    """The names that a chunk's fragments can have under any code, beginning with those of `first_k`."""
    for k, index in sorted(ALL_SEATS, key=lambda seat: seat[0] != first_k):
        yield fragment_name(k, index, name)


def restored(name: bytes, payloads: Iterable[bytes]) -> bytes | None:
    """The verified chunk, from the first k of these fragments (with trailers) that give it; None if none do."""
    seen: dict[tuple[int, int], list[tuple[int, memoryview]]] = {}
    for payload in payloads:
        _, k, index, length = unpack_trailer(payload)
        new = (index, memoryview(payload)[:-TRAILER_BYTES])
        earlier = seen.setdefault((k, length), [])
        if len(new[1]) != fragment_bytes(length, k) or new in earlier:
            continue
        for others in combinations(earlier, k - 1):
            have = dict((*others, new))
            if len(have) == k and payload_name(chunk := _decoded(have, length)) == name:
                return bytes(chunk)
        earlier.append(new)
    return None


def _decoded(have: Mapping[int, memoryview], length: int) -> memoryview:
    k = len(have)
    size = fragment_bytes(length, k)
    whole = memoryview(bytearray(k * size))
    combine(k, have, {index: whole[index * size :][:size] for index in range(k)})
    return whole[:length]
