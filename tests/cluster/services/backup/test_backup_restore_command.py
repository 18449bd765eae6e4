"""`atoll backup restore` from a folder that a real cluster has written: parts, times, questions, damage, interruptions."""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from atoll.errors import Invalid, NotFound
from peer.base.times import DAY_US
from peer.services.backup.target.claims import BackupClaim, ClaimHistory
from peer.services.backup.target.names import time_to_name
from tests.support.backup.drills import Target, backed_up, claimed_at_target, site, succeed
from tests.support.cli.runner import Atoll, Ran
from tests.support.cli.watching import interruptible
from tests.support.cluster import forked
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile
from tools.dev.layout import peer_environment
from tools.restoring.caveats import CaveatKind, time_caveats
from tools.restoring.command import is_local
from tools.restoring.formatting import datetime_to_us
from tools.restoring.sending import entries, uploading
from tools.restoring.sending import sender as sending

LONG = "2026/" + "x" * 900
DOCS = {"2026/a": b"a, changed", "2026/sub/b": b"b", LONG: b"long", "2026-other": b"c", "late": b"d"}
DOCS["large"] = bytes(range(256)) * 12_000
DROPPED = {"old/x": b"x", "old/y": b"y"}
MANY = {f"{number:03}": b"%d" % number for number in range(120)}


@dataclass(frozen=True)
class Made:
    """A cluster that runs on, the backup that it no longer writes, and a time between its two states."""

    world: ClusterWorld
    client: Client
    target: Target
    then: str

    def objects(self, bucket: str) -> dict[str, bytes]:
        return {one.key: self.client.get(bucket, one.key).read() for one in self.client.list(bucket)}

    def copied(self, home: Path) -> Made:
        """The same with a copy of the backup, which may be damaged."""
        shutil.copytree(self.target.address, home / "copy")
        return replace(self, target=replace(self.target, address=str(home / "copy")))

    def files(self, folder: str, kind: str) -> list[Path]:
        return sorted(self.target.path(f"{folder}@").glob(f"*_{kind}_*"))


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Made]:
    home = tmp_path_factory.mktemp("restore")
    target = Target.folder(home)
    with site(home / "site") as world, world.client() as client:
        first = {key: body for key, body in DOCS.items() if key != "late"} | {"2026/a": b"a", "gone": b"gone"}
        for bucket, objects in (("docs", first), ("many", MANY), ("dropped", DROPPED)):
            client.create_bucket(bucket, shards=1)
            for key, body in objects.items():
                client.put(bucket, key, body)
        succeed(world, *target.add)
        backed_up(world)
        then = datetime.now(UTC).isoformat()
        for key in ("2026/a", "late"):
            client.put("docs", key, DOCS[key])
        client.delete("docs", "gone")
        for key in DROPPED:
            client.delete("dropped", key)
            backed_up(world)
        client.delete_bucket("dropped")
        claimed_at_target(world, target)
        client.remove_backup("offsite")
        yield Made(world, client, target, then)


@pytest.fixture
def atoll(made: Made, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    runner = Atoll(tmp_path, monkeypatch)
    runner.use_real(made.world, 0)
    monkeypatch.setattr(entries, "MAX_BATCH_RECORDS", 3)
    return runner


def advised(ran: Ran) -> list[str]:
    """The last option --at that a message names."""
    return ["--at", ran.err.rpartition("--at ")[2].split()[0]]


def snapshot(folder: str) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in Path(folder).rglob("*")}


