"""Goal: the commands for buckets and objects work as docs/use.md says, with their exit codes and output streams."""

import hashlib
import json
import os
import random
import signal
import sys
import threading
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.client.content import bodies
from atoll.client.content.mediatypes import type_of
from atoll.client.model import META_PREFIX as META
from peer.base.filetimes import mtime_text
from tests.support.api.fake_api import FakeCluster, fake_cluster
from tests.support.cli.runner import Atoll
from tools.clikit import progress
from tools.clikit.output import json_text
from tools.clikit.parallel import terminable


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> Atoll:
    home = tmp_path / "home"
    home.mkdir()
    atoll = Atoll(home, monkeypatch)
    atoll.use(cluster)
    return atoll


def tree(root: Path) -> dict[str, bytes]:
    """Return every file below a folder, by relative path."""
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def make_tree(root: Path) -> dict[str, bytes]:
    rng = random.Random(5)
    for name, size in {"a": 0, "b/c": 10, "b/d.txt": 70_000, "b/e/f": 300_000, "ü x": 5, "b-": 3}.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(rng.randbytes(size))
    return tree(root)


def test_mb_ls_and_rb_manage_buckets_with_an_exit_code_for_each_error(atoll: Atoll) -> None:
    """Goal: mb, ls and rb print data to stdout and messages to stderr, and their exit codes tell the kinds of errors
    apart."""
    made = atoll("mb", "photos", "--shards", "8")
    assert (made.code, made.out) == (0, "") and "made" in made.err
    assert "yours already" in atoll("mb", "photos").err
    assert atoll("ls", "-o", "name").out == "photos\n"
    assert atoll("-o", "json", "ls").json[0]["shards"] == 8
    assert "photos" in atoll("ls").out and atoll("stat", "photos").code == 0
    assert atoll("mb", "NO").code == 2
    missing = atoll("rb", "nobody")
    assert missing.code == 3 and "atoll mb" in missing.err
    atoll("put", "-", "photos/k", stdin=b"x")
    assert atoll("rb", "photos").code == 6
    assert atoll("rm", "photos/k").code == 0
    assert atoll("rb", "photos").code == 0


def test_ls_applies_limit_and_after_to_buckets(atoll: Atoll) -> None:
    """Goal: without a bucket, --after and --limit select among the names of the buckets."""
    for name in ("ccc", "aaa", "bbb"):
        atoll("mb", name)
    assert atoll("ls", "--limit", "2", "-o", "name").lines == ["aaa", "bbb"]
    assert atoll("ls", "--after", "aaa", "-o", "name").lines == ["bbb", "ccc"]
    assert atoll("ls", "--after", "b", "--limit", "1", "-o", "name").lines == ["bbb"]
    assert atoll("ls", "--after", "ccc", "-o", "json").json == []


