"""Goal: `atoll rewind`, `ls --at` and `get --at` work with real peers."""

import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.client import Client, NotFound, ObjectInfo
from atoll.client.model import format_time
from tests.support.cli.runner import Atoll, Ran
from tests.support.cli.watching import interruptible
from tests.support.cluster.world import ClusterWorld
from tools.cli.data import rewind

THEN = {"2026/gone": b"gone", "2026/edited": b"first", "2026/same": b"same", "2026-old/a": b"old"}
NOW = {"2026/edited": b"second", "2026/new": b"new", "2026/same": b"same", "2026-old/a": b"newer"}
REWOUND = THEN | {"2026-old/a": b"newer"}


@pytest.fixture
def atoll(atoll: Atoll, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld) -> Atoll:
    atoll.use_real(cluster)
    monkeypatch.setenv("ATOLL_PATIENCE", "60")
    return atoll


@pytest.fixture
def api(cluster: ClusterWorld, bucket: str) -> Iterator[Client]:
    with cluster.client() as client:
        client.set_versioning(bucket, enabled=True)
        yield client


@pytest.fixture
def then(api: Client, bucket: str) -> str:
    """A time at which the bucket held THEN. It holds NOW."""
    for key, body in THEN.items():
        api.put(bucket, key, body)
    moment = _now()
    for key, body in NOW.items() - THEN.items():
        api.put(bucket, key, body)
    api.delete(bucket, "2026/gone")
    return moment


def _now() -> str:
    return format_time(datetime.now(UTC))


def _held(api: Client, bucket: str) -> dict[str, bytes]:
    return {
        one.key: api.get(bucket, one.key).read() for one in api.list(bucket) if isinstance(one, ObjectInfo)
    }


def _follow(atoll: Atoll, said: str, advice: str) -> Ran:
    """Run the command of the last line that begins with `advice`."""
    line = [line for line in said.splitlines() if line.startswith(advice)][-1]
    return atoll(*shlex.split(line.partition(": ")[2])[1:], "--yes")


def test_a_folder_is_previewed_rewound_and_wound_forward_again(
    atoll: Atoll, api: Client, bucket: str, then: str
) -> None:
    line = "rewind", f"{bucket}/2026", "--to", then
    asked = atoll(*line)
    assert asked.code == 6 and "Rewind 3 objects?" in asked.err and f"{bucket}/2026/ as of " in asked.err
    assert f"1 object would come back (4 B)\n  {bucket}/2026/gone\n" in asked.err
    dry = atoll(*line, "--dry-run", "--yes", "-o", "json")
    changes = {"2026/gone": "returns", "2026/edited": "changes", "2026/new": "goes"}
    assert dry.code == 0 and {row["key"]: row["change"] for row in dry.json} == changes
    assert len(atoll(*line, "-n").lines) == 3 and _held(api, bucket) == NOW

    done = atoll(*line, "--yes", "-o", "json", "--profile", "real")
    assert done.code == 0 and done.json == dry.json and _held(api, bucket) == REWOUND
    assert done.err.splitlines()[-1].startswith("to undo: ") and done.err.endswith(" --profile real\n")
    again = atoll(*line, "-o", "json")
    assert again.code == 0 and again.json == [] and "nothing to rewind" in again.err
    assert _follow(atoll, done.err, "to undo").code == 0 and _held(api, bucket) == NOW


def test_a_name_means_its_object_before_its_folder(atoll: Atoll, api: Client, bucket: str, then: str) -> None:
    api.put(bucket, "2026", b"an object")
    done = atoll("rewind", f"{bucket}/2026", "--to", then, "--yes")
    assert done.code == 0 and f"for the folder write {bucket}/2026/" in done.err and _held(api, bucket) == NOW
    assert atoll("rewind", f"{bucket}/202", "--to", then, "--yes").code == 3


def test_the_past_is_listed_and_fetched_also_after_a_rename(
    atoll: Atoll, api: Client, bucket: str, then: str
) -> None:
    api.move(bucket, "2026/same", bucket, "elsewhere/same", rename=True)
    assert atoll("ls", bucket, "--at", then, "-o", "name").lines == ["2026-old/", "2026/"]
    assert atoll("ls", "-r", bucket, "--at", then, "-o", "name").lines == sorted(THEN)
    some = atoll("ls", "-r", bucket, "--at", then, "--limit", "1", "--after", "2026/edited", "-o", "name")
    assert some.lines == ["2026/gone"] and "as of " in some.err and "more follow" in some.err
    assert atoll("get", "-r", bucket, "tree", "--at", then).code == 0
    files = (path for path in Path("tree").rglob("*") if path.is_file())
    assert {str(path.relative_to("tree")): path.read_bytes() for path in files} == THEN
    assert atoll("get", f"{bucket}/2026/edited", "-", "--at", then).raw == b"first"
    assert (
        atoll("get", f"{bucket}/2026/same", "--at", then).code == 0 and Path("same").read_bytes() == b"same"
    )
    for absent in ("2026/new", "2026/gon", "2026"):
        assert atoll("get", f"{bucket}/{absent}", "no", "--at", then).code == 3 and not Path("no").exists()


