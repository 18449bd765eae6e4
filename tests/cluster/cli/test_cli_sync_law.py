"""Goal: after exit code 0, the target of `atoll sync` equals the source in contents, and in times and modes as far as it
can store them. What is excluded or skipped is untouched, and a second run reads no contents.

Both trees are generated. The one premise is that of the manual: two files of one name and size, whose times are equal on
the disk's clock, have the same content.
"""

import os
import re
from dataclasses import dataclass, replace
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from atoll.client.model import META_PREFIX
from atoll.client.sync import Client
from tests.support.api.fake_api import FakeCluster, with_box
from tests.support.cli.foreign.disks import coarse, folding, usual_umask, without_modes
from tests.support.cli.runner import Atoll
from tests.support.effort import examples
from tools.cli.data import sync

cluster = pytest.fixture(with_box)
umask = pytest.fixture(usual_umask)

SECOND_NS = 10**9
EVEN_NS = 1_700_000_000 * SECOND_NS
NAMES = ["a", "A", "a/b", "d/x", "D/x", "d/X", "d/x.log", "d/e/f", "d-", "x.log"]
EXCLUDED = {
    "*.log": r".*\.log",
    "/*.log": r"[^/]*\.log",
    "/d/": r"d/.*",
    "A": r"A",
    "d/**/f": r"d/e/f",
}
"""Patterns, each with those of NAMES that it stands for."""


@dataclass(frozen=True)
class File:
    content: bytes
    time_ns: int
    mode: int


Tree = dict[str, File]


@dataclass(frozen=True)
class Disk:
    precision_ns: int
    ignores_case: bool
    has_modes: bool

    def imitate(self, patch: pytest.MonkeyPatch, root: Path) -> None:
        coarse(patch, root, self.precision_ns)
        if self.ignores_case:
            folding(patch, root, str.lower)
        if not self.has_modes:
            without_modes(patch, root)

    def keeps(self, file: File) -> File:
        time_ns = file.time_ns - file.time_ns % self.precision_ns
        return File(file.content, time_ns, file.mode if self.has_modes else 0o755)


EXACT = Disk(1, ignores_case=False, has_modes=True)


@dataclass(frozen=True)
class Case:
    source: Tree
    target: Tree
    disk: Disk
    link: str | None
    """The name of a dangling link in the local folder, which is skipped."""
    exclude: str | None
    delete: bool

    def is_left_out(self, name: str) -> bool:
        if self.exclude and re.fullmatch(EXCLUDED[self.exclude], name):
            return True
        return self.link in paths_to(name)

    def arguments(self) -> list[str]:
        arguments = ["--delete", "--yes"] if self.delete else []
        if self.link:
            arguments += ["--links", "skip"]
        if self.exclude:
            arguments += ["--exclude", self.exclude]
        return arguments


def paths_to(name: str) -> list[str]:
    return [name[: slash.start()] for slash in re.finditer("/|$", name)]


def collide(one: str, other: str, disk: Disk) -> bool:
    """Whether the disk cannot have both of these files."""
    if one != other and (one in paths_to(other) or other in paths_to(one)):
        return True
    folders = zip(paths_to(one), paths_to(other), strict=False)
    return disk.ignores_case and any(a != b and a.lower() == b.lower() for a, b in folders)


def fitting(tree: Tree, disk: Disk, link: str | None = None) -> Tree:
    """As much of the tree as the disk can hold beside the link."""
    kept: Tree = {}
    for name, file in tree.items():
        if name != link and not any(collide(name, other, disk) for other in [*kept, link or name]):
            kept[name] = disk.keeps(file)
    return kept


