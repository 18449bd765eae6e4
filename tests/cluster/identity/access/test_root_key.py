"""The root key is replaced, switched off, and made anew on a peer's machine."""

import json
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import urlopen

import boto3
import pytest
from botocore.exceptions import ClientError

from atoll.client import Client
from atoll.client.profile import read_profiles
from atoll.errors import AtollError, Conflict, Denied, UnknownOutcome
from peer.base.rootkey import ROOT_OFF
from tests.support.accounts.provider import Provider
from tests.support.api.losing_relay import losing_relay
from tests.support.cli.runner import Atoll
from tests.support.cluster import forked
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.tools import temporary_client
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile
from tools.dev.layout import Layout, peer_environment
from tools.dev.view import heading_lines, panel_lines

PASSWORD = "a long password"
Keys = tuple[str, str]


def atoll(home: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command that has only the profiles in `home`."""
    return forked.run(
        [sys.executable, "-m", "tools.cli", *arguments], env=peer_environment() | {"ATOLL_CONFIG_HOME": str(home)},
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip


def keys_in(text: str) -> Keys:
    found = json.loads(text)
    return found["access_key"], found["secret_key"]


def client_with(url: str, keys: Keys) -> Client:
    return Client(url, access_key=keys[0], secret_key=keys[1], pin=True, patience_s=PATIENCE_S)


def status(world: ClusterWorld, keys: Keys, peer: int = 0) -> int:
    return world.call(
        "GET", "/v1/cluster/ring", headers={"Authorization": f"Bearer {':'.join(keys)}"}, peer=peer
    ).status


def test_the_root_key_is_replaced_switched_off_and_recovered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world, world.client() as root:
        old, url, data = world.credentials, world.api_url(), world.place(0).directory
        root.create_bucket("box")
        root.put("box", "a", b"a")
        link = urlsplit(root.share("box", "a").url).path
        assert world.call("GET", link, authorised=False).status == 200
        root.create_user("ann", role="operator")
        root.give_access_key("taken", "a-long-secret", user="ann", lifetime_s=3600)
        for keys in (
            ("taken", "a-long-secret"),
            ("a:b", "a-long-secret"),
            ("", "a-long-secret"),
            ("new", "short"),
        ):
            with pytest.raises(AtollError) as refused:
                root.set_root_key(*keys)
            assert refused.value.status in (400, 409)
        assert world.call("DELETE", "/v1/root-key").code == "NoOperator", "ann has only a key that expires"
        assert status(world, old) == 200

        atoll(
            tmp_path, "profile", "add", "p", "--endpoint", url, "--credentials-file", str(data / "root.json")
        )
        stream = world.connection(0, 60.0)
        stream.request("GET", "/v1/events", headers={"Authorization": world.authorization})
        events = stream.getresponse()
        assert events.status == 200
        replaced = atoll(tmp_path, "key", "root", "--replace", "--yes", "-o", "json", "--profile", "p")
        assert replaced.returncode == 0 and "1 share link " in replaced.stderr, replaced.stderr
        new = keys_in(replaced.stdout)
        assert (status(world, old), status(world, new)) == (403, 200)
        assert keys_in((data / "root.json").read_text()) == new
        assert world.call("GET", link, authorised=False).status == 404
        wait_until(lambda: not events.read1(), "the stream of the former key ends")
        stream.close()

        with client_with(url, new) as second:
            second.create_user("bob", password=PASSWORD, role="operator")
            second.create_user("eve", password=PASSWORD)
        with Client(url) as eve:
            eve.sign_in("eve", PASSWORD)
            for attempt in (eve.switch_root_key_off, lambda: eve.set_root_key("mine", "a-long-secret")):
                with pytest.raises(Denied):
                    attempt()
            eve.create_bucket("hers")
        off = atoll(tmp_path, "key", "root", "--off", "--yes", "--profile", "p")
        assert off.returncode == 0 and "warning" not in off.stderr, off.stderr
        for keys in (old, new, ("", ""), ("(machine)", "1.00"), keys_in((data / "root.json").read_text())):
            assert status(world, keys) == 403

        with Client(url) as bob:
            signed = {
                "Authorization": f"Bearer {bob.sign_in('bob', PASSWORD)}",
                "Content-Type": "application/json",
            }
            for change in ({"role": "user"}, {"state": "disabled"}, {"policies": ["readonly"]}):
                assert (
                    world.call("PATCH", "/v1/users/bob", json.dumps(change).encode(), signed).code
                    == "OwnAccount"
                )
            assert world.call("DELETE", "/v1/users/bob", None, signed).code == "OwnAccount"
            deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::hers"}
            policy = json.dumps(
                {"policy": json.dumps({"Version": "2012-10-17", "Statement": [deny]})}
            ).encode()
            assert world.call("PUT", "/v1/buckets/hers/policy?tenant=eve", policy, signed).status == 200
            assert world.call("DELETE", "/v1/buckets/hers/policy?tenant=eve", None, signed).status == 204

        monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
        write_profile("here", [url], ROOT_OFF, ROOT_OFF)
        write_profile("elsewhere", ["http://elsewhere.invalid:7401"], ROOT_OFF, ROOT_OFF)
        recovered = atoll(tmp_path, "recover", "root", "--data", str(data), "--yes", "-o", "json")
        assert recovered.returncode == 0 and "atoll profile add" in recovered.stderr, recovered.stderr
        third = keys_in(recovered.stdout)
        stored = {name: one.access_key for name, one in read_profiles().usable.items()}
        assert stored == {"p": new[0], "here": third[0], "elsewhere": ROOT_OFF}
        stale = world.call("GET", "/v1/buckets", None, {"Authorization": f"Bearer {ROOT_OFF}:{ROOT_OFF}"})
        assert stale.status == 403 and "there is one again" in stale.message
        assert (status(world, new), status(world, third)) == (403, 200)
        headers = {"Authorization": f"Bearer {':'.join(third)}"}

        def audited() -> set[tuple[str, str]]:
            rows = world.call("GET", "/v1/audit", None, headers).json["events"]
            return {(row["kind"], row["about"]) for row in rows}

        wanted = {("root.replace", new[0]), ("root.off", "root"), ("root.recover", third[0])}
        wait_until(lambda: audited() >= wanted, "it is audited")
        assert new[1].encode() not in world.call("GET", "/v1/audit", None, headers).body

        for problem, words in ((UnknownOutcome, "it is not known whether"), (Conflict, "no new root key")):
            monkeypatch.setattr(Client, "set_root_key", Mock(side_effect=problem("why")))
            ran = Atoll(tmp_path, monkeypatch)("recover", "root", "--data", str(data), "--yes", "-o", "json")
            assert ran.code == 7 and ran.err.startswith(words) and status(world, keys_in(ran.out)) == 200, ran

        world.kill(0)
        stopped = atoll(tmp_path, "recover", "root", "--data", str(data), "--yes")
        assert stopped.returncode == 5 and "start it" in stopped.stderr and "profile" not in stopped.stderr


def test_dev_offers_no_root_key_while_it_is_off(tmp_path: Path) -> None:
    layout = Layout(tmp_path, 1, 7400, 1)
    layout.places[0].directory.mkdir()
    for key, offered in (("AK1", True), (ROOT_OFF, False)):
        (layout.places[0].directory / "root.json").write_text(
            json.dumps({"access_key": key, "secret_key": key})
        )
        for text in (str(heading_lines(layout)), str(panel_lines(layout, []))):
            assert ("mb demo" in text, "root.json" in text, "login admin" not in text) == (offered,) * 3


def test_switching_off_warns_if_only_a_provider_lets_operators_in(tmp_path: Path) -> None:
    with (
        Provider() as provider,
        ClusterWorld(tmp_path / "peers", 1, replicas=1) as world,
        world.client() as root,
    ):
        root.set_provider("id", **provider.settings(rules=[{"subject": "boss", "role": "operator"}]))
        provider.sign_in(world.api_url(), "id", "boss")
        root.create_user("admin", password=PASSWORD, role="operator")
        assert "warning" not in world.atoll("key", "root", "--off", "--no-input").stderr
        root.change_user("admin", state="disabled")
        off = world.atoll("key", "root", "--off", "--yes")
        assert off.returncode == 0 and "while the provider is down" in off.stderr, off.stderr


def test_a_peer_that_was_away_never_accepts_the_former_key(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers") as world, world.client(0, pin=True) as root:
        old, new = world.credentials, ("another", "another-secret")
        wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "healthy", 60.0)
        world.kill(2)
        root.set_root_key(*new)
        assert (status(world, old, 1), status(world, new, 1)) == (403, 200)
        world.start(2)
        answers = []

        def answered() -> bool:
            try:
                answers.append(status(world, old, 2))
            except OSError:
                return False
            return True

        wait_until(answered, "it answers", 60.0)
        assert answers == [403]

        world.kill(1)
        world.kill(2)
        data = str(world.place(0).directory)
        meanwhile = atoll(tmp_path, "recover", "root", "--data", data, "--yes", "-o", "json")
        assert meanwhile.returncode == 7 and "is not known whether" in meanwhile.stderr, meanwhile.stderr
        assert status(world, keys_in(meanwhile.stdout)) == 200


@pytest.mark.slow
def test_a_machine_starts_applies_and_recovers_while_the_root_key_is_off(tmp_path: Path) -> None:
    """Goal: the variables of the founding neither bring their key back nor stop a start, also of a new disk."""
    (tmp_path / "apply.toml").write_text("[buckets.later]\n")
    with MachineWorld(tmp_path, disks=2) as world:
        machine = world.machines[0]
        with world.client() as root:
            root.create_user("bob", password=PASSWORD, role="operator")
            root.switch_root_key_off()
        assert machine.stop() == 0
        machine.disks.append(machine.new_disk(9))
        machine.start("--apply", str(tmp_path / "apply.toml")).wait_ready()
        assert machine.call("GET", "/v1/buckets").status == 403
        file = machine.disks[0] / "root.json"
        assert SECRET not in file.read_text()
        assert (
            atoll(
                tmp_path, "health", "--ready", "--endpoint", machine.url, "--credentials-file", str(file)
            ).returncode
            == 0
        )
        with Client(machine.url, patience_s=PATIENCE_S) as bob:
            bob.sign_in("bob", PASSWORD)
            assert [one.name for one in bob.buckets()] == ["later"]
        shown = []

        def recovers() -> bool:
            shown.append(
                atoll(tmp_path, "recover", "root", "--data", str(machine.disks[1]), "--yes", "-o", "json")
            )
            assert shown[-1].returncode in (0, 7), shown[-1].stderr
            return shown[-1].returncode == 0

        wait_until(recovers, "the ring takes a key", 60.0)
        keys = keys_in(shown[-1].stdout)
        assert keys != (ACCESS, SECRET)
        wait_until(lambda: keys_in(file.read_text()) == keys, "root.json follows")
        with client_with(machine.url, keys) as root:
            assert root.nodes()


def test_a_lost_answer_loses_no_key_and_the_former_one_signs_nothing(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world, losing_relay(world) as relay:
        old, file = world.credentials, world.place(0).directory / "root.json"
        s3 = boto3.client(
            "s3", endpoint_url=world.place(0).s3_url, aws_access_key_id=old[0], aws_secret_access_key=old[1],
            region_name="us-east-1",
        )  # fmt: skip
        s3.create_bucket(Bucket="box")
        temporary = temporary_client(world, old)
        presigned = s3.generate_presigned_url("list_objects", {"Bucket": "box"})
        urlopen(presigned, timeout=60).close()
        relay.wanted = lambda verb, path: verb == "PUT" and not relay.lost
        replaced = atoll(
            tmp_path, "key", "root", "--replace", "--yes", "-o", "json", "--endpoint", relay.url, "--credentials-file",
            str(file),
        )  # fmt: skip
        assert relay.lost and replaced.returncode == 0, replaced.stderr
        assert status(world, keys_in(replaced.stdout)) == 200
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            s3.list_buckets()
        with pytest.raises(HTTPError, match="403") as refused:
            urlopen(presigned, timeout=60)
        refused.value.close()
        with pytest.raises(ClientError):
            temporary.list_buckets()

        new = keys_in(replaced.stdout)
        temporary = temporary_client(world, new)
        with client_with(world.api_url(), new) as root:
            root.create_user("bob", password=PASSWORD, role="operator")
            root.switch_root_key_off()
        with pytest.raises(ClientError):
            temporary.list_buckets()
