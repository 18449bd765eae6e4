"""Goal: the names at a target keep FILENAME-1 to FILENAME-3 for every key, and never change."""

import unicodedata

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from peer.services.backup.target import names
from peer.services.backup.target.names import (
    Content,
    Record,
    Removal,
    SizeAndHash,
    folder_of,
    key_of,
    parse_name,
    prefix_of,
)
from peer.services.backup.target.store import MAX_PREFIX_BYTES
from tests.support.backup.copier_world import ODD_KEYS

GARAGE_BYTES = 479
"""The longest key that Garage takes with its default database, LMDB."""
PIECES = [*ODD_KEYS[:36], b"/", b"/", b"\xff", b"\xc3", "\u0301".encode(), b"y" * 70, b"z" * 137, b"\1" * 40]
keys = st.lists(st.sampled_from(PIECES) | st.binary(max_size=3), min_size=1, max_size=12).map(
    lambda pieces: b"".join(pieces)[:1024]
)
areas = st.sampled_from(["abc", ".accounts", "b" * 63])


def check(area: str, key: bytes) -> str:
    folder = folder_of(area, key)
    found_area, beginning, whole = key_of(folder)
    assert found_area == area and key.startswith(beginning) and whole == (beginning == key)
    assert names.is_folder(folder) and unicodedata.is_normalized("NFC", folder)
    assert len(folder.encode()) <= names.MAX_FOLDER_BYTES
    parts = folder.split("/")[:-1]
    assert [part for part in parts if part.endswith("@")] == parts[-1:]  # so no folder lies in another
    assert all(
        0 < len(part.encode()) <= 255 and part.strip(" ") == part and part[-1] != "." for part in parts
    )
    cuts = {0, len(key), *(at + step for at, byte in enumerate(key[:600]) if byte == 47 for step in (0, 1))}
    assert all(folder.startswith(prefix_of(area, key[:cut])) for cut in sorted(cuts)[:: len(cuts) // 20 + 1])
    return folder


@given(areas, keys, keys)
def test_escaping_is_reversible_and_no_folder_holds_the_files_of_another(
    area: str, one: bytes, more: bytes
) -> None:
    folder = check(area, one)
    for other in {
        more,
        one + more,
        one + b"/" + more,
        one + b"@/" + more,
        folder[len(area) + 1 : -2].encode(),
    } - {one}:
        assert not folder_of(area, other).startswith(folder) and not folder.startswith(folder_of(area, other))


def test_odd_keys_have_the_folders_of_format_1() -> None:
    folders = [check("photos", key) for key in ODD_KEYS]
    assert len(set(folders)) == len(ODD_KEYS)
    assert blake3("\n".join(folders).encode()).hexdigest(8) == "98f96fa5f9e6985f"


@pytest.mark.parametrize(
    ("key", "folder"),
    [
        ("2026/Müller & Söhne (1).jpg", "2026/Müller & Söhne (1).jpg@/"),
        ("mail/bob@example.org/हिन्दी/ภาษาไทย่/日本", "mail/bob@example.org/हिन्दी/ภาษาไทย่/日本@/"),
        ("a//../12:30 100%/", "a/%/.%2E/12%3A30 100%25/%@/"),
        ("Mu\u0308ller@", "Mu%CC%88ller%40@/"),
    ],
)
def test_ordinary_keys_stay_readable(key: str, folder: str) -> None:
    assert folder_of("photos", key.encode()) == f"photos/{folder}"


@given(st.integers(0, names.LAST_US), st.integers(0, 10**15 - 1), st.sampled_from(["", ".age"]))
def test_every_file_is_parsed_back_and_fits(time_us: int, size: int, suffix: str) -> None:
    folder, version = folder_of("b" * 63, b"x/" * 512), "0v" * 16
    content = Content(folder, time_us, "a" * 16, suffix)
    record = Record(
        folder,
        time_us,
        version,
        True,
        "d" * 16,
        content,
        SizeAndHash(size, "c" * 32),
        SizeAndHash(10**8 - 1, "e" * 16),
        suffix,
    )
    bare = record._replace(content=None, content_sent=None)
    gones = Removal(folder, time_us, "null", True), Removal(folder, time_us, version)
    for file in (content, record, record._replace(null=False), bare, bare._replace(version=""), *gones):
        assert parse_name(file.name) == file
        assert MAX_PREFIX_BYTES + names.MAX_FOLDER_BYTES + len(file.name.removeprefix(folder)) <= GARAGE_BYTES


@pytest.mark.parametrize(
    "name",
    [
        "photos/a/2026-01-01T00-00-00.000000Z_deleted_null",
        "photos/a@/b@/2026-01-01T00-00-00.000000Z_deleted_null",
        "photos/%61@/2026-01-01T00-00-00.000000Z_deleted_null",
        "photos/@/2026-01-01T00-00-00.000000Z_deleted_null",
        "photos/\udcff@/2026-01-01T00-00-00.000000Z_deleted_null",
        "a@/2026-01-01T00-00-00.000000Z_deleted_null",
        ".Trash/a@/2026-01-01T00-00-00.000000Z_deleted_null",
        "photos/a@/2026-02-30T00-00-00.000000Z_deleted_null",
        "photos/a@/2026-01-01T24-00-00.000000Z_deleted_null",
        "photos/a@/2026-01-01T00-00-00.000000Z_content_0123456789abcdef.partial",
        "photos/a@/",
    ],
)
def test_other_names_are_not_ours(name: str) -> None:
    assert parse_name(name) is None
