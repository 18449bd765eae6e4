"""Notifications: targets get signed events at least once and in order for each key, whichever peers fail. A target that
refuses is retried and does not delay the others. Peers never call forbidden addresses."""

import asyncio
import contextlib
import itertools
import json
import random
import socket
import subprocess
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
from aiohttp import web
from aiohttp.abc import AbstractResolver, ResolveResult

from atoll.errors import AtollError, Conflict, Invalid, NotFound, UnknownOutcome
from peer.health.status.reasons import warnings_of
from peer.identity.accounts.sealing import Sealer
from peer.network.outgoing.guard import check_url, refusal
from peer.network.outgoing.webhook import Webhooks, signature
from peer.objects.callers import CALLER, ROOT, acting_for, as_system
from peer.objects.events import CLIENT, DONE, UNCONFIRMED, Event, column_of, events_space
from peer.objects.heads import ENABLED
from peer.objects.notifications import Rule
from peer.replication.ballot import ceiling
from peer.replication.messages import ACCEPT, NO_GATE
from peer.replication.registers import scan
from peer.services.bucketsettings.table import NOTIFICATIONS
from peer.services.notifications import sender
from peer.services.notifications.sender import KEPT_S, LANE_MOST, Sender
from peer.services.notifications.targets import FRESH_S, Targets
from peer.services.notifications.webhook import body_of, id_of
from tests.support.accounts.world import CLUSTER_KEY
from tests.support.bare_parts import bare_objects
from tests.support.effort import only
from tests.support.objects.told import ALL, Told
from tests.support.objects.world import configure
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, error_of
from tests.support.s3.programs import CLIENTS
from tests.support.waiting import until

KEYS = (b"one", b"two", b"three", b"four")
"""Enough keys that no head's history drops an operation in doubt: its event would then be sent."""
PUBLIC = "203.0.113.7"
"""An address reserved for documentation, where no server runs."""


NAMES = {"hooks.example": PUBLIC, "other.example": PUBLIC, "localhost.example": "127.0.0.1"}


class Names(AbstractResolver):
    """A resolver with fixed names, in place of DNS."""

    def __init__(self, known: dict[str, str]) -> None:
        self.known = known

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[ResolveResult]:
        if host not in self.known:
            raise OSError("no such name")
        address = self.known[host]
        kind = socket.AF_INET6 if ":" in address else socket.AF_INET
        return [ResolveResult(hostname=host, host=address, port=port, family=kind, proto=0, flags=0)]

    async def close(self) -> None:
        pass


class Receiver(Webhooks):
    """Webhooks that record what is sent to them, without a network."""

    def __init__(self) -> None:
        super().__init__(lambda: Names(NAMES))
        self.got: list[tuple[str, dict[str, Any]]] = []
        """(host, body) of each accepted event, in order."""
        self.ids: list[str] = []
        self.refuses: dict[str, str] = {}
        self.takes_s = 0.01

    async def send(self, url: str, secret: str, id: str, time_s: int, body: bytes, *, local: bool) -> str:
        """Receive an event, or refuse it if the host is in `refuses`. Returns what went wrong, or ""."""
        await asyncio.sleep(self.takes_s)
        host = url.split("/")[2]
        if host in self.refuses:
            return self.refuses[host]
        self.ids.append(id)
        self.got.append((host, json.loads(body)))
        return ""

    def sizes(self, key: str, host: str = "hooks.example") -> list[int]:
        """The sizes of a key's objects in the events sent to `host`, in order; -1 for a deletion."""
        records = [body["Records"][0]["s3"]["object"] for at, body in self.got if at == host]
        return [told.get("size", -1) for told in records if told["key"] == key]


