"""Goal: private and empty folders, links, and names that clash come back safely, with each command that moves a tree."""

import itertools
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from atoll.client.content import partfiles
from atoll.client.model import META_PREFIX
from tests.support.api.fake_api import with_box
from tests.support.cli.foreign.disks import usual_umask, without_modes
from tests.support.cli.runner import Atoll
from tests.support.cli.trees import file, folder, link, read_tree, under_umask, write_tree
from tools.cli.data import sync_entries
from tools.clikit.localtree import LocalTree
from tools.clikit.permissions import after_mirroring

cluster = pytest.fixture(with_box)
umask = pytest.fixture(usual_umask, autouse=True)
UPLOADS = pytest.mark.parametrize("upload", [["sync"], ["put", "-r"], ["cp", "-r"]], ids=" ".join)
DOWNLOADS = pytest.mark.parametrize("download", [["sync"], ["get", "-r"], ["cp", "-r"]], ids=" ".join)
TREE = {
    ".": folder(0o750), "open": folder(), "open/a": file(), "private": folder(0o700), "private/a": file(),
    "empty": folder(), "fixed": folder(0o555), "fixed/a": file(), "to-a": link("open/a"), "dangling": link("gone"),
}  # fmt: skip


@pytest.fixture
def atoll(tmp_path, monkeypatch, cluster):
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use(cluster)
    return atoll


@UPLOADS
@DOWNLOADS
@pytest.mark.parametrize("place", ["s3://box", "s3://box/p"])
def test_a_tree_comes_back_as_it_went(atoll, upload, download, place):
    write_tree("src", TREE)
    assert atoll(*upload, "--links", "keep", "./src", place).code == 0
    assert atoll(*download, "--links", "keep", place, "./back").code == 0
    assert read_tree("back") == TREE


@pytest.mark.parametrize("copy", [["sync"], ["cp", "-r"], ["mv", "-r"]], ids=" ".join)
def test_the_mode_of_the_top_follows_a_copy_to_the_top_of_a_bucket_and_back(atoll, cluster, copy):
    assert atoll("mb", "other").code == 0
    write_tree("src", TREE)
    assert atoll("sync", "--links", "keep", "src", "box/p").code == 0
    assert atoll(*copy, "box/p", "other").code == atoll(*copy, "other", "box/q").code == 0
    assert atoll("sync", "--links", "keep", "box/q", "./back").code == 0 and read_tree("back") == TREE


def test_only_empty_and_private_folders_get_markers_and_links_have_the_form_of_rclone(atoll, cluster):
    write_tree("src", TREE)
    atoll("sync", "--links", "keep", "src", "box/p")
    held = cluster.buckets["box"]
    assert {key: one.meta[META_PREFIX + "mode"] for key, one in held.items() if key.endswith("/")} == {
        "p/": "040750", "p/empty/": "040755", "p/fixed/": "040555", "p/private/": "040700",
    }  # fmt: skip
    assert held["p/to-a.rclonelink"].data == b"open/a"


@DOWNLOADS
def test_a_folder_is_private_before_its_files_are_written(atoll, download, monkeypatch):
    write_tree(
        "src", {f"d{number}": folder(0o700) for number in range(20)} | {f"d{n}/a": file() for n in range(20)}
    )
    atoll("sync", "src", "box/p")
    create, modes = LocalTree.create, set()

    def creating(tree, parts, permissions):
        modes.add(Path("back", parts[0]).stat().st_mode & 0o777)
        return create(tree, parts, permissions)

    monkeypatch.setattr(LocalTree, "create", creating)
    assert atoll(*download, "s3://box/p", "./back").code == 0 and modes == {0o700}


@DOWNLOADS
def test_a_download_keeps_a_local_chmod(atoll, download):
    write_tree("src", {".": folder(), "d": folder(0o750), "d/a": file(b"1"), "b": file()})
    atoll("sync", "src", "box/p")
    write_tree(
        "back", {".": folder(0o700), "d": folder(0o700), "d/a": file(b"2", 0o600), "b": file(mode=0o600)}
    )
    assert atoll(*download, "s3://box/p", "./back").code == 0
    assert read_tree("back") == {
        ".": folder(0o700),
        "d": folder(0o700),
        "d/a": file(b"1", 0o600),
        "b": file(mode=0o600),
    }


