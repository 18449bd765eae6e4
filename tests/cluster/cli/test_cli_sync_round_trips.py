"""Goal: two machines that sync one tree get the same files, folders and links. A round trip without a change writes
nothing, and no download lets anybody read what they could not read at the source.

The machines have generated umasks and trees. `test_cli_sync_law.py` has the law of one run, on all kinds of disks.
"""

import os
import shutil
from pathlib import Path, PurePosixPath

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.api.fake_api import with_box
from tests.support.cli.runner import Atoll
from tests.support.cli.trees import Tree, file, folder, link, read_tree, under_umask, write_tree
from tests.support.effort import examples
from tools.cli.data import sync

cluster = pytest.fixture(with_box)

NAMES = ["a", "a.txt", "a/b", "a/b/c", "d", "d/e", "d/x", "d-", "Caf\u00e9", "Cafe\u0301", "Caf\u00e9/x"]
FOLDERS = st.builds(folder, st.sampled_from([0o755, 0o755, 0o775, 0o700, 0o750, 0o711, 0o555]))
NODES = st.one_of(
    st.builds(
        file,
        st.sampled_from([b"1", b"2", b"33"]),
        st.sampled_from([0o644, 0o664, 0o600, 0o640, 0o755, 0o444]),
    ),
    FOLDERS,
    st.builds(link, st.sampled_from(["a", "gone", "..", "/"])),
)
UMASKS = st.sampled_from([0o022, 0o002, 0o027, 0o077])


@st.composite
def trees(draw, names=NAMES) -> Tree:
    tree = draw(st.dictionaries(st.sampled_from(names), NODES, max_size=6)) | {"kept": file()}
    return tree | {
        str(above): draw(FOLDERS) for name in sorted(tree) for above in PurePosixPath(name).parents
    }


def readers(tree: Tree) -> set[tuple[str, str]]:
    """Who can read which file or folder."""
    return {
        (who, name)
        for who, read, enter in (("group", 0o040, 0o010), ("others", 0o004, 0o001))
        for name, node in tree.items()
        if node.mode & read and all(tree[str(above)].mode & enter for above in PurePosixPath(name).parents)
    }


def check_download(source: Tree, before: Tree, after: Tree, *, has_all_modes: bool = True) -> None:
    assert {name: node[:2] for name, node in after.items()} == {
        name: node[:2] for name, node in source.items()
    }
    assert not has_all_modes or readers(after) <= readers(source)
    for name, node in after.items():
        if name in before and before[name].kind == node.kind:
            assert not node.mode & 0o066 & ~before[name].mode, f"{name} has got rights"
        elif has_all_modes and node.kind != "link":
            assert node.mode & 0o700 == source[name].mode & 0o700, name


def remove(top: str) -> None:
    for path, _, _ in os.walk(top):
        os.chmod(path, 0o700)
    shutil.rmtree(top)


@settings(max_examples=examples(120), suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_two_machines_agree_on_a_tree(cluster, tmp_path_factory, data):
    umasks = {"./one": data.draw(UMASKS), "./two": data.draw(UMASKS)}
    place = data.draw(st.sampled_from(["box", "box/p"]))
    cluster.buckets["box"].clear()
    cluster.has_batches = data.draw(st.booleans())

    def run(*places: str) -> list:
        with under_umask(next(umasks[name] for name in places if name in umasks)):
            ran = atoll("sync", "--delete", "--links", "keep", *places, "-o", "json")
        assert ran.code == 0, ran.err
        return ran.json

    def round_trip() -> list:
        return [*run("./two", place), *run(place, "./one"), *run("./one", place), *run(place, "./two")]

    with pytest.MonkeyPatch.context() as patch:
        atoll = Atoll(tmp_path_factory.mktemp("trips"), patch)
        atoll.use(cluster)
        patch.setattr(sync, "MAX_KEPT", data.draw(st.sampled_from([sync.MAX_KEPT, 0])))
        write_tree("one", source := data.draw(trees()))
        run("./one", place)
        run(place, "./two")
        check_download(source, {}, first := read_tree("two"))
        if umasks["./one"] == 0o022:
            with under_umask(umasks["./two"]):
                assert atoll("get", "-r", "--links", "keep", place, "got").code == 0
            assert read_tree("got") == first
        assert round_trip() == [] and (read_tree("one"), read_tree("two")) == (source, first)

        # The owner of a read-only folder cannot delete in it. A chmod that equals the umask's effect may go unseen.
        for name, node in first.items():
            if node.kind == "folder":
                Path("two", name).chmod(node.mode | 0o700)
        remove("one")
        write_tree("one", source := data.draw(trees([*(name for name in NAMES if name in first), "d/x"])))
        umasks["./one"] = data.draw(st.sampled_from([umasks["./one"], 0o000]))
        run("./one", place)
        run(place, "./two")
        check_download(source, first, read_tree("two"), has_all_modes=not umasks["./one"])
        round_trip()  # which may store narrower modes once
        assert round_trip() == []
