"""Goal: going back adds before it removes (REWIND-6), and may use twice a quota (QUOTA-4)."""

import json
import shlex

import pytest
from botocore.exceptions import ClientError

from tests.support.api.rewinds import Drive, now, told
from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

FILES = {f"z/{number}": bytes([number]) * 1000 for number in range(6)}
MOVED = {"a" + key[1:]: data for key, data in FILES.items()}


atoll = pytest.fixture(on_cluster)


@pytest.fixture
def drive(cluster: ClusterWorld, bucket: str) -> Drive:
    return Drive.versioned(cluster, bucket)


def moved(drive: Drive, *, pages_apart: bool = False) -> str:
    """Store FILES, move them as `mv -r` does, and return the time in between."""
    for key, data in FILES.items():
        drive.put(key, data)
    then = now()
    for key, to_key in zip(FILES, MOVED, strict=True):
        drive.ok("POST", "/move", {"key": key, "to_key": to_key})
    if pages_apart:
        drive.ok("POST", "/delete", {"objects": [{"key": f"m/{number}"} for number in range(1000)]})
    counted(drive, 12)
    return then


def counted(drive: Drive, objects: int) -> None:
    with drive.world.client() as client:
        wait_until(
            lambda: (drive.name, objects) in [(one.name, one.objects) for one in client.usage()],
            "all is counted",
        )


def limit(drive: Drive, **limits: int) -> None:
    drive.ok("PATCH", "", {"limits": limits})


def deny_put(drive: Drive, key: str) -> None:
    resource = f"arn:aws:s3:::{drive.name}/{key}"
    statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": resource}
    drive.ok("PUT", "/policy", {"policy": json.dumps({"Statement": [statement]})})


@pytest.mark.parametrize("limits", [{"bytes": 13_000}, {"objects": 13}], ids=str)
def test_a_rewind_and_its_undo_may_use_twice_the_quota(
    atoll: Atoll, drive: Drive, limits: dict[str, int]
) -> None:
    line = "rewind", drive.name, "--to", moved(drive), "--yes"
    limit(drive, **limits)
    done = atoll(*line)
    assert done.code == 0 and drive.contents() == FILES and "Undoing" not in done.err
    assert drive.call("PUT", "/objects/more", b"x").code == "QuotaExceeded"
    assert atoll(*shlex.split(done.err.rpartition("to undo: atoll")[2]), "--yes").code == 0
    assert drive.contents() == MOVED

    counted(drive, 24)
    versions, refused = drive.versions(), atoll(*line)
    assert refused.code and "twice the quota" in refused.err and "delete" not in refused.err
    assert atoll(*line, "--dry-run").code == refused.code and drive.versions() == versions
    limit(drive, **{name: most * 16 // 13 for name, most in limits.items()})
    raised = atoll(*line)
    assert raised.code == 0 and "Undoing this would need" in raised.err and drive.contents() == FILES


@pytest.mark.slow
def test_across_pages_nothing_goes_before_all_has_returned(drive: Drive) -> None:
    then = moved(drive, pages_apart=True)
    limit(drive, bytes=8_999)
    with pytest.raises(AssertionError, match="QuotaExceeded"):
        drive.rewind(then)
    assert drive.contents() == MOVED
    limit(drive, bytes=13_000)

    asked, changes, looked = {"to": then, "prefix": "", "as_of": now(), "after": ""}, [], 0
    previewed = drive.ok("POST", "/rewind", asked | {"as_of": None})["next"]
    assert drive.call("POST", "/rewind", asked | {"after": previewed}).status == 400
    while asked["after"] is not None:
        page = drive.ok("POST", "/rewind", asked)
        assert set(drive.contents().values()) == set(FILES.values()), "it may be cut here"
        changes, looked, asked["after"] = changes + page["changes"], looked + page["looked"], page["next"]
        if looked == 1000:  # it has measured, and foreseen no failure
            deny_put(drive, "z/5")
    failed = dict.fromkeys(MOVED, "AdditionFailed") | {"z/5": "AccessDenied"}
    assert told(changes) == dict.fromkeys(FILES, "returns") | failed and looked == 1012
    assert told(drive.run(then)[1]) == failed
    deny_put(drive, "other")
    drive.rewind(then)
    assert drive.contents() == FILES


@pytest.mark.slow
@pytest.mark.parametrize("edited", [[], ["z/4"], ["z/5"], list(FILES)], ids=str)
def test_a_key_that_is_written_between_passes_is_named_once_and_its_copy_stays(
    drive: Drive, edited: list[str]
) -> None:
    then = moved(drive, pages_apart=True)
    for key in edited:
        drive.put(key, b"edited")
    asked, looked = {"prefix": "", "as_of": now(), "after": ""}, 0
    while looked < 1000:  # until it has measured
        page = drive.ok("POST", "/rewind", asked | {"to": then})
        looked, asked["after"] = looked + page["looked"], page["next"]
    if "z/5" in edited:
        drive.delete("z/5")
    else:
        drive.put("z/5", b"meanwhile")
    changes = told(drive.run(then, **asked)[1])
    assert (changes["z/5"], changes["a/5"]) == ("ChangedMeanwhile", "AdditionFailed")
    assert set(FILES.values()) <= set(drive.contents().values())


def test_the_only_current_copy_is_neither_overwritten_nor_deleted(drive: Drive) -> None:
    for key in ("denied", "covered", "edited", "taken"):
        drive.put(key, key.encode())
    then = now()
    drive.ok("POST", "/move", {"key": "taken", "to_key": "away"})
    as_of = now()
    drive.put("taken", b"meanwhile")
    assert told(drive.run(then, as_of=as_of)[1]) == {"taken": "ChangedMeanwhile", "away": "AdditionFailed"}
    drive.ok("POST", "/move", {"key": "denied", "to_key": "covered"})
    drive.put("edited", b"later")
    deny_put(drive, "denied")
    drive.rewind(then)
    assert drive.contents() == {
        "covered": b"denied",
        "edited": b"edited",
        "taken": b"taken",
        "away": b"taken",
    }
    assert drive.rewind(then, key="away") == {"away": "goes"}


def test_a_restore_without_room_does_not_advise_deleting_versions(atoll: Atoll, drive: Drive) -> None:
    drive.put("a", bytes(1000))
    then, ((_, version),) = now(), drive.versions()
    drive.delete("a")
    counted(drive, 1)
    limit(drive, bytes=1500)
    refused = atoll("restore", f"{drive.name}/a")
    assert refused.code and "atoll rewind" in refused.err and "old versions" not in refused.err
    name = {"Bucket": drive.name, "Key": "a"}
    with pytest.raises(ClientError, match="atoll rewind"):
        boto(drive.world).copy_object(**name, CopySource=name | {"VersionId": version})
    assert atoll("rewind", f"{drive.name}/a", "--to", then, "--yes").code == 0 and drive.contents()