class Sending(Told):
    """Three peers that send events."""

    def __init__(self, stores: tuple[Store, ...]) -> None:
        super().__init__(stores)
        self.peers = [store.peer for store in stores]
        self.receiver = Receiver()
        self.targets = [Targets(one, Sealer(CLUSTER_KEY), self.receiver) for one in self.replicas]
        self.senders = [
            Sender(store.peer.replica, store.peer.rows, objects, targets)
            for store, objects, targets in zip(stores, self.all, self.targets, strict=True)
        ]
        self.running = [asyncio.create_task(self.run(one)) for one in self.senders]

    async def run(self, one: Sender) -> None:
        while True:
            with contextlib.suppress(AtollError):
                await one.step()
            await one.rest(one.rest_s())

    async def restart(self, number: int, away_s: float) -> None:
        """Crash a peer and start it again after `away_s`."""
        self.running[number].cancel()
        peer = self.peers[number]
        peer.crash()
        await asyncio.sleep(away_s)
        peer.open()
        await peer.start()
        old, self.replicas[number] = self.all[number], peer.replica
        self.all[number] = objects = bare_objects(peer.replica, old.chunks, old.pool)
        self.a, self.b, self.c = self.all
        targets = self.targets[number] = Targets(peer.replica, Sealer(CLUSTER_KEY), self.receiver)
        one = self.senders[number] = Sender(peer.replica, peer.rows, objects, targets)
        self.running[number] = asyncio.create_task(self.run(one))

    async def heal(self) -> None:
        """Have every owner store the rows that it missed, as `anti-entropy` does every minute."""
        replica = self.replicas[0]
        space = events_space(replica.epoch.partition_power)
        for lane in range(space.shards):
            page = await replica.scans.page(space, b"", b"", 1000, NO_GATE, shard=lane)
            for column, _ in page.entries:
                now = replica.registers.clock.next()
                await replica.registers.settle(space.prefix(lane) + column, gate=NO_GATE, above=now)

    async def drained(self, most_s: float = 60.0) -> None:
        """Wait until all events are sent."""
        end_s = asyncio.get_running_loop().time() + most_s
        while await self.rows():
            assert asyncio.get_running_loop().time() < end_s, "events are left"
            await asyncio.sleep(1.0)


def simulate(scenario: Callable[[SimPeers, Sending], Awaitable[None]], *rules: Rule) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        CALLER.set(ROOT)
        it = Sending(stores)
        await it.a.buckets.create("bucket", 2)
        await it.targets[0].create("hooks", "https://hooks.example/in")
        await it.targets[1].create("other", "https://other.example/in")
        await configure(it.a, NOTIFICATIONS, rules or (Rule("all", "hooks", ALL),))
        try:
            await scenario(world, it)
        finally:
            for task in it.running:
                task.cancel()

    simulate_stores(run)


