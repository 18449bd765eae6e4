"""The code of fragments: the formula, both versions of it, and the choice between them."""

import itertools
import mmap
import platform
import random
import sys
import threading

import pytest

from peer.base import erasure, isal
from peer.base.erasure import PLAIN, choose, combine, fragment_bytes, multiply_plainly

has_wheel = pytest.mark.skipif(
    platform.machine() not in ("x86_64", "aarch64"), reason="pyeclib has no wheel here"
)


@pytest.fixture(params=["plain", pytest.param("isal", marks=has_wheel)])
def version(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    chosen = (PLAIN, multiply_plainly) if request.param == "plain" else choose(isal.candidates())
    assert (chosen[0] == PLAIN) == (request.param == "plain")
    monkeypatch.setattr(erasure, "_loaded", chosen)


def computed(k: int, have: dict[int, bytes], want: range | list[int]) -> dict[int, bytes]:
    views = {index: memoryview(bytearray(b"?" * len(have[min(have)]))) for index in want}
    combine(k, {index: memoryview(data) for index, data in have.items()}, views)
    return {index: bytes(view) for index, view in views.items()}


def times(a: int, b: int) -> int:
    """Multiplication as in a textbook, without the product's tables."""
    return 0 if b == 0 else (a if b & 1 else 0) ^ times(a << 1 ^ (0x11D if a & 0x80 else 0), b >> 1)


def test_the_known_answer(version: None) -> None:
    assert computed(4, {0: b"\1", 1: b"\2", 2: b"\3", 3: b"\4"}, [4, 5]) == {4: b"\x48", 5: b"\x0f"}


def test_parity_is_the_data_divided_by_the_xor_of_the_indexes(version: None) -> None:
    for k in range(2, 9):
        for j in range(k):
            data = {index: bytes(range(256)) if index == j else bytes(256) for index in range(k)}
            for i, parity in computed(k, data, range(k, k + 4)).items():
                assert [times(byte, i ^ j) for byte in parity] == list(range(256))


@pytest.mark.parametrize("k", range(2, 9))
def test_every_k_fragments_give_all_others(version: None, k: int) -> None:
    """The widest code of each k. A fragment does not depend on m, so this covers the narrower ones."""
    rng, width = random.Random(k), k + min(k, 4)
    fragments = {index: rng.randbytes(64) for index in range(k)}
    fragments |= computed(k, fragments, range(k, width))
    for kept in itertools.combinations(range(width), k):
        lost = [index for index in range(width) if index not in kept]
        assert computed(k, {i: fragments[i] for i in kept}, lost) == {i: fragments[i] for i in lost}
    assert computed(k, fragments, range(width)) == fragments


@has_wheel
@pytest.mark.parametrize("length", [1, 15, 16, 31, 33, 63, 64, 65, 127, 4097, 2 * 65536 + 3])
def test_both_versions_agree_on_unaligned_and_read_only_views(length: int) -> None:
    rng, fast = random.Random(length), isal.Library(isal.candidates()[0]).multiply
    for k, rows in [(2, 1), (3, 2), (4, 3), (8, 4), (5, 5), (6, 6), (8, 12)]:
        matrix, whole = rng.randbytes(k * rows), memoryview(rng.randbytes(k * length + 1))
        sources = [whole[1 + j * length :][:length] for j in range(k)]
        results = []
        for multiply in (fast, multiply_plainly):
            out = memoryview(bytearray(b"\xee" * (rows * (length + 3) + 3)))  # with gaps, which must stay
            multiply(matrix, sources, [out[3 + r * (length + 3) :][:length] for r in range(rows)])
            results.append(bytes(out))
        assert results[0] == results[1]


def test_fragments_are_decoded_within_one_buffer_which_is_free_afterwards(version: None) -> None:
    with mmap.mmap(-1, 192) as memory, memoryview(memory) as whole:
        whole[:128] = data = random.Random(1).randbytes(128)
        combine(2, {0: whole[:64], 1: whole[64:128]}, {2: whole[128:]})
        whole[:64] = bytes(64)
        combine(2, {2: whole[128:], 1: whole[64:128]}, {0: whole[:64]})
        assert whole[:128] == data


def test_a_fragment_is_the_least_multiple_of_64_that_holds_its_share() -> None:
    assert [fragment_bytes(length, 4) for length in (0, 1, 256, 257, 4 << 20)] == [0, 64, 64, 128, 1 << 20]
    assert fragment_bytes(4 << 20, 3) == 1398144


@pytest.mark.parametrize(
    ("have", "want", "cause"),
    [
        ({0: bytes(4)}, {2: bytearray(4)}, "2 fragments are needed, and 1"),
        ({0: bytes(4), 1: bytes(3)}, {2: bytearray(4)}, "differ in length"),
        ({0: bytes(4), 1: bytes(4)}, {2: bytearray(3)}, "differ in length"),
        ({0: bytes(4), 1: bytes(4)}, {2: bytes(4)}, "writable"),
        ({0: bytes(4), 1: memoryview(bytes(8))[::2]}, {2: bytearray(4)}, "contiguous"),
        ({0: bytes(4), -1: bytes(4)}, {2: bytearray(4)}, "from 0 to 255"),
    ],
)
def test_wrong_views_are_refused_before_anything_is_written(have: dict, want: dict, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        combine(2, *({index: memoryview(data) for index, data in side.items()} for side in (have, want)))


@has_wheel
def test_the_library_is_found_without_importing_pyeclib() -> None:
    assert "pyeclib.libs" in erasure.load()
    assert "pyeclib" not in sys.modules


@has_wheel
def test_other_threads_run_while_the_library_computes() -> None:
    """Another thread sees the beginning of the target written and its end not yet."""
    size, seen, stop = 4 << 20, threading.Event(), threading.Event()
    source, zeros = memoryview(b"\1" * size), memoryview(bytes(size))
    target = memoryview(bytearray(size))
    ends = target[:: size - 1]

    def watch() -> None:
        while not stop.is_set():
            if len(set(ends.tobytes())) == 2:
                seen.set()

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        for turn in range(5000):
            combine(2, {0: source if turn % 2 else zeros, 1: zeros}, {2: target})
            if seen.is_set():
                break
    finally:
        stop.set()
        watcher.join()
    assert seen.is_set()


@pytest.mark.parametrize(
    ("path", "cause"), [("/nowhere/libisal.so.2", "/nowhere/libisal.so.2"), (None, "ec_init_tables")]
)
def test_a_library_that_is_missing_or_lacks_a_function_gives_the_plain_version(
    path: str, cause: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert choose([path]) == (PLAIN, multiply_plainly)  # None is the interpreter itself
    (warning,) = caplog.messages
    assert cause in warning
    assert "libisal2" in warning


@has_wheel
@pytest.mark.parametrize("rows", [1, 4, 6])
def test_a_library_that_computes_wrongly_is_passed_over(
    rows: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    class Wrong:
        """Wrong in one bit, and only in one of its routines."""

        def multiply(self, matrix: bytes, sources: list[memoryview], targets: list[memoryview]) -> None:
            multiply_plainly(matrix, sources, targets)
            targets[-1][-1] ^= len(targets) == rows and len(targets[0]) > 64

    real = isal.Library
    monkeypatch.setattr(isal, "Library", lambda path: Wrong() if path == "wrong.so" else real(path))
    assert "pyeclib.libs" in choose(["wrong.so", *isal.candidates()])[0]
    assert caplog.messages == ["wrong.so computes wrong fragments, and is not used"]
    assert choose(["wrong.so"])[0] == PLAIN
    assert "wrong.so: wrong results" in caplog.messages[-1]
