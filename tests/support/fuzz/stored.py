"""Targets for what disks and backup targets return: records and names."""

from contextlib import suppress

from blake3 import blake3

from atoll.errors import Corrupt
from peer.objects.heads import Head, Unsettled, decode_head
from peer.services.backup.target import names
from peer.services.backup.target import records as backup
from peer.storage import records as disk
from tests.support.fuzz.target import attempt, refused, target

_FRAGMENT = b"x" * 64 + disk.pack_trailer(bytes(32), 2, 1, 128)
_HEAD = Head(1, "e", 2, "t", {"m": "v"}, bytes(20), 0, b"")
_RECORDS = [
    disk.pack_header(blake3(b"hello").digest(), 5) + b"hello",
    disk.pack_header(bytes(34) + blake3(_FRAGMENT).digest(), len(_FRAGMENT)) + _FRAGMENT,
    disk.Extent(1, 4096, 5).encode(),
    Unsettled(b"token", b"gone", True).encode(),
    _HEAD.encode(),
    _HEAD._replace(tags={"a": "b"}, more={"x": [1]}).encode(),
    *(
        backup._encode(backup.VersionDescription("b", key, "v", False, {"a": [1]}, "0", 1), ["n"], b"salt")
        for key in (b"k", b"\xff")
    ),
]


@target(1 << 20, _RECORDS)
def records(data: bytes) -> None:
    """Records of chunks, of objects and of the backup are refused as damaged, or are what their bytes say."""
    resealed = data[:56] + blake3(data[:56]).digest(8) + data[64:]  # no fuzzer guesses a checksum
    for record in map(memoryview, (data, resealed)):
        if extent := disk.extent_of(record, 0, 0, len(record)):
            disk.claimed_name(record, extent.length)
            intact = blake3(bytes(record[64 : 64 + extent.length])).digest() == record[16:48]
            assert bool(disk.verified_name(record, extent.length)) == intact
            assert intact or not disk.found_name(record, extent)
    with suppress(ValueError):
        assert disk.Extent.decode(data).encode() == data
    with suppress(Corrupt):
        decode_head(data)
    if not refused(decoded := attempt(backup._decode, data)):
        assert backup._decode(backup._encode(*decoded, salt=b"")) == decoded


_FOLDER = names.folder_of("box", "a b/é%@/.".encode())
_CONTENT, _SENT = (
    names.Content(_FOLDER, 1_800_000_000_000_000, "a" * 16, ".age"),
    names.SizeAndHash(9, "c" * 16),
)
_FILES = (
    _CONTENT,
    names.Removal(names.folder_of("box", b"long/" * 50), 1, "null"),
    names.Record(
        _FOLDER, 2, "v" * 32, True, "b" * 16, _CONTENT, names.SizeAndHash(5, "d" * 32), _SENT, ".age"
    ),
    names.Record(_FOLDER, 2, "v" * 32, False, "b" * 16, None, None, _SENT, ""),
)


@target(1024, [*(file.name for file in _FILES), "../e\u0301//xl.meta"])
def backup_names(data: bytes) -> None:
    """As a name, it is ours only if we write it so (FILENAME-3). As a key, it has a safe folder that leads back to it."""
    name = data.decode(errors="surrogateescape")
    if (file := attempt(names.parse_name, name)) is not None:
        assert file.name == name and not {"", ".", ".."} & set(name.split("/"))
        if isinstance(file, names.Record) and file.content:
            assert names.parse_name(file.content.name) == file.content
    folder = names.folder_of("box", data)
    area, key, whole = names.key_of(folder)
    assert area == "box" and (key == data if whole else data.startswith(key))
    assert names.is_folder(folder) and len(folder.encode()) <= names.MAX_FOLDER_BYTES
    assert folder.startswith(names.prefix_of("box", data[: len(data) // 2]))
    assert not {"", ".", ".."} & set(folder[:-1].split("/"))