def test_events_are_sent_once_and_in_order() -> None:
    """Goal: if several keys change through all gateways at once, the target gets each key's events once and in order, and
    the queue ends up empty."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        async def change(number: int) -> None:
            for size in range(1, 6):
                await it.put(it.all[(number + size) % 3], b"x" * size, key=b"k%d" % number)
            await it.all[number % 3].delete("bucket", b"k%d" % number)

        await asyncio.gather(*(change(number) for number in range(8)))
        await it.drained()
        for number in range(8):
            assert it.receiver.sizes(f"k{number}") == [1, 2, 3, 4, 5, -1]
        assert len(set(it.receiver.ids)) == len(it.receiver.ids) == 48
        assert sum(one.detail["sent"] for one in it.senders) == 48 and not any(
            one.info() for one in it.senders
        )

    simulate(scenario)


@pytest.mark.parametrize("seed", only([1, 2], [8, 13, 31]))
def test_no_event_is_lost_when_peers_crash_and_messages_are_dropped(seed: int) -> None:
    """Goal (EVENT-1 to EVENT-3, NOTIFY-1, NOTIFY-2): clients put and delete through all gateways while peers crash and
    messages get lost. Every acknowledged put has an event and no refused one has. Each key's events first arrive in the
    order of their places, and the last one matches the object that the key holds."""
    rng = random.Random(seed)

    async def scenario(world: SimPeers, it: Sending) -> None:
        done, refused = set[int](), set[int]()
        sizes = itertools.count(1)

        async def change() -> None:
            for _ in range(10):
                gateway, key, size = rng.choice(it.all), rng.choice(KEYS), next(sizes)
                deletes = rng.random() < 0.2
                work = gateway.delete("bucket", key) if deletes else it.put(gateway, b"x" * size, key=key)
                try:
                    async with asyncio.timeout(20):  # the gateway may die and never answer
                        await work
                except UnknownOutcome, TimeoutError:
                    pass
                except AtollError:
                    refused.update(() if deletes else (size,))
                else:
                    done.update(() if deletes else (size,))
                await asyncio.sleep(rng.random())

        async def strike() -> None:
            for _ in range(3):
                await asyncio.sleep(1 + rng.random() * 3)
                number = rng.randrange(3)
                with world.lost(ACCEPT, sender=world.peers[rng.randrange(3)]):
                    await asyncio.sleep(rng.random())
                await it.restart(number, away_s=rng.random() * 8)

        await asyncio.gather(change(), change(), change(), strike())
        await it.heal()
        await it.drained(300.0)
        told = {size for key in KEYS for size in it.receiver.sizes(key.decode())}
        assert done <= told and not told & refused
        for key in KEYS:
            records = [body["Records"][0]["s3"]["object"] for _, body in it.receiver.got]
            places = list(dict.fromkeys(told["sequencer"] for told in records if told["key"] == key.decode()))
            assert places == sorted(places)
            last = next(told.get("size") for told in records if told["sequencer"] == places[-1])
            try:
                assert (await it.a.find("bucket", key)).head.size == last
            except NotFound:
                assert last is None

    simulate(scenario)


def test_a_refusing_target_does_not_delay_other_targets() -> None:
    """Goal (NOTIFY-2, NOTIFY-4): while one target refuses for two minutes, the other one gets its events. Peers report since
    when the first one refuses and how many events wait. Then it gets all of them, in order."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        it.receiver.refuses["hooks.example"] = "it answered 500"
        for size in range(1, 12):
            await it.put(it.all[size % 3], b"x" * size, key=b"a")
            await it.put(it.all[size % 3], b"x" * size, key=b"b")
        await until(lambda: it.receiver.sizes("b", "other.example") == list(range(1, 12)))
        await asyncio.sleep(120)
        told = [one.info().get("hooks") for one in it.senders]
        (one,) = [one for one in told if one is not None]
        assert (one["waiting"], one["problem"]) == (11, "it answered 500")
        assert 110e6 < it.replicas[0].env.wall_us() - one["refuses_since_us"] < 200e6
        assert sum(one.detail["refused"] for one in it.senders) < 12, "it is asked more and more rarely"
        it.receiver.refuses.clear()
        await it.drained(600)
        assert it.receiver.sizes("a") == list(range(1, 12))

    simulate(scenario, Rule("a", "hooks", ALL, "a"), Rule("b", "other", ALL, "b"))


def test_another_peer_sends_the_events_of_a_dead_sender() -> None:
    """Goal: if the peer that sends events dies, another peer sends the waiting events and those of later changes."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        it.receiver.takes_s = 3600.0
        await it.put(it.a, b"x")
        await until(lambda: any(one._busy for one in it.senders))
        number = next(number for number, one in enumerate(it.senders) if one._busy)
        it.running[number].cancel()
        world.peers[number].crash()
        it.receiver.takes_s = 0.01
        for size in range(2, 6):
            await it.put(it.all[(number + 1 + size % 2) % 3], b"x" * size)
        dead = it.replicas[number].me
        for replica in it.replicas:  # gossip has noticed the death
            replica.may_be_alive = lambda member: member != dead  # type: ignore[method-assign]
        await until(lambda: len(it.receiver.got) >= 5)
        assert it.receiver.sizes("a/key") == [1, 2, 3, 4, 5]

    simulate(scenario)


def test_an_event_left_in_doubt_is_sent_only_if_its_change_happened() -> None:
    """Goal (NOTIFY-5): a gateway announces a change and then falls silent. Events of later changes wait until it is known
    whether that change happened. Its event is sent only if it did."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        events = it.a._writes.events
        known = await it.known()
        for happens in (True, False):
            announcement = events.of(known, b"k", b"", "Put")
            assert announcement is not None
            head = (await it.a.find("bucket", b"k")).head if not happens else None
            if happens:
                end = announcement.close
                announcement.close = lambda *_, **__: asyncio.sleep(0)  # type: ignore[method-assign,assignment]
                original, events.of = events.of, lambda *_, announcement=announcement: announcement  # type: ignore[method-assign,misc]
                await it.put(it.a, b"1", key=b"k")
                events.of = original  # type: ignore[method-assign]
                assert end is not None
            else:
                await announcement.announce(head._replace(size=77) if head else None)
            await it.put(it.b, b"22" if happens else b"333", key=b"k")
            await asyncio.sleep(5)
            assert len(it.receiver.got) == (0 if happens else 2), "it is not known yet what came first"
            await it.drained()
        assert it.receiver.sizes("k") == [1, 2, 3]
        assert sum(one.detail["settled"] for one in it.senders) == 2

    simulate(scenario)