@pytest.mark.parametrize(
    ("wanted", "into", "expected"),
    only(
        [("docs", "whole", DOCS), ("s3://docs/2026/sub/", "moved/old", {"old/b": b"b"})],
        [
            ("docs/2026", "folder", {key: DOCS[key] for key in ("2026/a", "2026/sub/b", LONG)}),
            ("docs/2026/sub/b", "inside/old/", {"old/b": b"b"}),
            (f"docs/{LONG}", "renamed/short", {"short": b"long"}),
        ],
    ),
    ids=lambda value: str(value)[:12],
)
def test_a_part_is_restored_to_another_place(
    made: Made, atoll: Atoll, wanted: str, into: str, expected: dict[str, bytes]
) -> None:
    before = snapshot(made.target.address)
    ran = atoll(*made.target.restore, wanted, "--into", into)
    assert ran.code == 0 and "complete up to" in ran.err, ran.err
    assert made.objects(into.partition("/")[0]) == expected
    assert snapshot(made.target.address) == before, "the target is only read"


def test_it_asks_before_it_replaces_and_leaves_other_keys_alone(made: Made, atoll: Atoll) -> None:
    line = (*made.target.restore, "docs", "--into", "asked", "--at", made.then)
    made.client.create_bucket("asked")
    mine = {"2026/a": b"mine", "only here": b"mine"}
    for key, body in mine.items():
        made.client.put("asked", key, body)

    listed = atoll(*line, "--dry-run", "-o", "json")
    changes = {row["key"]: row["change"] for row in listed.json}
    assert (listed.code, changes["2026/a"], changes["gone"], len(changes)) == (0, "replace", "restore", 6)
    refused = atoll(*line)
    assert refused.code == 6 and "Replace 1 object?" in refused.err and "  asked/2026/a" in refused.err
    assert "replaced for good, as the bucket keeps no versions" in refused.err
    assert made.objects("asked") == mine

    assert atoll(*line, "--yes").code == 0
    found = made.objects("asked")
    assert (found["2026/a"], found["gone"], found["only here"], "late" in found) == (
        b"a",
        b"gone",
        b"mine",
        False,
    )
    again = atoll(*line)
    assert again.code == 0 and "restored nothing" in again.err and "6 there already" in again.err


def test_it_warns_of_lifecycle_rules_and_of_losses_only_where_they_apply(made: Made, atoll: Atoll) -> None:
    made.client.create_bucket("ruled")
    made.client.set_versioning("ruled", enabled=True)
    rules = {"rules": [{"id": "tmp", "filter": {"prefix": "tmp/"}, "expire": {"date": "2100-01-01"}}]}
    assert made.world.call("PUT", "/v1/buckets/ruled/lifecycle", json.dumps(rules).encode()).status < 300
    line = (*made.target.restore, "docs/2026/sub", "--into")
    ran = [atoll(*line, into) for into in ("ruled/kept", "ruled/tmp", "ruled/tmp")]
    assert [(one.code, "lifecycle rule" in one.err) for one in ran] == [(0, False), (0, True), (0, False)]
    made.client.put("ruled", "kept/b", b"mine")
    assert "keeps the present contents as versions" in atoll(*line, "ruled/kept").err