def test_both_clients_list_and_rewind(kind: Any, cluster: ClusterWorld, bucket: str, then: str) -> None:
    keys, moment = cluster.credentials, datetime.fromisoformat(then)
    with kind(cluster.api_url(), access_key=keys[0], secret_key=keys[1]) as client:
        assert [one.key for one in client.list(bucket, at=moment, page_limit=1)] == sorted(THEN)
        preview = client.rewind_page(bucket, moment, key="2026/gone")
        assert (
            client.rewind_page(bucket, moment, key="2026/gone", as_of=preview.as_of).changes
            == preview.changes
        )
        assert client.get(bucket, "2026/gone").read() == b"gone"


def test_the_undo_covers_the_other_name_of_a_rename(atoll: Atoll, api: Client, bucket: str) -> None:
    for name in ("a", "sub/b"):
        api.put(bucket, f"Photos/{name}", name.encode())
    moment, before = _now(), _held(api, bucket)
    assert atoll("mv", "-r", "--rename", f"{bucket}/Photos", f"{bucket}/My albums").code == 0
    renamed = _held(api, bucket)
    done = atoll("rewind", f"{bucket}/My albums", "--to", moment, "--yes")
    assert done.code == 0 and "2 objects outside" in done.err and _held(api, bucket) == before
    assert _follow(atoll, done.err, "to undo").code == 0 and _held(api, bucket) == renamed


def test_what_is_written_during_the_question_stays(
    atoll: Atoll, api: Client, bucket: str, then: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rewind, "confirm", lambda _: api.put(bucket, "2026/edited", b"meanwhile"))
    done = atoll("rewind", f"{bucket}/2026/", "--to", then)
    assert done.code == 7 and f"atoll: {bucket}/2026/edited: " in done.err and "1 failed" in done.err
    assert _held(api, bucket) == REWOUND | {"2026/edited": b"meanwhile"}


def test_an_object_that_is_lost_is_named(atoll: Atoll, api: Client, bucket: str, then: str) -> None:
    moved = api.move(bucket, "2026/same", bucket, "away", rename=True)
    api.delete(bucket, "away", version=moved.version)
    for line in (
        ("ls", "-r", bucket, "--at"),
        ("get", "-r", bucket, "tree", "--at"),
        ("rewind", bucket, "-n", "--to"),
    ):
        ran = atoll(*line, then)
        assert ran.code == 7 and (ran.out + ran.err).count(f"{bucket}/2026/same: it was renamed") == 1, ran
    assert "removed for good" in atoll("get", f"{bucket}/2026/same", "--at", then).err
    with pytest.raises(NotFound, match="2026/same"):
        list(api.list(bucket, at=datetime.fromisoformat(then)))
    assert atoll("rewind", bucket, "--to", then, "--yes").code == 7
    assert _held(api, bucket).keys() == THEN.keys() - {"2026/same"} | {"2026/new"}
    assert atoll("rewind", f"{bucket}/2026/new", "--to", then, "--yes").code == 0
    rest = atoll("rewind", bucket, "--to", then, "--yes", "-o", "json")
    assert rest.code == 7 and [row["error"]["code"] for row in rest.json] == ["NoSuchVersion"]


def test_suspended_versioning_refuses_a_rewind(atoll: Atoll, api: Client, bucket: str, then: str) -> None:
    api.set_versioning(bucket, enabled=False)
    ran = atoll("rewind", bucket, "--to", then, "--yes")
    assert ran.code == 6 and "--enable" in ran.err and "to undo" not in ran.err and _held(api, bucket) == NOW


def test_warnings_are_shown_once(atoll: Atoll, api: Client, bucket: str, then: str) -> None:
    api.set_bucket_setting(bucket, "lifecycle", {"rules": [{"expire_old": {"days": 1}}]})
    for line in (
        ("rewind", bucket, "-n", "--to"),
        ("ls", bucket, "--at"),
        ("get", "-r", bucket, "tree", "--at"),
    ):
        said = atoll(*line, "2020-01-01").err.splitlines()
        warnings = [one for one in said if one.startswith("warning: ")]
        assert any("ifecycle" in one for one in warnings) and len(set(warnings)) == len(warnings)