def test_an_existing_top_is_made_private_unless_all_users_share_it(atoll):
    write_tree("src", {".": folder(0o700), "a": file()})
    atoll("sync", "src", "box/p")
    for mode, wanted, said in [
        (0o2755, 0o2700, "is now private"),
        (0o1777, 0o1777, "could not be made private"),
    ]:
        write_tree(top := f"top-{mode}", {".": folder(mode)})
        ran = atoll("get", "-r", "box/p", top)
        assert ran.code == 0 and ran.err.count(said) == 1 and read_tree(top)["."].mode == wanted


@DOWNLOADS
@pytest.mark.parametrize(("stored", "wanted"), [(0o700, 0o600), (0o750, 0o640), (0o711, 0o644)])
def test_the_files_of_a_folder_that_cannot_be_made_private_are_private_themselves(
    atoll, download, stored, wanted
):
    write_tree("src", {".": folder(stored), "a": file(b"new"), "d": folder(), "d/b": file()})
    atoll("sync", "src", "box/p")
    write_tree("shared", {".": folder(0o1777), "a": file(b"older", 0o664)})
    for _ in range(2):
        ran = atoll(*download, "s3://box/p", "./shared")
        assert ran.code == 0 and "could not be made private" in ran.err
        tree = read_tree("shared")
        assert (tree["a"], tree["d/b"]) == (file(b"new", wanted), file(mode=wanted))


@pytest.mark.parametrize(("mask", "edited"), [(0o022, 0o664), (0o077, 0o600)])
def test_the_umask_changes_a_stored_mode_only_to_keep_new_contents_private(atoll, mask, edited):
    write_tree("src", {".": folder(), "a": file(b"1", 0o664), "b": file(b"1", 0o664)})
    atoll("sync", "src", "box/p")
    with under_umask(mask):
        atoll("sync", "box/p", "./other")
        Path("other/a").write_text("edited")
        os.utime("other/b", (5, 5))
        assert atoll("sync", "other", "box/p").code == 0
    with under_umask(0o002):
        atoll("sync", "box/p", "./back")
    assert read_tree("back") == {".": folder(0o775), "a": file(b"edited", edited), "b": file(b"1", 0o664)}


@pytest.mark.parametrize(
    ("local", "stored", "of_file", "of_folder"),
    [(0o600, 0o755, 0o700, 0o700), (0o644, 0o755, 0o755, 0o744), (0o644, 0o600, 0o600, 0o600), (0o640, 0o555, 0o550, 0o540)],
)  # fmt: skip
def test_a_mirror_gets_no_new_reader(local, stored, of_file, of_folder):
    assert [after_mirroring(local, stored, is_folder=kind) for kind in (False, True)] == [of_file, of_folder]


@UPLOADS
def test_an_empty_mount_point_does_not_open_the_stored_folder(atoll, cluster, upload):
    write_tree("src", {"a": file(), "disk": folder(0o700), "disk/a": file()})
    write_tree("unmounted", {"a": file(), "disk": folder()})
    for top in ("./src", "./unmounted"):
        ran = atoll(*upload, top, "s3://box/p")
        assert ran.code == 0 and "warning" not in ran.err
    assert cluster.buckets["box"]["p/disk/"].meta[META_PREFIX + "mode"] == "040700"


@DOWNLOADS
def test_an_existing_top_stays_writable(atoll, download):
    write_tree("src", {".": folder(0o555), "a": file()})
    write_tree("home", {".": folder()})
    atoll("sync", "src", "box/p")
    assert atoll(*download, "s3://box/p", "./home").code == 0 and read_tree("home")["."] == folder()


def test_deleting_makes_a_read_only_folder_writable_and_removes_no_folder_through_a_link(atoll, monkeypatch):
    write_tree("src", {"a": file()})
    write_tree("outside", {"empty": folder()})
    write_tree("back", {"fixed": folder(0o555), "fixed/a": file(), "out": link("../outside")})
    atoll("sync", "src", "box/p")
    remove, modes = LocalTree.remove, []
    monkeypatch.setattr(
        LocalTree, "remove", lambda *given: modes.append(read_tree("back")["fixed"]) or remove(*given)
    )
    assert atoll("sync", "--delete", "box/p", "back").err.endswith("deleted 1\n")
    assert modes == [folder()] and not os.path.exists("back/fixed") and os.path.isdir("outside/empty")


def test_a_bucket_that_a_sync_has_emptied_can_be_removed(atoll):
    write_tree("src", {".": folder(0o700), "a": file()})
    atoll("sync", "src", "box")
    os.unlink("src/a")
    assert atoll("sync", "--delete", "-y", "src", "box").code == atoll("rb", "box").code == 0


