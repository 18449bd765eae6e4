"""Rewinds, listings with `at`, renames and restores read, write and delete nothing that a sender's policies forbid."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client, Denied, Grant
from tests.support.api.rewinds import Drive, now, told
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tools.clikit import exits

DENIED = "AccessDenied"


class Office:
    """A bucket with versions, and senders who may do everything below `open/` except what a test denies."""

    def __init__(self, root: Client, drive: Drive) -> None:
        self.root, self.drive, self.bucket = root, drive, drive.name

    def on(self, effect: str, action: str, keys: str) -> dict[str, Any]:
        return {"Effect": effect, "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{self.bucket}/{keys}"}

    def listing(self, effect: str, prefix: str) -> dict[str, Any]:
        return {
            "Effect": effect, "Action": "s3:ListBucket*", "Resource": f"arn:aws:s3:::{self.bucket}",
            "Condition": {"StringLike": {"s3:prefix": prefix}},
        }  # fmt: skip

    def sender(self, holder: str, *denials: dict[str, Any]) -> Drive:
        """An operator, whose user, group or key (`holder`) has the policy."""
        name, root = self.bucket, self.root
        statements = [self.on("Allow", "*", "open/*"), self.listing("Allow", "open/*"), *denials]
        root.set_policy(name, json.dumps({"Statement": statements}))
        if holder == "group":
            root.set_group(name, [name])
        limits: Any = {"user": {"policies": [name]}, "group": {"groups": [name]}, "key": {}}[holder]
        root.create_user(name, tenant="operators", role="operator", **limits)
        self.key = root.create_access_key(user=name, policies=[name] if holder == "key" else None)
        return Drive(
            self.drive.world, name, {"Authorization": f"Bearer {self.key.access_key}:{self.key.secret_key}"}
        )

    def touched(self, before: set[tuple[str, str]]) -> set[str]:
        """The keys that have gained or lost a version."""
        return {key for key, _ in before ^ self.drive.versions()}


@pytest.fixture
def office(cluster: ClusterWorld, bucket: str) -> Iterator[Office]:
    with cluster.client(0, pin=True) as root:
        yield Office(root, Drive.versioned(cluster, bucket))


@pytest.mark.parametrize("holder", ["user", "group", "key"])
def test_a_rewind_and_a_listing_of_the_past_obey_each_statement(office: Office, holder: str) -> None:
    drive, on = office.drive, office.on
    for key in ("free", "unread", "unwritten", "left", "hidden", "to-unread", "shut/old"):
        drive.put(f"open/{key}", b"then", x_atoll_meta_a="1")
    drive.put("open/tagged", b"then", x_atoll_meta_a="1", x_atoll_tags="class=top")
    drive.put("secret/came", b"then")
    drive.put("secret/edited", b"then")
    then = now()
    for key in ("free", "unread", "unwritten", "undeleted", "new", "tagged", "shut/old", "shut/new"):
        drive.put(f"open/{key}", b"later")
    drive.put("secret/edited", b"later")
    drive.rename("open/left", "secret/left")
    drive.rename("open/hidden", "open/shut/renamed")
    drive.rename("open/to-unread", "open/unread-too")
    drive.rename("secret/came", "open/came")
    sender = office.sender(
        holder, on("Deny", "*", "open/shut/*"), office.listing("Deny", "open/shut/*"),
        on("Deny", "GetObjectVersion", "open/unread*"), on("Deny", "PutObject", "open/unwritten"),
        on("Deny", "DeleteObject", "open/undeleted"), on("Deny", "DeleteObjectVersion", "*"),
        on("Deny", "GetObject*", "*") | {"Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "top"}}},
    )  # fmt: skip
    before = drive.versions()

    for prefix in ("", "secret/", "open/shut/"):
        assert sender.call("GET", f"/objects?at={then}&prefix={prefix}").code == DENIED
        assert sender.call("POST", "/rewind", {"prefix": prefix, "to": then, "as_of": now()}).code == DENIED
    for key in ("secret/edited", "open/shut/old"):
        assert sender.call("POST", "/rewind", {"key": key, "to": then, "as_of": now()}).code == DENIED
    (page,) = sender.pages(at=then, prefix="open/", delimiter="/", metadata="true")
    assert [one["key"] for one in page["missing"]] == ["open/hidden", "open/left"]
    assert "open/shut/renamed" not in json.dumps(page)
    readable = {"open/free": True, "open/unwritten": True}
    readable |= dict.fromkeys(("open/tagged", "open/to-unread", "open/unread"), False)
    assert {one["key"]: bool(one["metadata"]) for one in page["objects"]} == readable
    for one in page["objects"]:
        got = sender.call("GET", f"/objects/{one.get('now', one)['key']}?version={one['version']}")
        assert got.status == (200 if readable[one["key"]] else 403)

    refused = [
        "unread",
        "unwritten",
        "undeleted",
        "tagged",
        "left",
        "hidden",
        "to-unread",
        "shut/old",
        "shut/new",
        "shut/renamed",
    ]
    expected = {f"open/{key}": DENIED for key in refused} | {
        "open/free": "changes",
        "open/new": "AdditionFailed",
    }
    expected |= dict.fromkeys(("open/came", "open/unread-too"), "RenameNotUndone")
    expected["open/shut/renamed"] = "RenameNotUndone"
    preview = sender.run(then, prefix="open/")[1]
    assert not office.touched(before)
    changes = sender.run(then, prefix="open/", as_of=now())[1]
    assert told(preview) == expected == told(changes)
    assert sender.rewind(then, key="open/new") == {"open/new": "goes"}
    assert office.touched(before) == {"open/free", "open/new"} and drive.versions() > before
    assert "secret" not in json.dumps([page, preview, changes])


@pytest.mark.parametrize("rename", [False, True])
def test_a_move_needs_to_read_and_delete_its_source_and_to_write_its_target(
    office: Office, rename: bool
) -> None:
    drive, on = office.drive, office.on
    for key in ("open/free", "open/unread", "open/undeleted", "open/kept", "open/shut/a", "secret/a"):
        drive.put(key, key.encode())
    other = Drive.versioned(drive.world, f"{drive.name}-other")
    sender = office.sender(
        "group", on("Deny", "*", "open/shut/*"), on("Deny", "GetObject", "open/unread"),
        on("Deny", "DeleteObject", "open/undeleted"), on("Deny", "DeleteObjectVersion", "open/kept"),
    )  # fmt: skip
    before = drive.versions()

    def move(key: str, to_key: str, to_bucket: str | None = None) -> int:
        body = {"key": key, "to_key": to_key, "to_bucket": to_bucket, "rename": rename}
        return sender.call("POST", "/move", body).status

    for key in ("open/unread", "open/undeleted", "open/shut/a", "secret/a", "secret/missing"):
        assert move(key, "open/to") == 403, key
    for key in ("open/shut/a", "open/shut/b", "secret/a"):
        assert move("open/free", key) == 403, key
    assert move("open/free", "open/free", other.name) == 403
    assert not office.touched(before) and not other.versions()
    assert move("open/kept", "open/to") == (403 if rename else 200)
    assert drive.versions() >= before
    assert move("open/free", "open/moved") == 200


def test_a_rename_keeps_a_version_of_which_its_peer_has_not_heard_yet(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: versioning was enabled through another peer."""
    drive = Drive(cluster, bucket)
    drive.put("a", b"null")
    with cluster.client(1, pin=True) as root:
        root.create_user(bucket, tenant="operators", policies=["backup"])
        key = root.create_access_key(user=bucket)
        sender = Drive(cluster, bucket, {"Authorization": f"Bearer {key.access_key}:{key.secret_key}"})
        sender.rename("a", "b")
        root.set_versioning(bucket, enabled=True)
    assert sender.call("POST", "/move", {"key": "b", "to_key": "c", "rename": True}).code == DENIED
    assert drive.versions() == {("b", "null")}