def test_a_refusal_that_repeats_is_counted_and_not_listed(
    made: Made, atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(uploading, "MAX_NAMED", 2)
    made.client.create_bucket("refusing")
    monkeypatch.setattr(sending.RestoreSender, "preview", lambda *_, **__: ())
    for key in DOCS:
        made.client.put("refusing", key, b"mine")
    ran = atoll(*made.target.restore, "docs", "--into", "refusing")
    assert ran.code == 6 and ran.err.count("it was written here") == 3 and "6 failed" in ran.err, ran.err


def test_what_is_written_after_the_preview_is_not_replaced(
    made: Made, atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = sending.RestoreSender.run

    def run_later(*arguments: object, **named: object) -> None:
        made.client.put("raced", "late", b"mine")
        run(*arguments, **named)

    made.client.create_bucket("raced")
    monkeypatch.setattr(sending.RestoreSender, "run", run_later)
    ran = atoll(*made.target.restore, "docs", "--into", "raced")
    assert ran.code == 7 and "raced/late: it was written here during the restore" in ran.err, ran.err
    assert made.objects("raced") == DOCS | {"late": b"mine"}


def test_a_name_that_the_backup_lacks_is_answered_with_a_time_that_has_it(made: Made, atoll: Atoll) -> None:
    for wanted, time, cause, key in (
        ("docs/gone", (), "docs/gone was deleted on", "gone"),
        ("dropped", (), "the bucket dropped was deleted on", "old/x"),
        ("docs/late", ("--at", made.then), "has docs/late only from", "late"),
        ("docs/gone", ("--at", "2020-01-01"), "before the first complete copy", "gone"),
    ):
        line = (*made.target.restore, wanted, "--into", "found")
        lacking = atoll(*line, *time)
        assert lacking.code == 3 and cause in lacking.err, lacking.err
        advice = atoll(*line, *advised(lacking))
        assert advice.code == 0 and key in made.objects("found"), advice.err
    assert "it has docs, dropped, many" in atoll(*made.target.restore, "dcos").err
    assert "has no object or folder docs/2027" in atoll(*made.target.restore, "docs/2027").err


def test_a_time_for_which_the_backup_does_not_vouch_is_restored_but_not_called_complete(
    made: Made, atoll: Atoll, tmp_path: Path
) -> None:
    made = made.copied(tmp_path)
    marks, line = Path(made.target.address, ".atoll"), (*made.target.restore, "docs/2026/sub", "--into")
    ran = [atoll(*line, "doubt-0", "--at", "now")]
    (marks / "pruned").mkdir(exist_ok=True)
    (
        marks
        / "pruned"
        / time_to_name(datetime_to_us(datetime.fromisoformat(made.then) + timedelta(milliseconds=1)))
    ).touch()
    ran.append(atoll(*line, "doubt-1", "--at", made.then))
    shutil.rmtree(marks / "complete")
    ran.append(atoll(*line, "doubt-2"))
    for number, cause in enumerate(
        ("is after the one", "longer ago than the backup keeps", "never completed")
    ):
        assert ran[number].code == 7 and cause in ran[number].err.splitlines()[-1], ran[number].err
        assert ran[number].err.count(cause) == 1
        assert made.objects(f"doubt-{number}") == {"2026/sub/b": b"b"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "said", [{"buckets": ["many"]}, {"left_out": ["the encrypted bucket docs"]}], ids=min
)
def test_a_bucket_that_the_backup_has_stopped_copying_is_not_called_complete(
    made: Made, atoll: Atoll, tmp_path: Path, said: dict[str, list[str]]
) -> None:
    made, into = made.copied(tmp_path), f"stale-{len(min(said))}"
    claim = Path(
        made.target.address, ".atoll", "complete", f"{time_to_name(datetime_to_us(datetime.now(UTC)))}.json"
    )
    claim.write_text(json.dumps({"format": 1, "buckets": [], "left_out": []} | said))
    line = (*made.target.restore, "docs/2026/sub", "--into", into)
    ran = atoll(*line)
    assert ran.code == 7 and "did not copy docs" in ran.err.splitlines()[-1], ran.err
    assert made.objects(into) == {"2026/sub/b": b"b"}
    assert atoll(*line, "--at", made.then).code == 0
    for folder in ("docs", ".buckets/docs@"):
        shutil.rmtree(Path(made.target.address, folder))
    assert ("leaves out encrypted buckets" in atoll(*line).err.splitlines()[-1]) == ("left_out" in said)


def test_a_time_that_is_pruned_during_the_restore_is_not_called_complete(
    made: Made, atoll: Atoll, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made, run = made.copied(tmp_path), sending.RestoreSender.run

    def run_later(*arguments: object, **named: object) -> None:
        (pruned := Path(made.target.address, ".atoll", "pruned")).mkdir(exist_ok=True)
        (pruned / time_to_name(datetime_to_us(datetime.now(UTC)))).touch()
        run(*arguments, **named)

    monkeypatch.setattr(sending.RestoreSender, "run", run_later)
    ran = atoll(*made.target.restore, "docs/2026/sub", "--into", "overtaken", "--at", made.then)
    assert ran.code == 7 and "longer ago than the backup keeps" in ran.err.splitlines()[-1], ran.err


def test_a_time_in_a_long_interruption_is_not_called_complete() -> None:
    claims = ClaimHistory(DAY_US, 30 * DAY_US, BackupClaim(10 * DAY_US, (), ()))
    assert time_caveats(12 * DAY_US, claims, 0) == []
    assert time_caveats(20 * DAY_US, claims, 0)[0].kind is CaveatKind.LONG_AFTER_CLAIM


def test_without_its_record_a_bucket_does_not_go_to_a_tenant_who_has_its_name(
    made: Made, atoll: Atoll, tmp_path: Path
) -> None:
    made = made.copied(tmp_path)
    change(made.files(".buckets/dropped", "record")[0])
    line = (*made.target.restore, "dropped", "--at", made.then)
    made.client.create_bucket("dropped")
    assert atoll(*line, "--yes").code == 7 and "old/x" in made.objects("dropped")
    for key in made.objects("dropped"):
        made.client.delete("dropped", key)
    made.client.delete_bucket("dropped")
    made.client.create_tenant("stranger")
    made.client.create_bucket("dropped", tenant="stranger")
    ran = atoll(*line)
    assert ran.code == 6 and "--tenant stranger" in ran.err, ran.err


def test_wrong_keys_and_addresses_are_named(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    other, start = Target.folder(tmp_path / "other"), ("backup", "restore", "--from")
    (tmp_path / "public").write_text(made.target.recipient)
    (tmp_path / "wrong.json").write_text(
        json.dumps({"access_key": made.world.credentials[0], "secret_key": "wrong"})
    )
    s3 = f"{made.world.place(0).s3_url}/docs"
    pipe, writing = os.pipe()
    os.write(writing, (tmp_path / "wrong.json").read_bytes())
    os.close(writing)
    for line, code, cause in (
        ((*start, made.target.address), 2, "is encrypted; give the file with its private key"),
        (replace(made.target, home=other.home).restore, 4, "encrypted to another key"),
        ((*start, made.target.address, "--identity", "public"), 2, "a public key"),
        ((*start, made.target.address, "--identity", "nowhere"), 2, "nowhere cannot be read"),
        (other.restore, 3, "there is no backup at"),
        ((*start, str(made.target.home)), 3, "and has disk/"),
        ((*start, s3), 2, "--from-credentials-file"),
        ((*start, s3, "--from-credentials-file", "wrong.json"), 4, "key"),
        ((*start, s3, "--from-credentials-file", f"/dev/fd/{pipe}"), 4, "key"),
        (made.target.restore, 6, "only into an empty cluster"),
    ):
        ran = atoll(*line)
        assert ran.code == code and cause in ran.err.splitlines()[-1], (line, ran.err)
    os.close(pipe)


def test_a_dry_run_lists_everything_also_in_a_cluster_that_is_not_empty(made: Made, atoll: Atoll) -> None:
    ran = atoll(*made.target.restore, "--dry-run", "-o", "json")
    assert ran.code == 0 and "only into an empty cluster" in ran.err.splitlines()[-1], ran.err
    expected = [("docs", key) for key in DOCS] + [("many", key) for key in MANY]
    assert sorted((row["bucket"], row["key"]) for row in ran.json) == sorted(expected)


def test_the_lost_record_of_a_replaced_object_is_named_at_its_time(
    made: Made, atoll: Atoll, tmp_path: Path
) -> None:
    made = made.copied(tmp_path)
    made.files("docs/2026/a", "record")[0].unlink()
    ran = atoll(*made.target.restore, "docs", "--into", "unrecorded", "--at", made.then)
    assert ran.code == 7 and "docs/2026/a: " in ran.err and "has no record" in ran.err, ran.err


def test_an_older_version_in_the_place_of_a_lost_record_is_called_so(
    made: Made, atoll: Atoll, tmp_path: Path
) -> None:
    made = made.copied(tmp_path)
    made.files("docs/2026/a", "record")[-1].unlink()
    ran = atoll(*made.target.restore, "docs/2026/a", "--into", "older")
    assert ran.code == 7 and "an older version in its place" in ran.err, ran.err
    assert made.objects("older") == {"2026/a": b"a"}


def test_another_run_is_not_advised_for_a_key_that_becomes_too_long(made: Made, atoll: Atoll) -> None:
    ran = atoll(*made.target.restore, "docs", "--into", f"longer/{'y' * 200}")
    assert ran.code == 7 and "1 version cannot go there" in ran.err and "again" not in ran.err, ran.err


@pytest.mark.slow
def test_a_bucket_without_versions_is_said_to_get_only_current_objects(
    made: Made, atoll: Atoll, tmp_path: Path
) -> None:
    client, target = made.client, Target.folder(tmp_path / "second")
    for bucket in ("kept", "flat"):
        client.create_bucket(bucket, shards=1)
    client.set_versioning("kept", enabled=True)
    for key, body in (("a", b"1"), ("a", b"2"), ("b", b"3")):
        client.put("kept", key, body)
    client.delete("kept", "b")
    succeed(made.world, *target.add, "kept")
    claimed_at_target(made.world, target)
    client.remove_backup("offsite")
    ran = atoll(*target.restore, "kept", "--into", "flat")
    assert ran.code == 7 and ran.err.count("keeps no") == 1 and "again" not in ran.err, ran.err
    assert made.objects("flat") == {"a": b"2"}


def test_which_addresses_need_local_in_the_line_that_takes_a_target_over() -> None:
    assert all(map(is_local, ("http://127.0.0.1:9000", "http://[::1]", "http://localhost:9000")))
    assert not any(map(is_local, ("", "https://s3.example.org", "http://10.0.0.7")))


def cut(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-9])


def change(file: Path) -> None:
    data = file.read_bytes()
    file.write_bytes(data[:-9] + bytes([data[-9] ^ 1]) + data[-8:])


def swap(file: Path) -> None:
    kind = file.name.split("_")[1]
    shutil.copy(
        next(other for other in file.parents[1].glob(f"*@/*_{kind}_*") if other.parent != file.parent), file
    )


@pytest.mark.parametrize("kind", ["content", "record"])
@pytest.mark.parametrize("damage", only([Path.unlink, change], [cut, swap]))
def test_a_damaged_object_is_named_and_the_rest_is_restored(
    made: Made, atoll: Atoll, tmp_path: Path, kind: str, damage: Callable[[Path], None]
) -> None:
    """Goal: BACKUP-4."""
    made, into = made.copied(tmp_path), f"{damage.__name__}-{kind}"
    damage(made.files("docs/large", kind)[0])
    ran = atoll(*made.target.restore, "docs", "--into", into)
    assert ran.code == 7 and ran.err.count("/large: ") == 1, ran.err
    assert made.objects(into) == {key: body for key, body in DOCS.items() if key != "large"}


def test_objects_outlive_the_record_of_their_bucket(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    made = made.copied(tmp_path)
    shutil.rmtree(Path(made.target.address, ".buckets/docs@"))
    line = (*made.target.restore, "docs", "--into", "by-hand")
    ran = atoll(*line)
    assert ran.code == 7 and "create the bucket by-hand" in ran.err, ran.err
    made.client.create_bucket("by-hand")
    assert atoll(*line, "--yes").code == 7 and made.objects("by-hand") == DOCS


def test_a_restore_with_a_failure_is_not_finished(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    """Goal: BACKUP-3. Only a run that has brought everything lets the new cluster take the target over."""
    made = made.copied(tmp_path)
    for folder in ("many", ".atoll/inventory"):  # less to restore
        shutil.rmtree(Path(made.target.address, folder))
    (content,) = made.files("docs/large", "content")
    content.rename(tmp_path / "aside")
    with site(tmp_path / "new") as new:
        atoll.use_real(new, 0)
        ran = atoll(*made.target.restore)
        assert ran.code == 7 and "is finished" not in ran.err, ran.err
        assert atoll(*made.target.add, "--confirm", "--yes").code == 6
        (tmp_path / "aside").rename(content)
        ran = atoll(*made.target.restore)
        assert ran.code == 0 and "restored 1 version" in ran.err, ran.err
        advice = shlex.split(ran.err.splitlines()[-1].replace(" main ", " offsite "))
        assert advice == ["atoll", *made.target.add, "--confirm"]
        assert atoll(*made.target.add, "--confirm").code == 0


@contextmanager
def under_way(made: Made, client: Client, home: Path, into: str) -> Iterator[subprocess.Popen[str]]:
    """A restore of `many` in a process of its own, which has stored some objects."""

    def has_some() -> bool:
        with suppress(NotFound):
            client.restore_step("open", [], note={"into": into})
            return len(client.list_page(into, limit=3).objects) == 3
        return False

    command = [sys.executable, "-m", "tools.cli", *made.target.restore, "many", "--into", into, "--jobs", "1"]
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(home)}
    with forked.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            wait_until(has_some)
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("how", [signal.SIGKILL, pytest.param(signal.SIGINT, marks=pytest.mark.slow)])
def test_a_second_run_reads_no_content_again(
    made: Made, atoll: Atoll, tmp_path: Path, how: signal.Signals
) -> None:
    made = made.copied(tmp_path)
    for attempt in range(10):  # on a busy machine the restore may end before the signal
        into = f"{how.name.lower()}-{attempt}"
        with interruptible(), under_way(made, made.client, tmp_path, into) as process:
            os.kill(process.pid, how)
            said = process.communicate(timeout=60)[1]
        if made.objects(into) != MANY:
            break
    else:
        pytest.fail("no restore was interrupted")
    assert how == signal.SIGKILL or (process.returncode == 130 and "run this again" in said), said
    assert "Traceback" not in said and "Warning" not in said, said
    for key in made.objects(into):
        made.files(f"many/{key}", "content")[0].unlink()
    ran = atoll(*made.target.restore, "many", "--into", into)
    assert ran.code == 0 and made.objects(into) == MANY, ran.err


@pytest.mark.slow
def test_it_goes_on_when_a_peer_dies(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 3) as world, world.client(1, 2) as client:
        write_profile("real", [world.api_url(0)], *world.credentials, True)
        with under_way(made, client, tmp_path, "many") as process:
            world.kill(0)
            said = process.communicate(timeout=120)[1]
        assert process.returncode == 0 and replace(made, client=client).objects("many") == MANY, said


@pytest.mark.parametrize("peer", ["accepts", "refuses"])
def test_small_objects_share_requests_if_the_peer_accepts_that(
    made: Made, atoll: Atoll, monkeypatch: pytest.MonkeyPatch, peer: str
) -> None:
    send, uploads = Client.restore_step, list[int]()

    def step(client: Client, kind: str, versions: Any, **more: Any) -> Any:
        if more.get("content"):
            if peer == "refuses" and len(versions) > 1:
                raise Invalid("content may follow only a step with one entry, which has a size")
            uploads.append(len(versions))
        return send(client, kind, versions, **more)

    monkeypatch.setattr(Client, "restore_step", step)
    monkeypatch.setattr(entries, "MAX_BATCH_RECORDS", 200)
    ran = atoll(*made.target.restore, "many", "--into", peer, "--yes")
    assert ran.code == 0 and "restored 120 " in ran.err, ran.err
    assert made.objects(peer) == MANY
    assert sorted(uploads) == ([20, 100] if peer == "accepts" else [1] * 120)