def test_events_are_found_behind_many_tombstones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: events are found behind more tombstones than an owner skips in one message."""
    monkeypatch.setattr(scan, "WALK_ROWS", 8)
    monkeypatch.setattr(sender, "WHOLE_S", 0.0)
    monkeypatch.setattr(sender, "PAGE", 4)

    async def scenario(world: SimPeers, it: Sending) -> None:
        for size in range(1, 41):
            await it.put(it.all[size % 3], b"x" * size)
            await asyncio.sleep(size % 3)
        await it.drained()
        assert it.receiver.sizes("a/key") == list(range(1, 41))

    simulate(scenario)


def test_the_event_of_a_retried_put_is_ordered_by_when_the_put_took_effect() -> None:
    """Goal (NOTIFY-2): a client's first try announces a put and gets no further, another put follows, then the client
    retries. The events have the order in which the puts happened, so the last one matches the object that the key holds."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        await it.put(it.a, b"1", key=b"k")
        head = (await it.a.find("bucket", b"k")).head
        first = it.a._writes.events.of(await it.known(), b"k", b"repeated", "Put")
        assert first is not None
        await first.announce(head._replace(size=333))
        await it.put(it.b, b"22", key=b"k")
        await it.put(it.c, b"333", key=b"k", operation=b"repeated")
        await it.drained()
        assert it.receiver.sizes("k") == [1, 2, 3]

    simulate(scenario)


def test_the_sender_yields_to_the_loop_between_pages_of_tombstones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the sender yields to the event loop between two pages of tombstones, of which there may be a million."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        for size in range(1, 9):
            await it.put(it.a, b"x" * size)
        await it.drained()
        monkeypatch.setattr(sender, "PAGE", 2)
        space, known = events_space(it.replicas[0].epoch.partition_power), await it.known()
        queue = space.prefix(space.shard_of(known.id + b"a/key")) + column_of("hooks")
        looking = asyncio.create_task(it.senders[0]._live(queue, queue))
        turns = 0
        while not looking.done():
            await asyncio.sleep(0)
            turns += 1
        assert looking.result() == 0 and turns > 4

    simulate(scenario)


def test_a_recreated_target_gets_only_later_events() -> None:
    """Goal: events of a deleted target are dropped. Once a target of that name exists again, it gets all later events."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        await it.targets[0].delete("hooks")
        await asyncio.sleep(FRESH_S)
        await it.put(it.a, b"1")
        await until(lambda: any(one.detail["dropped"] for one in it.senders))
        await it.targets[1].create("hooks", "https://hooks.example/in")
        await it.put(it.a, b"22")
        await it.drained()
        assert it.receiver.sizes("a/key") == [2]

    simulate(scenario)


@pytest.mark.parametrize("was_ahead", [False, True])
def test_the_event_of_a_peer_whose_clock_is_behind_is_not_dropped_as_old(was_ahead: bool) -> None:
    async def scenario(world: SimPeers, it: Sending) -> None:
        await it.put(it.a)
        await it.drained(600)
        env = it.replicas[0].env
        if was_ahead:  # its ballots stay ahead
            it.replicas[0].registers.clock.next(ceiling(env.wall_us() + int(2 * KEPT_S * 1e6)))
        right_us, env.wall_us = env.wall_us, lambda: right_us() - int(2 * KEPT_S * 1e6)
        await it.put(it.a, b"late")
        env.wall_us = right_us
        await it.drained(600)
        assert not sum(one.detail["dropped"] for one in it.senders) and len(it.receiver.got) == 2

    simulate(scenario)


def test_waiting_events_are_dropped_if_too_many_too_old_or_without_a_target(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal (NOTIFY-3): events that wait for a target are dropped and counted: the oldest ones beyond LANE_MOST, and all that
    are older than KEPT_S or whose target was deleted."""
    monkeypatch.setattr(sender, "LANE_MOST", 5)
    monkeypatch.setattr(sender, "PAGE", 10)
    monkeypatch.setattr(sender, "DROPS_TOLD_S", 300.0)

    async def scenario(world: SimPeers, it: Sending) -> None:
        def dropped() -> int:
            return sum(one.detail["dropped"] for one in it.senders)

        it.receiver.refuses["hooks.example"] = "it answered 500"
        for size in range(1, 13):
            await it.put(it.a, b"x" * size)
        await until(lambda: dropped() == 7, 200.0)
        await it.settled()
        assert [event.size for _, event in await it.rows()] == [8, 9, 10, 11, 12]
        for replica in it.replicas:
            env = replica.env
            env.own_us = lambda was=env.own_us: was() + int(KEPT_S * 1e6)  # type: ignore[method-assign,misc]
        await it.drained(600)
        assert dropped() == 12
        await it.put(it.a)
        await it.targets[2].delete("hooks")
        await it.drained(600)
        assert dropped() == 13 and not it.receiver.got
        await until(lambda: not any(one.queue() for one in it.senders))
        reports = [("peer", {"wall_us": 0, "notifications": one.info()}, ()) for one in it.senders]
        (warning,) = warnings_of(reports)
        assert "hooks has missed 12 events" in warning.message, (
            "whoever deletes a target is asked about its events"
        )
        await until(lambda: not any(one.info() for one in it.senders), 400.0)

    assert LANE_MOST > 1000
    simulate(scenario)