def test_an_announced_move_is_refused_in_the_name_of_the_senders_policy(office: Office) -> None:
    """Goal: and it names only what the sender has named, not what others have shared."""
    office.drive.put("open/shut/private", b"")
    office.root.share(office.bucket, "open/shut/private")
    sender = office.sender("user", office.on("Deny", "DeleteObject", "open/shut/*"))
    for step in ("open/", "open/shut/", ""):
        body = json.dumps({"bucket": office.bucket, "steps": [{"key": step}], "stage": "begin"})
        refused = sender.world.call("POST", "/v1/shares/moves", body.encode(), sender.headers)
        assert refused.code == DENIED and "private" not in refused.message
        assert (
            f"statement 3 of policy {office.bucket!r} of the user denies s3:DeleteObject" in refused.message
        )


def test_no_limited_operator_restores_from_a_backup(office: Office) -> None:
    office.sender("key")
    root, name = office.root, office.bucket
    entry = {"area": name, "key": "open/a", "size": 0, "current": True, "version": "00" + "3" * 29 + "0"}
    entry["state"] = {"modified_us": 1, "etag": "d41d8cd98f00b204e9800998ecf8427e", "content_type": "a/b"}
    keys = [office.key, root.create_access_key(user=name, grants=[Grant(name, "", read=True, write=True)])]
    root.set_group(name, ["readwrite"])
    for mark, limits in (
        ("a", {"policies": ["readwrite"]}),
        ("b", {"groups": [name]}),
        ("c", {"confined": True}),
    ):
        root.create_user(f"{name}-{mark}", tenant="operators", role="operator", **limits)
        keys.append(root.create_access_key(user=f"{name}-{mark}"))
    for key in keys:
        url = office.drive.world.api_url()
        with Client(url, access_key=key.access_key, secret_key=key.secret_key, pin=True) as client:
            for step in ("begin", "account", "bucket", "version", "bucket-done", "end"):
                with pytest.raises(Denied):
                    client.restore_step(step, [entry])
    assert not office.drive.versions()
    assert root.restore_step("version", [entry])[0].outcome == "restored"


