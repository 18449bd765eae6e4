"""Real peers on machines whose clocks are wrong by more than a year."""

import time
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from urllib.request import urlopen

import pytest

from atoll.client import AtollError
from peer.identity.accounts.machine import MACHINE, machine_secret
from peer.identity.accounts.sealing import Sealer
from tests.support.backup.drills import s3_of
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.wrong_clock import WrongClock
from tests.support.waiting import wait_until

KEYS = [f"new/{number:02}" for number in range(30)]
QUICK = {"ATOLL_UPKEEP_EVERY": "300ms"}


def machines(home, clock: WrongClock, count: int, wrong: int = 1, **more) -> ClusterWorld:
    """The last `wrong` ones have the clock."""

    def under(index):
        return clock.command if index >= count - wrong else []

    class Zoned(ClusterWorld):
        def command(self, index):
            return [*super().command(index), "--zone", f"m{index}"]

    return Zoned(home, count, replicas=count, under=under, environment=QUICK, **more)


def fill(world: ClusterWorld) -> str:
    """Objects that expire after a year, and a version that is locked for 30 days. Returns its id."""
    with world.client(0, pin=True) as client:
        client.create_bucket("year", shards=16)
        client.set_lifecycle("year", {"rules": [{"expire": {"days": 365}}]})
        for key in KEYS:
            client.put("year", key, b"x")
        client.create_bucket("locked")
        client.set_versioning("locked", enabled=True)
        client.set_lock("locked", mode="compliance", days=30)
        return client.put("locked", "deed", b"x").version


def wait_for_two_passes(world: ClusterWorld, peer: int) -> None:
    def passes() -> int:
        workers = world.json_of("/v1/cluster/workers", peer=peer)["workers"]
        own = [one for one in workers if one["node"]["name"] == world.place(peer).name]
        return sum(one["detail"]["passes"] for one in own if one["worker"] == "upkeep")

    before = passes()
    wait_until(lambda: passes() >= before + 2, "the rules were carried out")


def assert_nothing_is_destroyed(world: ClusterWorld, peer: int, version: str) -> None:
    wait_for_two_passes(world, peer)
    with world.client(peer, pin=True) as client:
        assert [one.key for one in client.list("year")] == KEYS
        with pytest.raises(AtollError) as refusal:
            client.delete("locked", "deed", version=version)
        assert refusal.value.code == "ObjectLocked"


def clock_warnings(world: ClusterWorld, peer: int = 0) -> list[dict]:
    return [one for one in world.json_of("/v1/cluster", peer=peer)["warnings"] if one["code"] == "clock_skew"]


def is_now(moment: datetime) -> bool:
    return abs(moment - datetime.now(UTC)) < timedelta(hours=1)


@pytest.mark.parametrize("days", [400, pytest.param(-400, marks=pytest.mark.slow)])
def test_one_machine_of_three_goes_by_the_clocks_of_the_others(tmp_path, days):
    clock = WrongClock(tmp_path)
    with machines(tmp_path, clock, 3, tls="auto") as world:
        version = fill(world)
        world.stop(2)
        clock.set(days=days)
        world.start(2)
        world.wait_ready(2)  # over TLS, so its certificate is valid
        assert_nothing_is_destroyed(world, 2, version)
        assert is_now(parsedate_to_datetime(world.call("GET", "/health", peer=2).headers["date"]))
        assert [(one["node"], "400 days" in one["message"]) for one in clock_warnings(world)] == [
            ("peer-3", True)
        ]

        clock.set(days=-2 * days)  # while it runs
        with world.client(2, pin=True) as client:
            client.put("year", "stamped", b"x")
            assert is_now(client.stat("year", "stamped").modified)
            client.delete("year", "stamped")
        assert_nothing_is_destroyed(world, 2, version)

        clock.set(days=0)  # as the warning advises
        wait_until(lambda: world.json_of("/v1/cluster")["summary"]["title"] == "All is well")


@pytest.mark.slow
def test_signatures_links_and_keys_work_through_the_machine_with_the_wrong_clock(tmp_path):
    clock = WrongClock(tmp_path)
    clock.set(days=400)
    with machines(tmp_path, clock, 3) as world:
        fill(world)
        wait_until(
            lambda: is_now(parsedate_to_datetime(world.call("GET", "/health", peer=2).headers["date"]))
        )
        s3 = s3_of(world, peer=2, attempts=1)
        signed = s3.generate_presigned_url("get_object", {"Bucket": "year", "Key": KEYS[0]}, ExpiresIn=600)
        assert urlopen(signed).read() == s3.get_object(Bucket="year", Key=KEYS[0])["Body"].read() == b"x"
        with world.client(0, pin=True) as client:
            link = client.share("year", KEYS[0], life=timedelta(days=1))
        assert world.call("GET", "/" + link.url.split("/", 3)[3], peer=2, authorised=False).status == 200
        # A command on that machine makes its pass by the wrong clock.
        key = bytes.fromhex((world.place(2).directory / "cluster.key").read_text())
        made = machine_secret(Sealer(key), int(time.time()) + 400 * 86_400)
        sender = {"Authorization": "Basic " + b64encode(f"{MACHINE}:{made}".encode()).decode()}
        assert [world.call("GET", "/v1/cluster", headers=sender, peer=one).status for one in (0, 2)] == [
            403,
            200,
        ]


