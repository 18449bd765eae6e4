"""The journal and the last use of access keys, on real peers that stop and crash."""

import base64
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import boto3

from atoll.client.methods.people import KeyInfo
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until


def today() -> str:
    return datetime.now(UTC).date().isoformat()


def uses(world: ClusterWorld, first_day: str) -> dict[str, str]:
    """By label: "used" since `first_day`, "never" or "unknown"."""

    def word(key: dict[str, Any]) -> str:
        if "last_used" in key:
            return "used" if key["last_used"] >= first_day else "earlier"
        return "never" if key["last_used_exact"] else "unknown"

    return {key["label"]: word(key) for key in world.json_of("/v1/keys?all=true")["keys"]}


def basic(key: KeyInfo, secret: str | None = None) -> dict[str, str]:
    pair = f"{key.access_key}:{secret or key.secret_key}"
    return {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}


def list_with_temporary_key(world: ClusterWorld, parent: KeyInfo) -> None:
    """Peer 2 issues the key, and peer 1 sees only its use."""
    session = boto3.Session(parent.access_key, parent.secret_key, region_name="us-east-1")
    sts = session.client("sts", endpoint_url=world.place(2).s3_url)
    key = sts.assume_role(RoleArn="arn:aws:iam::1:role/any-role", RoleSessionName="test")["Credentials"]
    session = boto3.Session(key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"], "us-east-1")
    session.client("s3", endpoint_url=world.place(1).s3_url).list_buckets()


def journal_of(world: ClusterWorld, name: str) -> list[dict[str, Any]]:
    return [event for event in world.json_of("/v1/cluster/log")["events"] if event["node"]["name"] == name]


def test_uses_and_journal_survive_a_restart_and_a_crash_and_never_is_said_only_if_known(
    tmp_path: Path,
) -> None:
    first_day = today()
    with ClusterWorld(tmp_path) as world, world.client(0, pin=True) as root:
        root.create_user("ann")
        keys = {
            label: root.create_access_key(user="ann", label=label)
            for label in ("api", "dav", "s3", "sts", "idle")
        }

        assert world.call("GET", "/v1/buckets", headers=basic(keys["api"]), peer=1).status == 200
        assert (
            world.call("PROPFIND", "/dav/", headers=basic(keys["dav"]) | {"Depth": "0"}, peer=1).status == 207
        )
        boto(world, 1, key=(keys["s3"].access_key, keys["s3"].secret_key or "")).list_buckets()
        list_with_temporary_key(world, keys["sts"])
        assert world.call("GET", "/v1/buckets", headers=basic(keys["idle"], "wrong"), peer=1).status == 403
        known = dict.fromkeys(keys, "used") | {"idle": "never"}
        assert uses(world, first_day) == known
        table = world.atoll("key", "list", "--all")
        assert (
            "LAST USED" in table.stdout and table.stdout.count("never") == len(keys) + 1 and not table.stderr
        )

        name = world.place(1).name
        before = journal_of(world, name)
        world.stop(1)
        assert uses(world, first_day) == dict.fromkeys(keys, "unknown") | {"sts": "used"}
        table = world.atoll("key", "list", "--all")
        assert table.stdout.count("unknown") == len(keys) - 1 and "a peer does not answer" in table.stderr
        world.restart(1)
        wait_until(lambda: uses(world, first_day) == known, "the restarted peer is asked")
        after = journal_of(world, name)
        assert after[: len(before)] == before and "stopping" in [event["code"] for event in after]

        root.create_bucket("box")
        late = root.create_access_key(user="ann", label="late")
        assert world.call("GET", "/v1/buckets", headers=basic(late), peer=1).status == 200
        before = journal_of(world, name)
        world.stop(2)  # so that the put needs the disk of peer 1
        assert uses(world, first_day)["sts"] == "used", "a temporary key counts for its parent"
        root.put("box", "file", b"a commit")
        world.kill(1)
        world.start_again()
        known |= {"late": "used", "idle": "unknown", "new": "never"}
        root.create_access_key(user="ann", label="new")
        wait_until(lambda: uses(world, first_day) == known, "only the key from before the crash is in doubt")
        after = journal_of(world, name)
        assert after[: len(before)] == before and len({event["id"] for event in after}) == len(after)
        assert [event["code"] for event in after].count("started") == 3

        listed = json.loads(world.atoll("key", "list", "--all", "-o", "json").stdout)
        assert [key["last_used_exact"] for key in listed if key["label"] in ("idle", "new")] == [False, True]
        stored = b"".join(path.read_bytes() for path in world.place(1).directory.rglob("atoll.db*"))
        assert b"journal/" in stored and b"has started" not in stored