# --- targets


def test_targets_are_managed_through_any_peer_and_restricted_to_their_tenant() -> None:
    """Goal: targets can be created, listed and deleted through any peer. A rule may name only targets that its bucket's
    tenant may use."""

    async def scenario(world: SimPeers, it: Sending) -> None:
        one, two = it.targets[:2]
        made, secret = await one.create("mine", "http://hooks.example:8080/x?y=1", tenant=b"tenant 1")
        assert secret.startswith("whsec_") and secret.encode() not in made.sealed
        assert isinstance(await error_of(two.create("mine", "http://hooks.example/")), Conflict)
        assert {target.name for target in (await two.page()).records} == {"hooks", "mine", "other"}
        await two.check([Rule("a", "mine", ALL), Rule("a", "hooks", ALL)], b"tenant 1")
        for name, tenant in (("mine", b""), ("mine", b"tenant 2"), ("none", b"tenant 1")):
            assert isinstance(await error_of(two.check([Rule("a", name, ALL)], tenant)), Invalid)
        await two.delete("mine")
        assert isinstance(await error_of(one.delete("mine")), NotFound)
        bad = ("http://unknown.example/", "http://127.0.0.1/", "http://localhost.example/")
        for name, url in (("Bad name", "http://hooks.example/"), *(("bad", url) for url in bad)):
            assert isinstance(await error_of(one.create(name, url)), Invalid)
        await one.create("here", "http://127.0.0.1:9/", local=True)

    simulate(scenario)


PLAIN = (PUBLIC, "10.1.2.3", "192.168.1.1", "fd12::1")
LOCAL = (
    *("127.0.0.1", "127.8.9.1", "::1", "169.254.7.7", "fe80::1%eth0"),
    *("::ffff:127.0.0.1", "64:ff9b::7f00:1", "2002:7f00:1::", "::127.0.0.1"),
)
NONE = (
    *("169.254.169.254", "::ffff:169.254.169.254", "fd00:ec2::254"),
    *("0.0.0.0", "0.1.2.3", "::", "224.0.0.1", "255.255.255.255", "ff02::1", ""),
)


@pytest.mark.parametrize("address", [*PLAIN, *LOCAL, *NONE])
def test_local_addresses_need_the_local_option_and_some_are_always_refused(address: str) -> None:
    """Goal: loopback and link-local addresses are allowed only with `local`, and some addresses never, in whatever notation.
    The test connects to none of them."""
    assert (refusal(address, local=False) == "") is (address in PLAIN)
    assert (refusal(address, local=True) == "") is (address not in NONE)


