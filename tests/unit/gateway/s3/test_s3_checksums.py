"""Goal: checksums are those of S3, also for objects that were uploaded in parts."""

import base64
import random
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base import isal
from peer.gateway.s3.checksums import ALGORITHMS, COMPOSITE, FULL_OBJECT, algorithm, encoded, named_by
from peer.gateway.s3.errors import S3Error


def digest(name: str, *pieces: bytes) -> str:
    found = algorithm(name).new()
    for piece in pieces:
        found.update(piece)
    return encoded(found)


def test_checksums_match_the_published_check_values() -> None:
    """Goal: the checksums of the text "123456789" are those that catalogues of algorithms list."""
    for name, value in (
        ("crc32", "cbf43926"),
        ("crc32c", "e3069283"),
        ("crc64nvme", "ae8b14860a799888"),
        ("sha1", "f7c3bc1d808e04732adf679965ccc34ca7ae3441"),
        ("md5", "25f9e794323b453885f5181f1b624d0b"),
        ("xxhash64", "8cb841db40e6ae83"),
    ):
        assert base64.b64decode(digest(name, b"12345", b"6789")).hex() == value


parts = st.lists(st.binary(max_size=50), min_size=1, max_size=5)


@given(parts, st.sampled_from(["crc32", "crc32c", "crc64nvme"]))
def test_a_crc_of_the_whole_follows_from_those_of_its_parts(data: list[bytes], name: str) -> None:
    sums = [(digest(name, part), len(part)) for part in data]
    assert algorithm(name).of_parts(sums, FULL_OBJECT) == digest(name, b"".join(data))


@given(parts)
def test_a_composite_checksum_is_that_of_the_checksums(data: list[bytes]) -> None:
    sums = [(digest("crc32", part), len(part)) for part in data]
    whole = zlib.crc32(b"".join(zlib.crc32(part).to_bytes(4, "big") for part in data)).to_bytes(4, "big")
    assert algorithm("crc32").of_parts(sums, COMPOSITE) == f"{base64.b64encode(whole).decode()}-{len(data)}"


def test_checksums_of_large_parts_are_combined_without_their_bytes() -> None:
    """Goal: the checksum of 10,000 parts of 5 GiB is computed from the checksums and lengths alone."""
    value = digest("crc64nvme", b"x")
    assert algorithm("crc64nvme").of_parts([(value, 5 << 30)] * 10_000, FULL_OBJECT)


def test_each_algorithm_allows_its_types_only() -> None:
    """Goal: each algorithm accepts the types that S3 allows for it and refuses the others. The first allowed type is the
    default."""
    allowed = {
        "crc32": (COMPOSITE, FULL_OBJECT),
        "crc32c": (COMPOSITE, FULL_OBJECT),
        "crc64nvme": (FULL_OBJECT,),
    }
    for name, found in ALGORITHMS.items():
        kinds = allowed.get(name, (COMPOSITE,))
        assert found.type_of(None) == kinds[0]
        for kind in (COMPOSITE, FULL_OBJECT, "composite"):
            if kind in kinds:
                assert found.type_of(kind) == kind
            else:
                with pytest.raises(S3Error):
                    found.type_of(kind)


def test_a_header_names_its_algorithm() -> None:
    """Goal: a header such as x-amz-checksum-crc32c names its algorithm. An unknown one is refused, and the error lists the
    known ones."""
    names = [
        "Host",
        "X-Amz-Checksum-CRC32C",
        "x-amz-checksum-type",
        "x-amz-checksum-algorithm",
        "x-amz-checksum-mode",
    ]
    assert [found.name for found in named_by(names)] == ["crc32c"]
    with pytest.raises(S3Error, match="CRC32, CRC32C, CRC64NVME"):
        named_by(["x-amz-checksum-crc99"])


@pytest.mark.parametrize("library", ["sound", "missing", "wrong"])
def test_crc32_of_long_and_short_pieces_is_that_of_zlib(
    monkeypatch: pytest.MonkeyPatch, library: str
) -> None:
    monkeypatch.setattr("peer.gateway.s3.checksums.fast_crc32", isal.fast_crc32.__wrapped__)
    if library == "missing":
        monkeypatch.setattr(isal, "candidates", lambda: ["libmissing.so"])
    elif library == "wrong":
        monkeypatch.setattr(isal.Library, "crc32", lambda *_: 0)
    data, hasher = random.Random(1).randbytes(1 << 20), algorithm("crc32").new()
    for piece in (data[:70_001], data[70_001:70_004], b"", memoryview(data)[70_004:]):
        hasher.update(piece)
    assert hasher.digest() == zlib.crc32(data).to_bytes(4)
