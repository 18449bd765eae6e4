"""A chunk is restored from whatever fragments the disks hold."""

from hypothesis import given, settings
from hypothesis import strategies as st

from peer.base.erasure import combine, fragment_bytes
from peer.replication.fragments.names import fragment_name
from peer.runtime.recovery.decoding import fragment_names, restored
from peer.storage.records import pack_trailer, payload_name
from ring.code import MAX_DATA, MAX_PARITY, Code

CODES = [Code(k, m) for k in range(2, MAX_DATA + 1) for m in range(1, min(k, MAX_PARITY) + 1)]
CHUNK = bytes(range(256)) * 3 + b"end"
NAME = payload_name(memoryview(CHUNK))


def payloads(chunk, code):
    size, name = fragment_bytes(len(chunk), code.k), payload_name(memoryview(chunk))
    whole = memoryview(bytearray(chunk.ljust(code.width * size, b"\0")))
    views = [whole[index * size :][:size] for index in range(code.width)]
    combine(code.k, dict(enumerate(views[: code.k])), dict(enumerate(views[code.k :], code.k)))
    return [bytes(view) + pack_trailer(name, code.k, index, len(chunk)) for index, view in enumerate(views)]


@settings(max_examples=40)
@given(st.sampled_from(CODES), st.binary(min_size=1, max_size=700), st.data())
def test_any_k_fragments_restore_a_chunk_and_fewer_do_not(code, chunk, data):
    name = payload_name(memoryview(chunk))
    some = data.draw(st.permutations(payloads(chunk, code)))[: code.k]
    assert restored(name, some) == chunk
    assert restored(name, some[1:] * 2) is None


def test_fragments_of_two_codes_do_not_add_up():
    two, three = payloads(CHUNK, Code(2, 1)), payloads(CHUNK, Code(3, 2))
    assert restored(NAME, [two[2], three[0], three[1]]) is None
    assert restored(NAME, [two[2], three[0], three[1], three[4]]) == CHUNK


def test_a_wrong_fragment_is_passed_over():
    first, *others = payloads(CHUNK, Code(4, 2))
    wrong = b"?" + first[1:]
    assert restored(NAME, [wrong, *others[:3]]) is None
    assert restored(NAME, [wrong, *others[:4]]) == restored(NAME, [wrong, *others[:3], first]) == CHUNK


def test_every_fragment_of_every_code_is_looked_for():
    wanted = {fragment_name(code.k, index, NAME) for code in CODES for index in range(code.width)}
    assert sorted(fragment_names(NAME, 4)) == sorted(wanted)
