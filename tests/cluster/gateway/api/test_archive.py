"""Zip archives: other programs can read them, and every file system can keep their names."""

import io
import re
import subprocess
import time
import unicodedata
import zipfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.gateway.api.data.zips import Archive, Member, disk_names, plan, time_zone
from tests.support.effort import examples

PARTS = st.sampled_from(
    ["a", "A", "a.txt", "..", ".", "", "é", "e\u0301", "con", "x:y", "x?y", "a ", "a (2)", "\\", "\n"]
)
KEYS = st.lists(PARTS, min_size=1, max_size=4).map("/".join) | st.text(
    st.characters(exclude_categories=["Cs"]), min_size=1, max_size=300
)
TIME_US = 1_798_000_000_000_000


def made(files: dict[str, bytes]) -> bytes:
    """Create an archive of these files."""
    planned = plan([Member(name, len(data), TIME_US) for name, data in files.items()])
    contents = [planned.changed] * bool(planned.changed) + list(files.values())
    archive = Archive()
    out = []
    for member, data in zip(planned.members, contents, strict=True):
        out.append(archive.begin(member))
        archive.add(data)
        out += [data, archive.end()]
    whole = b"".join([*out, archive.close()])
    assert len(whole) == planned.length
    return whole


@settings(max_examples=examples(300), deadline=None)
@given(st.lists(KEYS, unique=True, max_size=12))
def test_any_keys_become_distinct_names_that_every_file_system_accepts(keys: list[str]) -> None:
    """Goal: any keys become names that no file system refuses or mixes up, and that do not lead out of the folder where they
    are unpacked. Names without such problems stay as they are."""
    names = disk_names(keys)
    files = [name for name, key in zip(names, keys, strict=True) if not key.endswith("/")]
    folders = {"/".join(name.split("/")[:depth]) for name in names for depth in range(1, name.count("/") + 1)}

    def on_disk(name: str) -> str:
        return unicodedata.normalize("NFD", name.casefold())

    places = {on_disk(name) for name in files}
    assert len(places) == len(files) and not places & {on_disk(folder) for folder in folders}
    for name, key in zip(names, keys, strict=True):
        assert name.endswith("/") == key.endswith("/")
        for part in name.removesuffix("/").split("/"):
            assert part.strip(". ") and not re.search(r'[\x00-\x1f<>:"|?*\\]', part)
            assert not part.endswith((".", " ")) and len(part.encode()) <= 255
    if (
        len(keys) == 1
        and re.fullmatch(r"[a-z/]*[a-z]", keys[0])
        and "//" not in keys[0]
        and keys[0][0] != "/"
    ):
        assert names == keys or "con" in keys[0].split("/")


@pytest.mark.parametrize(
    ("zone", "seconds", "shown"),
    [
        ("Europe/Berlin", 1_593_597_600, (2020, 7, 1, 12, 0, 0)),
        ("Europe/Berlin", 1_577_876_400, (2020, 1, 1, 12, 0, 0)),
        ("America/New_York", 315_532_800, (1980, 1, 1, 0, 0, 0)),  # 1979 there, which the format lacks
        *((unknown, 1_593_597_600, None) for unknown in ("", "Mars/Olympus", "Europe", "../UTC", "\0")),
    ],
)
def test_the_basic_time_is_local_and_the_extended_one_is_utc(zone, seconds, shown) -> None:
    archive = Archive(time_zone(zone))
    whole = archive.begin(Member("a", 0, seconds * 10**6)) + archive.end() + archive.close()
    (member,) = zipfile.ZipFile(io.BytesIO(whole)).infolist()
    assert member.date_time == (shown or time.localtime(seconds)[:6])
    assert member.extra.endswith(seconds.to_bytes(4, "little"))


def test_other_programs_read_an_archive(tmp_path: Path) -> None:
    """Goal: other programs find the right names, times, bytes and empty folders. A list in the archive says which names were
    changed."""
    files = {
        "a/b.txt": b"one",
        "a/B.txt": b"two",
        "../up": b"three",
        "päper": b"",
        "empty/": b"",
        "a": b"x" * 70_000,
    }
    whole = made(files)
    with zipfile.ZipFile(io.BytesIO(whole)) as found:
        assert found.testzip() is None
        names = found.namelist()
        assert names[1:] == ["a/b.txt", "a/B (2).txt", "._/up", "päper", "empty/", "a (2)"]
        assert [found.read(name) for name in names[1:]] == list(files.values())
        told = found.read(names[0]).decode()
        assert "a (2)\r\n    was “a”" in told and "“../up”" in told and "päper" not in told
        assert found.infolist()[0].date_time[0] == 2026
    (tmp_path / "a.zip").write_bytes(whole)
    subprocess.run(["unzip", "-tq", tmp_path / "a.zip"], check=True, capture_output=True)


@pytest.mark.slow
def test_an_archive_can_hold_more_than_65535_files() -> None:
    """Goal: an archive can have more than 65,535 files, the limit of the plain format, and also none."""
    whole = made({f"{number}": b"" for number in range(65_600)})
    with zipfile.ZipFile(io.BytesIO(whole)) as found:
        assert len(found.infolist()) == 65_600
    assert len(made({})) == 22


@pytest.mark.slow
def test_file_sizes_and_offsets_can_exceed_4_gib(tmp_path: Path) -> None:
    """Goal: a file, and its position in the archive, may exceed 4 GiB, the limit of the plain format."""
    size, piece = 2**32 + 5, bytes(2**24)
    planned = plan([Member("large", size, TIME_US), Member("small", 3, TIME_US)])
    archive = Archive()
    path = tmp_path / "large.zip"
    with path.open("wb") as out:
        out.write(archive.begin(planned.members[0]))
        for at in range(0, size, len(piece)):
            archive.add(piece[: size - at])
        out.seek(size, 1)  # a hole, which reads as zeros and takes no space
        out.write(archive.end() + archive.begin(planned.members[1]) + b"abc")
        archive.add(b"abc")
        out.write(archive.end() + archive.close())
    assert path.stat().st_size == planned.length
    with zipfile.ZipFile(path) as found:
        assert [one.file_size for one in found.infolist()] == [size, 3]
        assert found.read("small") == b"abc"
    subprocess.run(["unzip", "-tq", path], check=True, capture_output=True)