@pytest.mark.parametrize(
    "url",
    [
        *("", "hooks.example", "ftp://hooks.example/", "http://", "http:///x", "http://a:b@hooks.example/"),
        *("http://hooks.example/#x", "http://hooks.example:0/", "http://hooks.example:99999/"),
        *("http://hooks.example/ x", "http://hooks.example/\n", "http://[::1/", "http://hooks.example/é"),
        "https://hooks.example/" + "x" * 2048,
    ],
)
def test_an_invalid_webhook_url_is_refused(url: str) -> None:
    with pytest.raises(Invalid):
        check_url(url)
    assert check_url("https://[fd12::1]/x?y") == ("fd12::1", 443)


# --- what a webhook gets


def test_the_signature_is_that_of_standard_webhooks() -> None:
    """Goal: the signature equals that of the example in the tests of the Standard Webhooks libraries."""
    secret, id = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek"
    signed = signature(secret, id, 1614265330, b'{"test": 2432232314}')
    assert signed == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


def test_an_event_body_has_the_format_of_s3() -> None:
    kind, key = "s3:ObjectCreated:CompleteMultipartUpload", "a b/é+.jpg"
    event = Event(
        DONE, kind, b"", 1_767_323_045_678_901, "photos", b"b" * 8, b"", key.encode(), "v1", 12, "0" * 32 + "-03",
        "image/jpeg", "rule-1", b"", "request-1", {CLIENT: "192.0.2.7"},
    )  # fmt: skip
    told = json.loads(body_of(event, b"\x01" * 20))
    (record,) = told["Records"]
    assert (told["EventName"], told["Key"]) == (kind, f"photos/{key}")
    assert record["eventName"] == "ObjectCreated:CompleteMultipartUpload"
    assert record["eventTime"] == "2026-01-02T03:04:05.678Z"
    assert record["userIdentity"] == {"principalId": ""}, "it may have been anybody"
    assert record["requestParameters"] == {"sourceIPAddress": "192.0.2.7"}
    assert record["s3"]["bucket"]["name"] == "photos" and record["s3"]["configurationId"] == "rule-1"
    assert record["s3"]["object"] == {
        "key": "a+b/%C3%A9%2B.jpg",
        "size": 12,
        "eTag": "0" * 32 + "-3",
        "versionId": "v1",
        "contentType": "image/jpeg",
        "sequencer": "01" * 20,
    }
    assert Event.decode(event.encode()) == event


@pytest.mark.outside
def test_the_parser_of_aws_accepts_every_kind_of_event() -> None:
    python = CLIENTS / "bin" / "python"
    if not python.exists():
        pytest.skip("aws-lambda-powertools is missing; make clients installs it")
    bare = Event(DONE, "", b"", 1, "b", b"b" * 8, b"", b"k", "", 0, "", "", "rule", b"", "")
    stored = bare._replace(etag="0" * 32, request="request-1")
    events = [
        stored._replace(kind="s3:ObjectCreated:Put", more={CLIENT: "192.0.2.7"}),
        stored._replace(kind="s3:ObjectCreated:Copy", more={CLIENT: "2001:db8::7"}),
        stored._replace(kind="s3:ObjectTagging:Put"),
        bare._replace(kind="s3:ObjectAcl:Put", more={UNCONFIRMED: True}),
        bare._replace(kind="s3:ObjectRemoved:DeleteMarkerCreated", version="v1"),
        bare._replace(kind="s3:LifecycleExpiration:Delete"),
    ]
    script = (
        "import sys; from aws_lambda_powertools.utilities.parser.models import S3Model\n"
        "for line in sys.stdin: print('s3:' + S3Model.model_validate_json(line).Records[0].eventName)"
    )
    bodies = b"\n".join(body_of(event, b"\x01" * 20) for event in events)
    parsed = subprocess.check_output([python, "-c", script], input=bodies, timeout=120)
    assert parsed.decode().split() == [event.kind for event in events]


def test_only_events_of_the_root_key_name_it() -> None:
    async def scenario(world: SimPeers, it: Sending) -> None:
        for caller in (contextlib.nullcontext(), as_system()):
            with caller:
                await it.put(it.a)
                with acting_for(b""):
                    await it.put(it.a)
        await it.drained()
        records = [body["Records"][0] for _, body in it.receiver.got]
        assert [record["userIdentity"]["principalId"] for record in records] == ["root", "root", "", ""]
        assert all("x-amz-id-2" in record["responseElements"] for record in records)
        assert all(record["requestParameters"]["sourceIPAddress"] for record in records)

    simulate(scenario)