@pytest.mark.parametrize(("old", "new"), [*itertools.permutations([file(), folder(), link("kept")], 2)])
def test_with_delete_each_kind_replaces_each_other(atoll, old, new):
    write_tree("src", {"kept": file(), "a": new})
    write_tree("back", {"a": old})
    for places in (("back", "box/p"), ("src", "box/p"), ("box/p", "back")):
        assert atoll("sync", "--delete", "--links", "keep", *places).code == 0
    assert read_tree("back") == read_tree("src")


def test_a_dry_run_names_what_is_deleted_when_a_folder_becomes_a_link(atoll):
    write_tree("src", {"a": file(), "g": link("a")})
    write_tree("back", {"g": folder(), "g/x": file(), "empty": folder()})
    atoll("sync", "--links", "keep", "src", "box/p")
    command = "sync", "--links", "keep", "--delete", "-o", "jsonl", "box/p", "./back"
    announced, done = (sorted(atoll(*command, *more).out.splitlines()) for more in (["-n"], []))
    assert announced == done and read_tree("back")["g"] == link("a")


def test_a_disk_without_modes_changes_no_marker(atoll, cluster, monkeypatch):
    write_tree("src", {"d": folder(0o700), "d/a": file()})
    atoll("sync", "src", "box/p")
    Path("src/d").chmod(0o755)
    without_modes(monkeypatch, atoll.home / "src")
    assert atoll("sync", "src", "box/p", "-o", "json").json == []


def test_a_source_with_only_folders_is_empty(atoll, cluster):
    write_tree("src", {".": folder(0o700), "a": file()})
    atoll("sync", "src", "box/p")
    write_tree("mount", {".": folder(), "lost+found": folder(0o700)})
    ran = atoll("sync", "--delete", "mount", "box/p")
    assert ran.code == 6 and "mount is empty" in ran.err and sorted(cluster.buckets["box"]) == ["p/", "p/a"]
    assert atoll("sync", "mount", "box/p").code == 0
    assert cluster.buckets["box"]["p/"].meta[META_PREFIX + "mode"] == "040700"


def test_a_marker_stays_as_long_as_its_folder_exists_on_either_side(atoll, cluster):
    write_tree("src", {"a": file(), "d": folder(0o700), "d/x.log": file(), "e": folder(), "f": folder()})
    atoll("sync", "src", "box/p")
    write_tree("next", {"a": file(), "e/new": file()})
    assert atoll("sync", "--delete", "--exclude", "*.log", "next", "box/p").code == 0
    assert sorted(cluster.buckets["box"]) == ["p/a", "p/d/", "p/d/x.log", "p/e/", "p/e/new"]


@UPLOADS
def test_a_refused_marker_is_a_warning(atoll, cluster, upload):
    write_tree("src", {"a": file(), "empty": folder()})
    cluster.refused.add("p/empty/")
    ran = atoll(*upload, "./src", "s3://box/p")
    assert ran.code == 0 and "warning: the empty or private folder src/empty" in ran.err
    cluster.refused |= {"q/a", "q/empty/"}
    assert atoll(*upload, "./src", "s3://box/q").code == 4


# --- links


@DOWNLOADS
def test_without_the_option_a_download_makes_no_link(atoll, download):
    write_tree("src", {"a": link("/etc")})
    atoll("sync", "--links", "keep", "src", "box/p")
    assert atoll(*download, "s3://box/p", "./back").code == 0
    assert read_tree("back") == {".": folder(), "a.rclonelink": file(b"/etc")}


@DOWNLOADS
def test_a_link_replaces_no_file_or_folder_and_nothing_is_written_through_it(atoll, download):
    write_tree("outside", {".": folder()})
    write_tree("links", {"d": link("../outside"), "f": link("../outside/f")})
    write_tree("files", {"d/a": file(), "f": file()})
    for top in ("links", "files"):
        atoll("sync", "--links", "keep", top, "box/p")
    for _ in range(2):
        ran = atoll(*download, "--links", "keep", "s3://box/p", "./back")
        assert ran.code == 7 and ran.err.count("in the way of this link") == 2
        assert read_tree("back") == read_tree("files") and read_tree("outside") == {".": folder()}


@DOWNLOADS
def test_a_download_names_the_links_that_lead_out_of_the_tree(atoll, download):
    write_tree("src", {"here": link("."), "via": link("here/.."), "root": link("/"), "d/in": link("../gone")})
    atoll("sync", "--links", "keep", "src", "box/p")
    ran = atoll(*download, "--links", "keep", "s3://box/p", "./back")
    assert ran.code == 0 and sorted(line.split()[2] for line in ran.err.splitlines() if "leads out" in line) == [
        "back/root", "back/via",
    ]  # fmt: skip