@pytest.mark.slow
def test_of_two_machines_the_earlier_clock_decides_what_is_destroyed(tmp_path):
    clock = WrongClock(tmp_path)
    with machines(tmp_path, clock, 2) as world:
        version = fill(world)
        world.kill(1)
        clock.set(days=400)
        world.restart(1)
        assert_nothing_is_destroyed(world, 1, version)

        clock.set(days=-400)  # so it is the right clock that is ahead
        wait_until(lambda: [one["node"] for one in clock_warnings(world)] == ["peer-1"])
        assert "clocks of peer-1 and peer-2" in clock_warnings(world)[0]["remedy"]
        findings = world.atoll("doctor").stdout
        assert "Check the clocks" in findings and "differ by" not in findings

        clock.set(days=400)
        wait_until(lambda: [one["node"] for one in clock_warnings(world)] == ["peer-2"])
        world.kill(0)
        wait_until(
            lambda: any("another machine agrees" in one["message"] for one in clock_warnings(world, 1))
        )


def test_a_lone_machine_doubts_a_leap_and_says_so(tmp_path):
    clock = WrongClock(tmp_path)
    with machines(tmp_path, clock, 1) as world:
        version = fill(world)
        clock.set(days=400)
        assert_nothing_is_destroyed(world, 0, version)
        world.kill(0)
        world.restart(0)
        assert_nothing_is_destroyed(world, 0, version)
        [warning] = clock_warnings(world)
        assert "leapt 400 days" in warning["message"] and "24 h" in warning["message"]

        clock.set(days=0)  # as the warning advises
        wait_until(lambda: not clock_warnings(world))
        for days in range(6, 37, 6):  # smaller leaps are believed
            clock.set(days=days)
            assert not clock_warnings(world)
        with world.client() as client:
            client.delete("locked", "deed", version=version)


def store_for_a_day(world: ClusterWorld, key: str, peer: int = 0) -> datetime:
    with world.client(peer, pin=True) as client:
        client.put("day", key, b"x")
        return client.stat("day", key).modified


def create_bucket_for_a_day(world: ClusterWorld) -> None:
    with world.client() as client:
        client.create_bucket("day", shards=1)
        client.set_lifecycle("day", {"rules": [{"expire": {"days": 1}}]})


def keys_left(world: ClusterWorld) -> list[str]:
    with world.client() as client:
        return [one.key for one in client.list("day")]


@pytest.mark.slow
def test_what_is_stored_just_after_all_machines_have_slept_does_not_expire(tmp_path):
    clock = WrongClock(tmp_path)
    with machines(tmp_path, clock, 3, wrong=3) as world:
        create_bucket_for_a_day(world)
        store_for_a_day(world, "old")
        clock.set(days=3)
        for number, key in enumerate(KEYS):
            assert is_now(store_for_a_day(world, key, number % 3) - timedelta(days=3))
        wait_until(lambda: "old" not in keys_left(world))
        assert keys_left(world) == KEYS


@pytest.mark.slow
def test_what_a_lone_machine_stores_while_its_clock_is_behind_does_not_expire_early(tmp_path):
    clock = WrongClock(tmp_path)
    with machines(tmp_path, clock, 1) as world:
        create_bucket_for_a_day(world)
        store_for_a_day(world, "old")
        clock.set(days=0.5)
        world.stop(0)
        world.restart(0)
        wait_for_two_passes(world, 0)
        world.stop(0)
        clock.set(days=-9_000)
        world.restart(0)
        assert is_now(store_for_a_day(world, "new") - timedelta(days=0.5))
        wait_until(lambda: ["behind" in one["message"] for one in clock_warnings(world)] == [True])

        clock.set(days=4)  # so long it was off
        wait_until(lambda: "old" not in keys_left(world) and not clock_warnings(world))
        wait_for_two_passes(world, 0)
        assert keys_left(world) == ["new"]
        clock.set(days=7)
        wait_until(lambda: not keys_left(world))