FILES = st.builds(
    File,
    st.sampled_from([b"1", b"2", b"33"]),
    st.sampled_from(
        [EVEN_NS + later for later in (0, SECOND_NS, 1, 10**7, 3 * SECOND_NS // 2, 2 * SECOND_NS)]
    ),
    st.sampled_from([0o644, 0o600, 0o755, 0o666]),
)
TREES = st.dictionaries(st.sampled_from(NAMES), FILES, min_size=2, max_size=6)
DISKS = st.builds(Disk, st.sampled_from([1, 10**7, SECOND_NS, 2 * SECOND_NS]), st.booleans(), st.booleans())


@st.composite
def cases(draw: st.DrawFn, direction: str) -> Case:
    disk = EXACT if direction == "across" else draw(DISKS)
    link = None if direction == "across" else draw(st.sampled_from([None, None, "a", "d", "d/e"]))
    source = fitting(draw(TREES), *((disk, link) if direction == "up" else (EXACT,)))
    earlier = {name: draw(FILES) for name in source if draw(st.booleans())}
    target = fitting(earlier | draw(TREES), *((disk, link) if direction == "down" else (EXACT,)))
    for name in source.keys() & target.keys():
        new, old = disk.keeps(source[name]), disk.keeps(target[name])
        if (len(new.content), new.time_ns) == (len(old.content), old.time_ns):
            target[name] = replace(target[name], content=new.content)
    return Case(source, target, disk, link, draw(st.sampled_from([None, *EXCLUDED])), draw(st.booleans()))


def write(root: Path, tree: Tree) -> None:
    root.mkdir()
    for name, file in tree.items():
        (path := root / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(file.content)
        path.chmod(file.mode)
        os.utime(path, ns=(file.time_ns, file.time_ns))


def create(atoll: Atoll, place: str, tree: Tree, link: str | None) -> None:
    if place == "./disk":
        write(Path(place), tree)
        if link:
            Path(place, link).parent.mkdir(exist_ok=True)
            Path(place, link).symlink_to("gone")
    else:
        write(staged := Path(f"staged-{Path(place).name}"), tree)
        assert atoll("put", "-r", str(staged), place).code == 0


def read(cluster: FakeCluster, place: str) -> Tree:
    if place == "./disk":
        return {
            path.relative_to(place).as_posix(): File(
                path.read_bytes(), path.stat().st_mtime_ns, path.stat().st_mode & 0o7777
            )
            for path in Path(place).rglob("*")
            if path.is_file()
        }
    prefix = place.removeprefix("box/") + "/"
    return {
        key.removeprefix(prefix): File(
            one.data,
            int(Decimal(one.meta[META_PREFIX + "mtime"]) * SECOND_NS),
            int(one.meta[META_PREFIX + "mode"], 8) & 0o7777,
        )
        for key, one in cluster.buckets["box"].items()
        if key.startswith(prefix) and not key.endswith("/")
    }


def check_law(case: Case, direction: str, after: Tree) -> None:
    copied = {name: case.disk.keeps(file) for name, file in case.source.items() if not case.is_left_out(name)}
    untouched = {
        name: file
        for name, file in case.target.items()
        if name not in copied and (case.is_left_out(name) or not case.delete)
    }
    assert {name: file for name, file in after.items() if name not in copied} == untouched
    for name, file in copied.items():
        copy = case.disk.keeps(after[name])
        assert (copy.content, copy.time_ns) == (file.content, file.time_ns), name
        if case.disk.has_modes:
            respelled = [
                old
                for key, old in case.target.items()
                if case.disk.ignores_case and key.lower() == name.lower()
            ]
            modes = {mode_after(direction, file.mode, old) for old in (case.target.get(name), *respelled)}
            assert copy.mode in modes, name


def mode_after(direction: str, source: int, before: File | None) -> int:
    if direction != "down":
        is_only_masked = direction == "up" and before and source == before.mode & ~0o022
        return before.mode if is_only_masked else source
    if before is None:
        return source & ~0o022
    others = before.mode & source & 0o066
    return source & 0o700 | others | source & (others & 0o044) >> 2


def may_fail(case: Case, direction: str) -> bool:
    """Whether a name that must arrive, or be deleted, collides with one that stays. Otherwise the run must succeed."""
    wanted = [name for name in case.source if not case.is_left_out(name)]
    links = [case.link] if case.link else []
    if direction == "down":
        staying = [name for name in case.target if case.is_left_out(name) or not case.delete]
        return any(
            collide(name, other, case.disk) for name in wanted for other in [*wanted, *staying, *links]
        )
    spelled = [*case.source, *case.target, *links]
    surplus = [name for name in case.target if name not in case.source and case.delete]
    return case.disk.ignores_case and any(
        collide(name, other, case.disk) for name in surplus for other in spelled
    )


PLACES = {"up": ("./disk", "box/t"), "down": ("box/s", "./disk"), "across": ("box/s", "box/t")}


@pytest.mark.usefixtures("umask")
@pytest.mark.parametrize("direction", PLACES)
@settings(max_examples=examples(400), suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_after_exit_code_0_the_target_equals_the_source(
    cluster: FakeCluster, tmp_path_factory: pytest.TempPathFactory, direction: str, data: st.DataObject
) -> None:
    case, (source, target) = data.draw(cases(direction)), PLACES[direction]
    cluster.buckets["box"].clear()
    cluster.has_batches = data.draw(st.booleans())
    with pytest.MonkeyPatch.context() as patch:
        atoll = Atoll(tmp_path_factory.mktemp("law"), patch)
        atoll.use(cluster)
        create(atoll, source, case.source, case.link)
        create(atoll, target, case.target, case.link)
        patch.setattr(sync, "MAX_KEPT", data.draw(st.sampled_from([sync.MAX_KEPT, 0])))
        case.disk.imitate(patch, atoll.home / "disk")

        ran = atoll("sync", *case.arguments(), source, target)
        after = read(cluster, target)
        assert read(cluster, source) == case.source
        assert all(after.get(name) == file for name, file in case.target.items() if case.is_left_out(name))
        assert case.link is None or os.readlink(f"disk/{case.link}") == "gone"
        if ran.code:
            assert ran.code == 7 and may_fail(case, direction), ran.err
            return
        check_law(case, direction, after)

        for method in ("put", "get", "copy", "same_bytes"):
            patch.setattr(Client, method, Mock(side_effect=AssertionError(f"{method} in the second run")))
        assert atoll("sync", *case.arguments(), source, target).code == 0 and read(cluster, target) == after