def test_put_stat_cat_get_and_rm_work_on_single_objects(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: put, stat, cat, get and rm work for one object, with files, folders and streams."""
    atoll("mb", "box")
    file = tmp_path / "page.html"
    file.write_bytes(b"<p>" * 50_000)
    stored = atoll("put", str(file), "box", "-o", "jsonl", "--meta", "who=me")
    assert stored.code == 0 and stored.json["key"] == "page.html" and "stored 1 object" in stored.err
    told = atoll("stat", "box/page.html", "-o", "json").json
    kept = {"who": "me", "mtime": mtime_text(file.stat().st_mtime_ns), "mode": f"0{file.stat().st_mode:o}"}
    kept["md5chksum"] = b64encode(hashlib.md5(file.read_bytes()).digest()).decode()
    assert (told["size"], told["content_type"], told["metadata"]) == (150_000, "text/html", kept)
    packed = ("--header", "content-encoding: gzip", "--header", "Cache-Control:max-age=60")
    assert atoll("put", str(file), "box/packed", *packed).code == 0
    told = atoll("stat", "box/packed", "-o", "json").json
    assert (told["content_encoding"], told["cache_control"]) == ("gzip", "max-age=60")
    assert "content-encoding" in atoll("stat", "box/packed").out
    refused = atoll("put", str(file), "box/packed", "--header", "Server: mine")
    assert refused.code == 2 and "content-disposition" in refused.err
    assert atoll("rm", "box/packed").code == 0
    assert atoll("put", str(file), "box/dir/").code == 0
    assert atoll("put", str(file), "box/other").code == 0
    assert atoll("ls", "box", "-o", "name").lines == ["dir/", "other", "page.html"]
    assert atoll("ls", "box/dir/", "-o", "name").lines == ["dir/page.html"]
    assert atoll("cat", "box/other", "box/other").raw == file.read_bytes() * 2
    assert atoll("get", "box/other", "-").raw == file.read_bytes()
    assert atoll("get", "box/other").code == 0 and (atoll.home / "other").read_bytes() == file.read_bytes()
    assert atoll("get", "box/dir/page.html", f"{tmp_path}/").code == 0
    assert atoll("get", "box/other", str(tmp_path / "named")).code == 0
    assert (tmp_path / "named").stat().st_size == 150_000
    assert oct((tmp_path / "named").stat().st_mode)[-3:] == oct(0o666 & ~current_umask())[-3:]
    for line, code in {"get box/nix": 3, "cat box/nix": 3, "stat box/nix": 3, "rm box/nix": 3}.items():
        assert atoll(*line.split()).code == code
    assert not (atoll.home / "nix").exists() and not list(atoll.home.glob(".atoll-*"))
    assert atoll("rm", "-f", "box/nix").code == 0
    assert atoll("rm", "box/other", "box/nix").code == 7
    assert atoll("put", str(file), "box/page.html", "--if-none-match", "*").code == 6
    assert atoll("put", str(tmp_path / "missing"), "box/k").code == 3


def current_umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask


def test_a_tree_is_stored_and_fetched_byte_for_byte(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `put -r DIR B/P` stores the files of DIR below P/, and `get -r` brings them back byte for byte."""
    wanted = make_tree(tmp_path / "src")
    atoll("mb", "box")
    stored = atoll("put", "-r", str(tmp_path / "src"), "box/p", "--jobs", "3")
    assert stored.code == 0 and f"stored {len(wanted)} objects" in stored.err
    assert sorted(cluster.buckets["box"]) == sorted(f"p/{name}" for name in wanted)
    assert all(any(m == "PUT" for m, _ in peer.seen) for peer in cluster.peers)
    assert atoll("get", "-r", "box/p", str(tmp_path / "back")).code == 0
    assert tree(tmp_path / "back") == wanted
    assert atoll("put", "-r", str(tmp_path / "src"), "box").code == 0
    assert "b/e/f" in cluster.buckets["box"]
    assert atoll("ls", "-r", "box/p/b", "-o", "name").lines == ["p/b-", "p/b/c", "p/b/d.txt", "p/b/e/f"]
    assert atoll("ls", "-r", "box/p/b", "-o", "json").json[0]["key"] == "p/b-"
    limited = atoll("ls", "-r", "box", "--limit", "2", "--after", "b-", "-o", "jsonl").lines
    assert [json.loads(line)["key"] for line in limited] == ["b/c", "b/d.txt"]


def test_a_transfer_continues_through_other_peers_until_all_are_dead(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: a transfer goes on through other peers when one dies. When all are dead the command exits with 5."""
    wanted = make_tree(tmp_path / "src")
    atoll("mb", "box")
    cluster.peers[0].kill()
    cluster.peers[1].plan("lose-answer", "503", "drop")
    assert atoll("put", "-r", str(tmp_path / "src"), "box/p").code == 0
    cluster.peers[1].kill()
    cluster.peers[2].plan("cut-body", "cut-body", "503")
    assert atoll("get", "-r", "box/p", str(tmp_path / "back")).code == 0
    assert tree(tmp_path / "back") == wanted
    cluster.peers[2].kill()
    for line in ("ls box", "cat box/a", f"put {tmp_path}/src/a box/a", f"get -r box/p {tmp_path}/none"):
        gone = atoll(*line.split())
        assert gone.code == 5 and "no peer answers" in gone.err and "atoll dev" in gone.err
    assert atoll("health").code == 11


def test_put_names_the_files_it_cannot_store_and_stores_the_others(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: files that cannot be stored are named, the others are stored, and the exit code is 7. If two files would get one
    key, nothing is stored."""
    source = tmp_path / "src"
    wanted = make_tree(source)
    (source / "loop").symlink_to(source)
    (source / "dangling").symlink_to(source / "nowhere")
    (source / "linked").symlink_to(source / "b/c")
    os.mkfifo(source / "pipe")
    with open(os.fsencode(source) + b"/bad\xff", "wb") as odd:
        odd.write(b"x")
    atoll("mb", "box")
    partly = atoll("put", "-r", str(source), "box/p")
    assert partly.code == 7
    for name in ("loop", "dangling", "pipe", "bad"):
        assert name in partly.err
    assert {key[2:] for key in cluster.buckets["box"]} == {*wanted, "linked"}
    (tmp_path / "more" / "b").mkdir(parents=True)
    (tmp_path / "more" / "b" / "c").write_bytes(b"another")
    before = dict(cluster.buckets["box"])
    clash = atoll("put", "-r", str(source), str(tmp_path / "more"), "box/p")
    assert clash.code == 2 and "would get the same key: b/c" in clash.err
    alike = atoll(
        "put", str(source / "a"), str(tmp_path / "more" / "b" / "c"), str(source / "b" / "c"), "box/"
    )
    assert alike.code == 2 and "would get the same key: c" in alike.err and cluster.buckets["box"] == before
    for refused in ("put src box", "put -r", "put - x box", "put a b/"):
        assert atoll(*refused.split()).code in (2, 3)


def test_a_recursive_get_never_writes_outside_its_folder(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `get -r` names and skips keys that cannot be files below DIR and exits with 7. It does not write through links
    that lead out of DIR."""
    outside, inside = tmp_path / "outside", tmp_path / "inside"
    outside.mkdir()
    inside.mkdir()
    (inside / "link").symlink_to(outside)
    (inside / "file").symlink_to(outside / "victim")
    (outside / "victim").write_bytes(b"precious")
    (inside / "folder").mkdir()
    bad = [
        "../escape",
        "/lead",
        "a//b",
        "x/./y",
        "x/../../z",
        "link/in",
        "f",
        "f/below",
        "folder",
        "n" * 256,
        "end/",
    ]
    good = ["a", "b/c", "file", "%2e%2e/x", "f-"]
    atoll("mb", "box")
    for key in [*bad, *good]:
        assert atoll("put", "-", f"box/p/{key}", stdin=key.encode()).code == 0 or key.endswith("/")
    bad.remove("f")  # it comes first and becomes a file, so `f/below` cannot be written
    bad.remove("end/")
    fetched = atoll("get", "-r", "box/p", str(inside))
    assert fetched.code == 7
    for key in bad:
        assert f"p/{key}: not written" in fetched.err
    assert tree(outside) == {"victim": b"precious"}
    assert {name: data for name, data in tree(inside).items() if name != "link"} == {
        name: name.encode() for name in [*good, "f"]
    }
    assert sorted(path.name for path in tmp_path.iterdir()) == ["home", "inside", "outside"]
    assert not list(inside.rglob(".atoll-*"))


def test_a_target_without_a_bucket_is_refused_before_any_request(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: a target that is empty or begins with `/` is refused before any request is sent."""
    (tmp_path / "f").write_bytes(b"x")
    for command in (
        ("ls",), ("stat",), ("cat",), ("rm",), ("rm", "-r"), ("get",), ("put", str(tmp_path / "f")), ("ring", "lookup"),
    ):  # fmt: skip
        for target in ("/box/k", "/", *(("",) if command != ("ls",) else ())):
            refused = atoll(*command, target)
            assert refused.code == 2 and "write BUCKET/KEY" in refused.err, (command, target)
    assert not cluster.seen


def test_getting_a_missing_object_exits_with_3_and_creates_no_folder(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: a `get` of a missing object exits with 3 and creates no folder. Errors name the file in the way, and not the
    temporary file."""
    atoll("mb", "box")
    atoll("put", "-", "box/k", stdin=b"x")
    new = tmp_path / "new"
    for line in (f"get box/nix {new}/f", f"get -r box/nix {new}", f"get -r no-bucket {new}", "rm -r box/nix"):
        missing = atoll(*line.split())
        assert missing.code == 3 and not new.exists(), line
    assert "there is nothing below box/nix/" in atoll("get", "-r", "box/nix", str(new)).err
    assert atoll("rm", "-r", "-f", "box/nix").code == 0
    for line in ("stat no-bucket/k", "rm no-bucket/k"):
        assert "atoll mb" in atoll(*line.split()).err
    assert "has no object 'nix'" in atoll("stat", "box/nix").err
    assert atoll("get", "box/k", f"{new}/deep/f").code == 0 and (new / "deep" / "f").read_bytes() == b"x"
    blocked = atoll("get", "-r", "box", str(new / "deep" / "f"))
    assert blocked.code == 2 and "a file has that name" in blocked.err
    assert "a file has that name" in atoll("get", "box/k", str(new / "deep" / "f" / "x")).err
    nowhere = atoll("get", "box/k", "/proc/nowhere")
    assert nowhere.code == 3 and "/proc/nowhere: " in nowhere.err and ".atoll" not in nowhere.err
    atoll("mb", "empty")
    assert atoll("get", "-r", "empty", str(tmp_path / "none")).code == 0 and (tmp_path / "none").is_dir()


def test_put_prints_the_stored_objects_as_json_even_if_some_files_fail(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: `put -o json` prints one array of the stored objects, also if some files could not be stored."""
    make_tree(tmp_path / "src")
    (tmp_path / "src" / "loop").symlink_to(tmp_path)
    atoll("mb", "box")
    partly = atoll("put", "-r", str(tmp_path / "src"), "box", "-o", "json")
    assert partly.code == 7 and {row["key"] for row in partly.json} >= {"a", "b/c"}
    assert len(atoll("put", "-r", str(tmp_path / "src"), "box", "-o", "jsonl").lines) == len(partly.json) == 6
    (tmp_path / "none").mkdir()
    assert atoll("put", "-r", str(tmp_path / "none"), "box", "-o", "json").json == []


def test_a_recursive_rm_removes_nothing_without_confirmation(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `rm -r` asks first. Without a yes it removes nothing and exits with 6."""
    make_tree(tmp_path / "src")
    atoll("mb", "box")
    atoll("put", "-r", str(tmp_path / "src"), "box/p")
    refused = atoll("rm", "-r", "box/p")
    assert refused.code == 6 and "Remove 6 objects" in refused.err and len(cluster.buckets["box"]) == 6
    assert atoll("rm", "-r", "box/p", "--no-input").code == 6
    assert atoll("rm", "-r", "box/p/b", "--yes").code == 0
    assert sorted(cluster.buckets["box"]) == ["p/a", "p/b-", "p/ü x"]
    assert atoll("-y", "rm", "-r", "box").code == 0 and not cluster.buckets["box"]
    assert sum(method == "DELETE" for method, _ in cluster.seen) == 0


def test_cp_and_mv_name_targets_like_unix_and_copy_within_the_cluster(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: cp and mv choose the new names as the Unix commands do, for objects and trees. The cluster copies the bytes
    itself."""
    wanted = sorted(make_tree(tmp_path / "src"))
    atoll("mb", "box")
    atoll("mb", "other")
    atoll("put", "-r", str(tmp_path / "src"), "box/p")
    held, other = cluster.buckets["box"], cluster.buckets["other"]
    for peer in cluster.peers:
        peer.seen.clear()
    assert atoll("cp", "box/p/a", "box/q").code == 0 and held["q"].data == held["p/a"].data
    assert "copied 2 objects" in atoll("cp", "box/p/a", "box/p/b/c", "other/in").err
    assert sorted(other) == ["in/a", "in/c"]
    assert atoll("cp", "box/p/b/c", "other", "-o", "json").json[0]["key"] == "c"
    assert atoll("cp", "box/q", "other/c", "--if-none-match", "*").code == 6
    assert atoll("cp", "box/q", "box/q", "--content-type", "text/plain", "--meta", "who=me").code == 0
    assert (held["q"].content_type, held["q"].meta) == ("text/plain", {META + "who": "me"})
    assert "copied 6 objects" in atoll("cp", "-r", "box/p", "other/tree").err
    assert sorted(key for key in other if key.startswith("tree/")) == [f"tree/{name}" for name in wanted]
    assert "moved 6 objects" in atoll("mv", "-r", "other/tree", "box/moved").err
    assert sorted(other) == ["c", "in/a", "in/c"] and held["moved/b/c"].data == held["p/b/c"].data
    assert atoll("mv", "box/q", "box/r").code == 0 and "q" not in held and "r" in held
    assert not any("/objects/" in path for _, path in cluster.seen)


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("cp box/a", 2, "source and target"),
        ("mv ./a box/a", 2, "atoll cp"),
        ("cp box/a box/x/a other/", 2, "the same key: a"),
        ("cp -r box/p box/p/q", 2, "overlap"),
        ("mv -r box box/p", 2, "overlap"),
        ("mv box/p/ other/", 2, "use -r"),
        ("cp -r box/nix other", 3, "there is nothing below box/nix/"),
        ("mv box/nix other/k", 3, "no object nix"),
        ("cp box/a nobody/a", 3, "no bucket nobody"),
        ("cp box/a box/p/a nobody/", 2, "the same key"),
        ("cp -r box nobody", 3, "no bucket nobody"),
        ("mv box/a box/p/a nobody", 2, "the same key"),
    ],
)
def test_an_impossible_copy_or_move_changes_nothing_and_names_the_mistake(
    atoll: Atoll, cluster: FakeCluster, line: str, code: int, said: str
) -> None:
    """Goal: an impossible copy or move changes nothing, and the message names the mistake."""
    for bucket in ("box", "other"):
        atoll("mb", bucket)
    for key in ("a", "x/a", "p/a"):
        atoll("put", "-", f"box/{key}", stdin=b"x")
    refused = atoll(*line.split())
    assert refused.code == code and said in refused.err, refused.err
    assert len(cluster.buckets["box"]) == 3 and not cluster.buckets["other"]


def test_a_missing_bucket_is_reported_once_for_a_whole_tree(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: storing a tree into a missing bucket gives one error, and not one for each file."""
    make_tree(tmp_path / "src")
    atoll("mb", "box")
    atoll("put", "-r", str(tmp_path / "src"), "box")
    for command in (("put", "-r", str(tmp_path / "src"), "nobody"), ("cp", "-r", "box", "nobody")):
        refused = atoll(*command)
        assert refused.code == 3 and refused.err.count("no bucket nobody") == 1, refused.err


def test_commands_accept_s3_urls_as_targets(atoll: Atoll, cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: mb, put, ls, cp, sync, rm and rb also accept s3://BUCKET/KEY."""
    assert atoll("mb", "s3://box").code == 0 and list(cluster.buckets) == ["box"]
    assert atoll("put", "-", "s3://box/d/k", stdin=b"x").code == 0
    assert atoll("ls", "-r", "s3://box", "-o", "name").lines == ["d/k"]
    assert atoll("cp", "-r", "s3://box/d", "s3://box/e").code == 0
    assert (
        atoll("sync", "s3://box/e", str(tmp_path / "e")).code == 0 and (tmp_path / "e/k").read_bytes() == b"x"
    )
    assert atoll("--yes", "rm", "-r", "s3://box/").code == 0 and atoll("rb", "s3://box/").code == 0


def test_no_progress_is_printed_after_an_interrupted_transfer(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: no progress is printed after a transfer was interrupted."""
    monkeypatch.setattr(progress, "SAY_EVERY_S", 0.0)
    with progress.Transfers("stored") as transfers:
        transfers.expect(1, 10)
        item = transfers.begin("k", 10)
        item.moved(4)
        assert "stored 0 of 1 objects, 4 B of 10 B" in capsys.readouterr().err
        item.end(worked=False)
    assert not capsys.readouterr().err


def test_a_transfer_that_starts_over_has_no_negative_speed(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if a transfer begins again, its progress bar goes back to 0, and its speed is never negative."""
    monkeypatch.setattr(progress, "has_terminal", lambda: True)
    with progress.Transfers("stored") as transfers:
        transfers.expect(1, 1 << 30)
        item = transfers.begin("k", 1 << 30)
        for size in (1 << 20, 1 << 20, -(1 << 21)):
            item.moved(size)
        assert transfers._bars is not None
        for task in transfers._bars.tasks:
            assert task.completed == 0 and (task.speed is None or task.speed >= 0)
        item.end(worked=False)


def test_a_file_that_changes_during_its_upload_is_read_again_or_reported(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a file that became shorter during its upload is read again, and one that was written to is an error."""
    atoll("mb", "box")
    log = tmp_path / "log"
    log.write_bytes(b"x" * 3_000_000)
    read_blocks = bodies.read_blocks

    def read(*arguments: Any) -> Iterator[Any]:
        for number, block in enumerate(read_blocks(*arguments)):
            if not number and log.stat().st_size > 10:
                os.truncate(log, 10)  # as when a program truncates its log
            yield block

    monkeypatch.setattr(bodies, "read_blocks", read)
    stored = atoll("put", str(log), "box/log")
    assert stored.code == 0 and len(cluster.buckets["box"]["log"].data) == 10 and "changed" not in stored.err

    def write(*arguments: Any) -> Iterator[Any]:
        yield from read_blocks(*arguments)
        os.utime(log, ns=(5, 5))

    monkeypatch.setattr(bodies, "read_blocks", write)
    torn = atoll("put", str(log), "box/log")
    assert torn.code == 1 and f"{log}: it changed while it was stored" in torn.err


def test_get_fails_and_leaves_no_file_if_the_bytes_are_damaged(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: if a byte arrives wrong, `get` fails and leaves no file."""
    atoll("mb", "box")
    atoll("put", "-", "box/k", stdin=b"data" * 1000)
    for peer in cluster.peers:
        peer.plan("flip")
    bad = atoll("get", "box/k", str(tmp_path / "k"))
    assert bad.code == 1 and "not those of ETag" in bad.err and not (tmp_path / "k").exists()
    for peer in cluster.peers:
        peer.faults.clear()
    assert atoll("get", "box/k", str(tmp_path / "k")).code == 0


def test_control_characters_in_keys_are_escaped_in_tables_and_messages(atoll: Atoll) -> None:
    """Goal: control characters in keys are escaped in tables and messages, so that they do not control the terminal. Output
    for programs has them unchanged."""
    key = "evil\x1b[2J\nname"
    atoll("mb", "box")
    assert atoll("put", "-", f"box/{key}", stdin=b"x").code == 0
    assert "\\x1b[2J\\nname" in atoll("ls", "box").out
    assert "\x1b" not in atoll("stat", f"box/{key}").out
    assert atoll("ls", "box", "-o", "name").out == key + "\n"
    assert json.loads(atoll("ls", "box", "-o", "jsonl").out)["key"] == key
    for line in (
        ("cp", f"box/{key}", f"box/{key}2"),
        ("mv", f"box/{key}2", f"box/{key}3"),
        ("rm", "-r", f"box/{key}"),
    ):
        said = atoll(*line).err
        assert "evil" in said and "\x1b" not in said, line
    turned = atoll("get", "box/fdp\u202eexe", "-").err
    assert "fdp\\u202eexe" in turned and "\u202e" not in turned, "errors tell names, too"


def test_control_characters_in_json_are_escaped_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: JSON printed to a terminal escapes control characters and still means the same. Output for programs is not
    escaped."""
    row = {"key": "\x1b[2J\x7f\x9b2J\u202e\udc9bü"}
    monkeypatch.setattr(sys, "stdout", SimpleNamespace(isatty=lambda: True))
    told = json_text(row, indent=2)
    assert json.loads(told) == row and "ü" in told and all(c.isprintable() or c == "\n" for c in told)
    monkeypatch.setattr(sys, "stdout", SimpleNamespace(isatty=lambda: False))
    assert "\x9b" in json_text(row)


@pytest.mark.parametrize(
    ("name", "kind"),
    [("a.html", "text/html"), ("a.tar.gz", "application/gzip"), ("a.3GP", "video/3gpp"), ("a.zzz", None)],
)
def test_the_content_type_follows_the_last_extension_of_a_file(name: str, kind: str | None) -> None:
    """Goal: a compressed file gets the type of its compression, and not that of its content, which browsers would show
    wrongly."""
    assert type_of(name) == kind


def test_put_stores_what_is_written_into_a_named_pipe(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: `put <(COMMAND) B/K` stores what the command writes."""
    atoll("mb", "box")
    os.mkfifo(tmp_path / "pipe")
    writer = threading.Thread(target=lambda: (tmp_path / "pipe").write_bytes(b"told"), daemon=True)
    writer.start()
    assert atoll("put", str(tmp_path / "pipe"), "box/k").code == 0
    assert atoll("cat", "box/k").raw == b"told"
    writer.join(60)


# --- what get writes into


def test_get_writes_into_devices_pipes_and_links_and_keeps_a_files_mode(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: `get` writes into existing devices and pipes, follows links, and keeps the mode of a file that it replaces."""
    atoll("mb", "box")
    atoll("put", "-", "box/k", stdin=b"new")
    pipe, real = tmp_path / "pipe", tmp_path / "real"
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        assert atoll("get", "box/k", str(pipe)).code == 0
        assert reader.read() == b"new"
    assert pipe.is_fifo()
    device, terminal = (
        os.openpty()
    )  # a device of this test's own, as a fault could replace /dev/null by a file
    name = os.ttyname(terminal)
    assert atoll("get", "box/k", name).code == 0 and os.read(device, 10) == b"new"
    assert Path(name).is_char_device()
    real.write_bytes(b"old")
    real.chmod(0o640)
    (tmp_path / "link").symlink_to("real")
    (tmp_path / "chain").symlink_to(tmp_path / "link")
    assert atoll("get", "box/k", str(tmp_path / "chain")).code == 0
    assert (tmp_path / "chain").is_symlink() and (tmp_path / "link").is_symlink()
    assert real.read_bytes() == b"new" and real.stat().st_mode & 0o777 == 0o640
    (tmp_path / "ahead").symlink_to("free")
    assert atoll("get", "box/k", str(tmp_path / "ahead")).code == 0
    assert (tmp_path / "ahead").is_symlink() and (tmp_path / "free").read_bytes() == b"new"


def test_get_appends_to_a_file_descriptor_opened_for_appending(atoll: Atoll, tmp_path: Path) -> None:
    """Goal: `get B/K /dev/stdout >> FILE` appends to FILE and does not replace it."""
    atoll("mb", "box")
    atoll("put", "-", "box/k", stdin=b"new")
    file = tmp_path / "log"
    file.write_bytes(b"old ")
    before = file.stat().st_ino
    with file.open("ab") as out:
        for name in (f"/dev/fd/{out.fileno()}", f"/proc/self/fd/{out.fileno()}"):
            assert atoll("get", "box/k", name).code == 0
    assert file.read_bytes() == b"old newnew" and file.stat().st_ino == before


def test_put_stores_the_modification_time_and_get_restores_it(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `put` stores a file's modification time, and `get` restores it. Without a stored time the file gets that of the
    object."""
    source, back = tmp_path / "src", tmp_path / "back"
    times = {"old": 1_000_000_000_123_456_789, "before": -1_500_000_000, "d/whole": 1_700_000_000 * 10**9}
    for name, time_ns in times.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_bytes(b"x")
        os.utime(source / name, ns=(time_ns, time_ns))
    atoll("mb", "box")
    assert atoll("put", "-r", str(source), "box").code == 0
    kept = {key: stored.meta[META + "mtime"] for key, stored in cluster.buckets["box"].items()}
    assert kept == {
        "old": "1000000000.123456789",
        "before": "-1.500000000",
        "d/whole": "1700000000.000000000",
    }
    assert atoll("get", "-r", "box", str(back)).code == 0
    assert {name: (back / name).stat().st_mtime_ns for name in times} == times
    assert atoll("get", "box/old", str(tmp_path / "one")).code == 0
    assert (tmp_path / "one").stat().st_mtime_ns == times["old"]
    stored = cluster.buckets["box"]["old"]
    own = int(stored.modified.timestamp())
    for meta, wanted in (
        ({}, own),
        ({"mtime": "yesterday"}, own),
        ({"s3cmd-attrs": "uid:0/mode:33188/mtime:1473665474/md5:00"}, 1_473_665_474),
    ):
        stored.meta = {META + name: value for name, value in meta.items()}
        assert atoll("get", "box/old", str(tmp_path / "one")).code == 0
        assert (tmp_path / "one").stat().st_mtime_ns == wanted * 10**9
    atoll("put", str(source / "old"), "box/given", "--meta", "mtime=5")
    assert cluster.buckets["box"]["given"].meta[META + "mtime"] == "5"
    atoll("put", str(source / "old"), "box/full", "--meta", "a=" + "x" * 2047)
    assert list(cluster.buckets["box"]["full"].meta) == [META + "a"]


def test_folder_objects_become_folders(atoll: Atoll, cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: `get -r` makes a folder of each empty object whose key ends in `/`, as S3 tools create them."""
    atoll("mb", "box")
    for key in ("2026/", "2026/empty/", "2026/full/", "2026/full/a", "file", "file/"):
        atoll("put", "-", "box/x", stdin=b"" if key.endswith("/") else b"a")
        cluster.buckets["box"][key] = cluster.buckets["box"].pop("x")
    whole = atoll("get", "-r", "box/2026", str(tmp_path / "year"))
    assert whole.code == 0 and tree(tmp_path / "year") == {"full/a": b"a"}, whole.err
    assert (tmp_path / "year" / "empty").is_dir()
    partly = atoll("get", "-r", "box", str(tmp_path / "all"))
    assert partly.code == 7 and "file/: not written" in partly.err
    assert tree(tmp_path / "all") == {"2026/full/a": b"a", "file": b"a"}
    assert "-r for everything below it" in atoll("get", "box/2026/").err


def test_put_follows_skips_or_refuses_symbolic_links_as_asked(
    atoll: Atoll, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: --links decides whether `put -r` follows, skips or refuses symbolic links. Links that form a loop are named and
    skipped."""
    source, other = tmp_path / "src", tmp_path / "other"
    (source / "d").mkdir(parents=True)
    other.mkdir()
    (source / "d" / "f").write_bytes(b"f")
    (other / "g").write_bytes(b"g")
    (source / "file").symlink_to("d/f")
    (source / "folder").symlink_to(other)
    (source / "twice").symlink_to("d")
    atoll("mb", "box")

    def stored(*options: str) -> tuple[int, list[str], str]:
        cluster.buckets["box"].clear()
        ran = atoll("put", "-r", str(source), "box", *options)
        return ran.code, sorted(cluster.buckets["box"]), ran.err

    assert stored()[:2] == (0, ["d/f", "file", "folder/g", "twice/f"])
    assert stored("--links", "skip")[:2] == (0, ["d/f"])
    code, keys, said = stored("--links", "fail")
    assert (code, keys) == (7, ["d/f"]) and all(
        f"src/{name}: a symbolic" in said for name in ("file", "folder")
    )
    (source / "up").symlink_to(tmp_path)
    (other / "back").symlink_to(source)
    (source / "itself").symlink_to("itself")
    (source / "nowhere").symlink_to("gone")
    code, keys, said = stored()
    assert (code, keys) == (7, ["d/f", "file", "folder/g", "twice/f"])
    for name in (
        "up: a loop",
        "folder/back: a loop",
        "itself: a loop",
        "nowhere: a link to gone, which does not exist",
    ):
        assert f"src/{name}" in said
    assert stored("--links", "skip")[:2] == (0, ["d/f"])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_sigterm_and_sighup_interrupt_like_ctrl_c_unless_ignored(number: signal.Signals) -> None:
    """Goal: SIGTERM and SIGHUP interrupt a transfer like Ctrl-C, so that it removes its temporary files. A SIGHUP ignored by
    nohup stays ignored."""
    before = {one: signal.signal(one, signal.SIG_DFL) for one in (signal.SIGTERM, signal.SIGHUP)}
    try:
        with pytest.raises(KeyboardInterrupt), terminable():
            signal.raise_signal(number)
        assert signal.getsignal(number) is signal.SIG_DFL
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        with terminable():
            signal.raise_signal(signal.SIGHUP)
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


def test_get_fails_with_a_message_if_the_reader_closes_the_pipe(atoll: Atoll) -> None:
    """Goal: `get` into a pipe fails with a message if the reader closes it before the end."""
    atoll("mb", "box")
    atoll("put", "-", "box/k", stdin=bytes(300_000))
    reading, writing = os.pipe()
    os.close(reading)
    try:
        ran = atoll("get", "box/k", f"/dev/fd/{writing}")
    finally:
        os.close(writing)
    assert ran.code == 1 and "box/k: the reader closed the pipe" in ran.err


def test_progress_has_no_time_estimate_before_the_first_object_is_done(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: while no object is done, the line about the progress has no estimate of the time left."""
    monkeypatch.setattr(progress, "SAY_EVERY_S", 0)
    progress.Steps("removed", 5).advance(0)
    said = capsys.readouterr().err
    assert "removed 0 of 5 objects" in said and "left" not in said