def test_the_commands_work_in_an_allowed_folder_and_name_the_policy_elsewhere(
    office: Office, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    drive, name = office.drive, office.bucket
    for key in ("open/a", "open/unread", "secret/ä"):
        drive.put(key, b"then")
    then = now()
    drive.put("open/a", b"later")
    drive.put("open/unread", b"later")
    office.sender("user", office.on("Deny", "GetObjectVersion", "open/unread"))
    atoll = Atoll(tmp_path, monkeypatch)
    monkeypatch.setenv("ATOLL_ENDPOINT", drive.world.api_url())
    monkeypatch.setenv("ATOLL_ACCESS_KEY", office.key.access_key)
    monkeypatch.setenv("ATOLL_SECRET_KEY", str(office.key.secret_key))

    assert "unread" in atoll("ls", f"{name}/open/", "--at", then).out
    got = atoll("get", "-r", f"{name}/open", "copy", "--at", then)
    assert got.code == exits.PARTLY and "denies s3:GetObjectVersion" in got.err, got
    assert {one.name: one.read_bytes() for one in Path("copy").rglob("*") if one.is_file()} == {"a": b"then"}
    assert atoll("get", f"{name}/open/a", "-", "--at", then).out == "then"
    rewound = atoll("rewind", f"{name}/open", "--to", then, "--yes")
    assert rewound.code == exits.PARTLY and "denies s3:GetObjectVersion" in rewound.err, rewound
    assert drive.contents() == {"open/a": b"then", "open/unread": b"later", "secret/ä": b"then"}
    assert atoll("mv", "--rename", f"{name}/open/a", f"{name}/open/b").code == 0
    assert atoll("share", f"{name}/open", "-o", "json").json["prefix"] == "open/"
    for command in (["share"], ["stat"], ["get"], ["rm"], ["mv", f"{name}/open/b"]):
        refused = atoll(*command, f"{name}/secret/ä")
        assert refused.code == exits.DENIED and f"no policy of the user ({name}) allows" in refused.err, (
            refused
        )
        assert "'secret/ä'" in refused.err