def test_the_preview_names_a_quota_without_room(atoll: Atoll, api: Client, bucket: str, then: str) -> None:
    line = "rewind", f"{bucket}/2026/", "--to", then, "-n"
    api.change_bucket(bucket, max_bytes=1000, max_objects=1000)
    assert "warning" not in atoll(*line).err
    api.change_bucket(bucket, max_bytes=25, max_objects=6)
    said = atoll(*line).err
    for needed in ("9 B", "2 objects"):
        assert f"warning: this needs {needed}, but the quota of bucket {bucket} leaves " in said


def test_an_interruption_within_the_first_page_names_no_number(
    atoll: Atoll, bucket: str, then: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupted = Mock(side_effect=KeyboardInterrupt)
    monkeypatch.setattr(rewind, "confirm", lambda _: monkeypatch.setattr(Client, "rewind_page", interrupted))
    ran = atoll("rewind", bucket, "--to", then)
    assert ran.code == 130 and "stopped; the peer may still" in ran.err and "to finish: " in ran.err


def test_refusals_name_their_cause(atoll: Atoll, bucket: str) -> None:
    for line in (("rewind", bucket, "--yes", "--to"), ("ls", bucket, "--at")):
        assert "version" in (unversioned := atoll(*line, "1s ago")).err and unversioned.code
        assert "'yesterday 18:00'" in (unread := atoll(*line, "soon")).err and unread.code == 2
    atoll("bucket", "versioning", bucket, "--enable")
    assert "future" in (early := atoll("rewind", bucket, "--to", "2999-01-01")).err and early.code == 2


def test_a_printed_command_survives_the_shell() -> None:
    for name in ("a b", "it's $HOME", "line\nbreak'\\\x1b[31m\u202eé"):
        quoted = rewind._quoted(name)
        echoed = subprocess.run(["bash", "-c", f"printf %s {quoted}"], capture_output=True, check=True)
        assert quoted.isprintable() and echoed.stdout.decode() == name


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=lambda one: one.name)
def test_a_killed_rewind_is_finished_by_the_next(
    atoll: Atoll, api: Client, bucket: str, number: signal.Signals
) -> None:
    """Goal: also, no key gets two new versions, and the first run has said how to undo both."""
    keys = [f"k/{at:04d}" for at in range(2100)]
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda key: api.put(bucket, key, key.encode()), keys))
    line = "rewind", bucket, "--to", _now(), "--yes"
    api.delete_many(bucket, keys)
    command = [sys.executable, "-m", "atoll", *line]
    with interruptible(), subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as first:
        while first.poll() is None and not api.list_page(bucket, limit=1).objects:
            time.sleep(0.02)
        first.send_signal(number)
        said = first.communicate(timeout=60)[1]
    assert first.returncode in (-signal.SIGKILL, 130) and ("to finish: " in said) == (number == signal.SIGINT)
    assert 0 < len(list(api.list(bucket))) < len(keys)
    second = atoll(*line)
    assert second.code == 0, second.err[-2000:]
    assert _held(api, bucket) == {key: key.encode() for key in keys}
    assert len(list(api.versions(bucket))) == 3 * len(keys)
    assert _follow(atoll, said, "to undo").code == 0 and not _held(api, bucket)


def test_a_file_whose_old_version_is_gone_is_named_and_stays(
    atoll: Atoll, api: Client, bucket: str, then: str
) -> None:
    _, old = api.versions(bucket, "2026/edited")
    api.delete(bucket, old.key, version=old.version)
    for command in (
        ("ls", f"{bucket}/2026/", "--at", then),
        ("rewind", f"{bucket}/2026", "--to", then, "-y"),
    ):
        ran = atoll(*command)
        assert ran.code == 7 and "2026/edited: its versions of that time were removed" in ran.err
        assert "again" not in ran.err
    assert _held(api, bucket) == REWOUND | {"2026/edited": b"second"}


@pytest.mark.parametrize("then_to", ["draft", "final", "rewind"])
def test_a_deleted_file_is_restored_after_another_has_passed_through_its_name(
    atoll: Atoll, api: Client, bucket: str, then_to: str
) -> None:
    for name in "ab":
        api.put(bucket, f"report/{name}", b"report")
        api.delete(bucket, f"report/{name}")
        api.put(bucket, f"draft/{name}", b"draft")
    before = _now()
    for name in "ab":
        api.move(bucket, f"draft/{name}", bucket, f"report/{name}", rename=True)
        if then_to != "rewind":
            api.move(bucket, f"report/{name}", bucket, f"{then_to}/{name}", rename=True)
    if then_to == "rewind":
        assert atoll("rewind", bucket, "--to", before, "-y").code == 0
    assert atoll("restore", f"{bucket}/report/a").code == 0
    assert atoll("restore", "-r", bucket).code == 0
    home = "final" if then_to == "final" else "draft"
    assert _held(api, bucket) == {
        f"{folder}/{name}": body
        for name in "ab"
        for folder, body in (("report", b"report"), (home, b"draft"))
    }


