"""The laws of hidden names, and their definition in docs/internals/formats.md."""

import asyncio
from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator
from typing import Any

import pyrage
import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from peer.services.backup.copier import Copier
from peer.services.backup.leader.comparison_merge import KeySummary, merged
from peer.services.backup.target.ciphers import for_identities
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.hidden_names import (
    LONG_FOLDER_BYTES,
    SHORT_FOLDER_BYTES,
    HiddenNames,
    name_key_of,
)
from peer.services.backup.target.marks import MARKER, Marks
from peer.services.backup.target.names import (
    LAST_US,
    VISIBLE,
    Content,
    Record,
    SizeAndHash,
    is_folder,
    parse_name,
)
from peer.services.backup.target.store import MAX_PREFIX_BYTES, TargetError
from tests.support.backup.copier_world import ODD_KEYS, CopierWorld

GARAGE_BYTES = 479
SALT = bytes(range(32))
NAMES = HiddenNames(name_key_of(SALT), LONG_FOLDER_BYTES)
PIECES = [*ODD_KEYS[:36], b"/", b"/", b"a/" * 9, b"\0", b"y" * 70, b"z" * 181]
keys = st.lists(st.sampled_from(PIECES) | st.binary(max_size=3), min_size=1, max_size=12).map(b"".join)


@given(
    st.sampled_from([SHORT_FOLDER_BYTES, LONG_FOLDER_BYTES]), st.sampled_from(["abc", "b" * 63]), keys, keys
)
def test_a_folder_gives_its_key_back_and_lies_below_each_prefix(
    folder_bytes: int, area: str, key: bytes, more: bytes
) -> None:
    names = HiddenNames(name_key_of(SALT), folder_bytes)
    folder = names.folder_of(area, key)
    found_area, beginning, is_complete = names.key_of(folder)
    assert found_area == area and key.startswith(beginning) and is_complete == (beginning == key)
    assert is_folder(folder) and len(folder) <= folder_bytes and max(map(len, folder.split("/"))) <= 255
    assert all(folder.startswith(names.prefix_of(area, key[:cut])) for cut in range(0, len(key) + 1, 7))
    assert names.key_hash(folder) == VISIBLE.key_hash(VISIBLE.folder_of(area, key))
    for other in {more, key + more, key + b"/" + more} - {key}:
        assert not names.folder_of(area, other).startswith(folder)


def test_a_folder_is_as_the_formats_define_it() -> None:
    key, path = blake3(SALT, derive_key_context="atoll backup 2: names").digest(), b"photos/"
    for text in (b"2026", b"", b"a.jpg"):
        tag = blake3(path + b"\0" + text, key=key).digest(8)
        stream = blake3(path + b"\1" + tag, key=key).digest(len(text))
        sealed = tag + bytes(a ^ b for a, b in zip(text, stream, strict=True))
        path += urlsafe_b64encode(sealed).rstrip(b"=") + b"/"
    assert NAMES.folder_of("photos", b"2026//a.jpg") == f"{path[:-1].decode()}@/"


def test_the_longest_name_with_a_short_folder_fits_garage() -> None:
    folder = HiddenNames(bytes(32), SHORT_FOLDER_BYTES).folder_of("abc", b"x" * 1024)
    record = Record(
        folder, LAST_US, "0v" * 16, True, "d" * 16, Content(folder, LAST_US, "a" * 16, ".age"),
        SizeAndHash(10**15 - 1, "c" * 32), SizeAndHash(10**8 - 1, "e" * 16), ".age",
    )  # fmt: skip
    assert parse_name(record.name) == record
    assert MAX_PREFIX_BYTES + SHORT_FOLDER_BYTES + len(record.name) - len(folder) <= GARAGE_BYTES


@pytest.mark.parametrize("piece", ["a" * 16, "a" * 13, "ä", "", "%"])
def test_a_foreign_piece_is_never_taken_for_a_key(piece: str) -> None:
    parent = NAMES.prefix_of("photos", b"2026/")
    last = NAMES.folder_of("photos", b"2026/a").removeprefix(parent)
    for rest in (f"{piece}@/", f"{piece}~@/", f"{piece}/{last}"):
        assert NAMES.key_of(parent + rest) == ("photos", b"2026/", False)


def test_keys_are_copied_in_their_own_order() -> None:
    """Goal: a random order would cost the cluster a seek for each row."""
    ordered = sorted(b"%d\n\0" % number for number in range(50))

    async def summaries() -> AsyncIterator[KeySummary]:
        for key in reversed(ordered):
            yield KeySummary(NAMES.folder_of("photos", key), 1, key)

    async def order() -> list[tuple[bytes | None, str]]:
        return [(summary.key, summary.folder) async for summary, _ in merged(summaries, None, NAMES)]

    assert asyncio.run(order()) == [(key, NAMES.folder_of("photos", key)) for key in ordered]


@pytest.mark.parametrize("field", [b"folder_bytes", b"salt_check"])
def test_a_damaged_marker_is_named_and_not_taken_for_one_with_visible_names(field: bytes) -> None:
    cipher = for_identities(str(pyrage.x25519.Identity.generate()))
    store = CopierWorld(cipher).store

    async def story() -> None:
        await create_backup(
            store, cipher, backup_id="id", salt=SALT, cluster="one", generation=0, keep_s=86_400,
            folder_bytes=LONG_FOLDER_BYTES,
        )  # fmt: skip
        await store.put(MARKER, (await store.read(MARKER, 1000)).replace(field, field[:-1] + b"r"))
        with pytest.raises(TargetError, match=f"backup.json is damaged.*{field.decode()}"):
            await Marks.read(store)

    asyncio.run(story())


def test_a_bad_sector_in_the_salt_does_not_lock_the_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    """HIDDEN-2."""
    cipher = for_identities(str(pyrage.x25519.Identity.generate()))
    world: Any = CopierWorld(cipher)
    store, read = world.store, world.store.read

    async def failing_read(name: str, max_bytes: int) -> Any:
        if name.startswith(".atoll/salts/"):
            raise TargetError("Input/output error")
        return await read(name, max_bytes)

    async def story() -> None:
        marks = await create_backup(
            store, cipher, backup_id="id", salt=SALT, cluster="one", generation=0, keep_s=86_400,
            folder_bytes=LONG_FOLDER_BYTES,
        )  # fmt: skip
        monkeypatch.setattr(store, "read", failing_read)
        with pytest.raises(TargetError, match="Input/output"):
            await marks.read_salt(store, cipher)
        world.put(b"a", b"content")
        await Copier(world, store, cipher, SALT, names=NAMES).sync(world, b"a", deletions=True)
        assert await marks.read_salt(store, cipher) == SALT

    asyncio.run(story())