def test_a_file_with_the_suffix_of_a_link_is_refused_where_it_would_become_one(atoll, cluster):
    write_tree("src", {"a": file(), "b.rclonelink": file(b"/etc")})
    ran = atoll("sync", "--links", "keep", "src", "box/p")
    assert (
        ran.code == 7 and "would come back as a link" in ran.err and list(cluster.buckets["box"]) == ["p/a"]
    )


def test_skipped_and_excluded_links_stay_in_the_bucket(atoll, cluster):
    write_tree("src", {"a": file(), "b": link("a")})
    atoll("sync", "--links", "keep", "src", "box/p")
    assert atoll("sync", "--delete", "--links", "skip", "src", "box/p").code == 0
    os.unlink("src/b")
    assert atoll("sync", "--delete", "--links", "keep", "--exclude", "b", "src", "box/p").code == 0
    assert sorted(cluster.buckets["box"]) == ["p/a", "p/b.rclonelink"]


# --- names


@DOWNLOADS
@pytest.mark.parametrize("is_there", [False, True])
def test_a_folder_wins_over_an_empty_object_or_file(atoll, cluster, download, is_there, monkeypatch):
    monkeypatch.setattr(sync_entries, "LOOK_AHEAD", 1 if is_there else 1000)
    write_tree("empty", {"item": file(b"")})
    write_tree("src", {"item/a.jpg": file(), "item.txt": file()})
    for top in ("empty", "src"):
        atoll("put", "-r", top, "box/p")
    if is_there:
        write_tree("back", {"item": file(b"")})
    for command in [[*download, "s3://box/p", "./back"]] * 2 + [["sync", "--delete", "./back", "s3://box/p"]]:
        ran = atoll(*command)
        assert ran.code == 0 and ran.err.count("item is both a folder and an empty") == 1, ran.err
        assert read_tree("back") == read_tree("src") and "p/item" in cluster.buckets["box"]


@pytest.mark.parametrize("rest", ["", "/a"])
def test_sync_names_a_look_alike_and_changes_no_name(atoll, cluster, rest):
    linux, mac = f"Caf\u00e9{rest}", f"Cafe\u0301{rest}"
    write_tree("linux", {linux: file(b"1"), "Cafz/b": file()})
    write_tree("mac", {mac: file(b"2")})
    assert atoll("sync", "linux", "box/p").err.startswith("stored 2")
    for places in (("mac", "box/p"), ("box/p", "linux")):
        ran = atoll("sync", *places)
        assert ran.code == 0 and ran.err.count("look alike") == 1
    assert Path("linux", linux).read_text() + Path("linux", mac).read_text() == "12"
    again = atoll("sync", "box/p", "linux")
    assert again.code == 0 and "look alike" not in again.err


# --- interruptions


@pytest.mark.parametrize(
    "download", [["sync", "box/p"], ["get", "-r", "box/p"], ["get", "box/p/a"]], ids=" ".join
)
def test_a_download_removes_the_temporary_files_of_a_killed_one_but_not_of_a_running_one(atoll, download):
    write_tree("src", {"a": file()})
    atoll("sync", "src", "box/p")
    code = (
        "from pathlib import Path; from tools.clikit.localtree import LocalTree;"
        "LocalTree(Path('back')).create(['big']); print(flush=True); input()"
    )
    command = [sys.executable, "-c", f"import atoll.client; {code}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        assert atoll(*download, "./back").code == 0 and len(os.listdir("back")) == 2
        other.send_signal(signal.SIGKILL)
    os.unlink("back/a")
    assert atoll(*download, "./back").code == 0 and os.listdir("back") == ["a"]


def test_the_temporary_file_of_another_machine_is_removed_once_it_is_idle(tmp_path, monkeypatch):
    for name in (".atoll-0123456789abcdef.part", ".atoll-00000000_999999999_0123.part", "mine.part"):
        (tmp_path / name).touch()
    partfiles.remove_abandoned(str(tmp_path))
    assert len(os.listdir(tmp_path)) == 3
    monkeypatch.setattr(partfiles, "MAX_IDLE_S", -60)
    partfiles.remove_abandoned(str(tmp_path))
    assert os.listdir(tmp_path) == ["mine.part"]