def test_retries_of_a_change_share_an_event_id_and_other_changes_do_not() -> None:
    """Goal: all events of one put, also of its retries, have the same id. Other changes have other ids."""
    put = Event(
        DONE, "s3:ObjectCreated:Put", b"once", 1, "b", b"b" * 8, b"", b"k", "", 1, "", "", "r", b"", ""
    )
    assert id_of(put, b"1") == id_of(put._replace(time_us=2), b"2")
    others = [
        put._replace(key=b"l"),
        put._replace(operation=b"more"),
        put._replace(kind="s3:ObjectRemoved:Delete"),
    ]
    tagged = put._replace(operation=b"")
    ids = [id_of(one, b"1") for one in (put, *others, tagged)] + [id_of(tagged, b"2")]
    assert len(set(ids)) == 6


def test_a_loopback_webhook_gets_the_signed_body_only_with_the_local_option() -> None:
    """Goal: a server on loopback gets the signed body if `local` allows it. Redirects are not followed. Without `local`, a
    name that now resolves to loopback is not connected to (GUARD-1)."""
    got: list[tuple[str, dict[str, str], bytes]] = []
    secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

    async def answer(request: web.Request) -> web.Response:
        headers = {name.lower(): value for name, value in request.headers.items()}
        got.append((request.path, headers, await request.read()))
        moved = request.path == "/moved"
        return web.Response(status=307 if moved else 204, headers={"Location": "/elsewhere"} if moved else {})

    async def run() -> None:
        application = web.Application()
        application.router.add_route("*", "/{path:.*}", answer)
        runner = web.AppRunner(application)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        port = runner.addresses[0][1]
        webhooks = Webhooks(partial(Names, {"hooks.example": "127.0.0.1"}))

        async def send(url: str, *, local: bool = True) -> str:
            return await webhooks.send(url, secret, "evt_1", 1_767_323_045, b'{"a": 1}', local=local)

        assert await send(f"http://127.0.0.1:{port}/in") == ""
        assert await send(f"http://hooks.example:{port}/in") == ""
        assert await send(f"http://127.0.0.1:{port}/moved") == "it answered 307"
        assert (
            await Webhooks().send(f"http://localhost:{port}/named", secret, "evt_2", 1, b"", local=True) == ""
        )
        for url in (f"http://127.0.0.1:{port}/in", f"http://hooks.example:{port}/in"):
            assert "this machine itself" in await send(url, local=False)
        assert "no such name" in await send("http://unknown.example/")
        await runner.cleanup()

    asyncio.run(run())
    assert [path for path, _, _ in got] == ["/in", "/in", "/moved", "/named"]
    _, headers, body = got[0]
    assert body == b'{"a": 1}' and headers["webhook-id"] == "evt_1"
    assert headers["webhook-signature"] == signature(secret, "evt_1", int(headers["webhook-timestamp"]), body)


def test_a_delivery_error_does_not_reveal_the_url() -> None:
    """Goal: if a webhook does not speak HTTP, the reported problem says so and does not contain the URL, which may be a
    secret."""

    async def babble(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(b"what?\r\n\r\n")
        writer.close()

    async def run() -> str:
        async with await asyncio.start_server(babble, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/token"
            return await Webhooks().send(url, "whsec_", "evt_1", 1, b"{}", local=True)

    problem = asyncio.run(run())
    assert "not HTTP" in problem and "token" not in problem


def test_events_in_a_versioned_bucket_carry_the_version_id() -> None:
    async def scenario(world: SimPeers, it: Sending) -> None:
        await it.a.buckets.set_versioning("bucket", ENABLED)
        version = await it.put(it.b)
        await it.c.delete("bucket", b"a/key", version=version)
        await it.drained()
        told = [body["Records"][0] for _, body in it.receiver.got]
        assert [(one["eventName"], one["s3"]["object"]["versionId"]) for one in told] == [
            ("ObjectCreated:Put", version),
            ("ObjectRemoved:Delete", version),
        ]

    simulate(scenario)
