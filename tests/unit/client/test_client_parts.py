"""Goal: files, bytes and streams are cut into the same parts, and the ETag of the whole follows from those of the parts."""

from hashlib import md5
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.base.etag import chunks_in, etag_of, etag_of_parts
from atoll.client.content import parts, pieces
from atoll.client.content.bodies import IterableSource, source_of
from atoll.client.content.parts import PartsHasher, cuts, cuts_of
from atoll.client.content.pieces import Cutter, Piece, pieces_of
from atoll.errors import Invalid

SMALL = ((3, 4), (2, 7))


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let uploads have parts of 4 and then 7 bytes, and objects at most 26 bytes. Parts of 7 bytes are too large to be kept
    in memory."""
    monkeypatch.setattr(parts, "SIZES", SMALL)
    monkeypatch.setattr(pieces, "MEMORY_BYTES", 4)


def test_an_object_of_5_tib_fits_the_part_limits_of_s3() -> None:
    """Goal: 10,000 parts are enough for 5 TiB, and no part is larger than S3 allows."""
    all_cuts = list(cuts_of(5 * 2**40))
    assert len(all_cuts) <= 10_000 and max(cut.size for cut in all_cuts) <= 5 * 2**30
    assert sum(cut.size for cut in all_cuts) == 5 * 2**40
    with pytest.raises(Invalid, match="at most"):
        list(cuts())


def content(found: list[Piece]) -> list[tuple[int, int, bytes]]:
    """Return number, size and bytes of each part. Each is read twice, as a repeated request would do."""
    both = [[b"".join(map(bytes, piece.source.blocks())) for _ in range(2)] for piece in found]
    assert all(first == second for first, second in both)
    for piece in found:
        piece.close()
    return [(piece.number, piece.size, first) for piece, (first, _) in zip(found, both, strict=True)]


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("size", [0, 1, 4, 5, 12, 13, 19, 20, 26])
def test_files_and_streams_are_cut_alike(size: int, tmp_path: Path) -> None:
    """Goal: a stream is cut into the same parts as a file, so either can continue the other's interrupted upload."""
    body = bytes(range(size))
    (tmp_path / "f").write_bytes(body)
    cutter = Cutter()
    streamed = [piece for at in range(size) for piece in cutter.take(body[at : at + 1])]
    last = cutter.end()
    streamed += [last] if last else []
    found = [content(list(pieces_of(source_of(data)) or ())) for data in (body, tmp_path / "f")]
    assert found[0] == found[1] == content(streamed)
    assert b"".join(data for _, _, data in found[0]) == body
    assert pieces_of(IterableSource([body])) is None
    hasher = PartsHasher(3)
    hasher.update(body)
    if size:
        assert hasher.etag() == etag_of_parts([etag_of(data, 3) for _, _, data in found[0]])


@given(st.lists(st.binary(max_size=9), max_size=5))
def test_the_multipart_etag_is_the_md5_of_the_part_digests_and_their_count(bodies: list[bytes]) -> None:
    """Goal: the ETag of an upload in parts is computed as S3's clients do, and differs in form from that of plain chunks."""
    etags = [etag_of(body) for body in bodies]
    digests = b"".join(bytes.fromhex(etag[:32]) for etag in etags)
    whole = etag_of_parts(etags)
    assert whole == f"{md5(digests, usedforsecurity=False).hexdigest()}-0{len(bodies)}"
    assert chunks_in(whole) is None or not bodies


def test_a_file_that_shrinks_after_its_size_was_read_raises_invalid(tmp_path: Path) -> None:
    """Goal: a file that became shorter after its size was read raises Invalid with the missing bytes."""
    (tmp_path / "f").write_bytes(b"12345")
    source = source_of(tmp_path / "f")
    (tmp_path / "f").write_bytes(b"123")
    (piece,) = pieces_of(source) or ()
    with pytest.raises(Invalid, match="2 bytes shorter"):
        list(piece.source.blocks())