def test_the_versions_of_a_saved_file_follow_its_rename(atoll: Atoll, api: Client, bucket: str) -> None:
    api.put(bucket, "a.txt", b"first")
    api.put(bucket, ".a.txt.tmp", b"second")
    api.delete(bucket, "a.txt")
    api.move(bucket, ".a.txt.tmp", bucket, "a.txt", rename=True)
    api.move(bucket, "a.txt", bucket, "b.txt", rename=True)
    assert "was renamed" in atoll("restore", f"{bucket}/a.txt").err


def _stored(api: Client, bucket: str) -> list[tuple[str, bytes | None]]:
    return [
        (one.key, None if one.marker else api.get(bucket, one.key, version=one.version).read())
        for one in api.versions(bucket)
    ]


def test_removing_a_folder_for_good_takes_the_history_under_former_names_and_no_other(
    atoll: Atoll, api: Client, bucket: str
) -> None:
    def story(*steps: str) -> None:
        for key, verb, rest in (step.split() for step in steps):
            if verb == "to":
                api.move(bucket, key, bucket, rest, rename=True)
            else:
                api.put(bucket, key, rest.encode())

    story("a has earlier", "a has kept", "a to kept")
    story("a has 1", "a has 2", "a to d/b", "d/b has 3", "d/b to x", "x has 4", "x has 5", "x to d/c")
    story("f has 6", "f has 7", "f to d/f", "f has namesake")
    story("e has old", "e has passes", "e to d/e", "d/e has left", "d/e to left")
    api.delete(bucket, "d/c")
    ran = atoll("rm", "-r", "--versions", "-y", f"{bucket}/d")
    assert (
        ran.code == 0
        and ran.err.count("older versions stay") == 1
        and f"atoll versions {bucket}/f`" in ran.err
    )
    assert _stored(api, bucket) == [
        ("a", None), ("a", b"earlier"), ("e", None), ("e", b"old"), ("f", b"namesake"), ("f", None), ("f", b"6"),
        ("kept", b"kept"), ("left", b"left"),
    ]  # fmt: skip


@pytest.mark.parametrize("back_by", ["rewind", "rewind and rename", "rewind after an edit", "restore"])
def test_removing_a_folder_for_good_spares_the_history_of_a_file_that_has_its_former_name_again(
    atoll: Atoll, api: Client, bucket: str, back_by: str
) -> None:
    first = api.put(bucket, "a", b"first").version
    api.put(bucket, "a", b"second")
    before = _now()
    api.move(bucket, "a", bucket, "d/b", rename=True)
    if back_by == "restore":
        assert atoll("restore", f"{bucket}/a", "--version", first).code == 0
    else:
        if back_by == "rewind after an edit":
            api.put(bucket, "d/b", b"edited")
        assert atoll("rewind", f"{bucket}/a", "--to", before, "-y").code == 0
    if back_by == "rewind and rename":
        api.move(bucket, "a", bucket, "c", rename=True)
    assert atoll("rm", "-r", "--versions", "-y", f"{bucket}/d").code == 0
    assert api.get(bucket, "a", version=first).read() == b"first"


def test_the_marker_of_a_rename_stays_above_a_version_that_cannot_be_removed(
    atoll: Atoll, api: Client, bucket: str
) -> None:
    api.set_lock(bucket, mode="governance", days=1)
    api.put(bucket, "a", b"first")
    api.set_lock(bucket)
    api.put(bucket, "a", b"second")
    api.move(bucket, "a", bucket, "d/b", rename=True)
    ran = atoll("rm", "-r", "--versions", "-y", f"{bucket}/d")
    assert ran.code == 7 and "retention" in ran.err
    assert _stored(api, bucket) == [("a", None), ("a", b"first")]


def test_a_private_top_stays_private_when_it_is_renamed_to_a_bucket_and_back(
    atoll: Atoll, api: Client, bucket: str
) -> None:
    api.create_bucket(other := f"{bucket}-top")
    api.put(bucket, "d/", b"", metadata={"mode": "040700"})
    api.put(bucket, "d/a", b"a")
    for source, target in ((f"{bucket}/d", other), (other, f"{bucket}/e")):
        assert atoll("mv", "-r", "--rename", "-y", source, target).code == 0
    assert [one.key for one in api.list(bucket)] == ["e/", "e/a"]
