"""Events of a bucket's objects: each acknowledged change has one, a change that did not happen has none, and a key's events
are in the order of its changes."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from atoll.errors import AtollError, Conflict, Invalid, NotFound, Unavailable, UnknownOutcome
from peer.objects.callers import CALLER, ROOT, SYSTEM
from peer.objects.conditions import Conditions
from peer.objects.events import ANNOUNCED, DONE, EVENTS_ID, Announcement, Event
from peer.objects.heads import ENABLED, NEVER
from peer.objects.notifications import CREATED, EXPIRED, REMOVED, TOPIC, Rule, check, parse
from peer.objects.store import Objects
from peer.replication.messages import ACCEPT
from peer.replication.value import operations_since, wrap
from peer.services.bucketsettings.table import NOTIFICATIONS
from peer.services.notifications.sender import Sender
from peer.services.notifications.settling import outcome
from peer.services.notifications.webhook import body_of
from tests.support.objects.told import ALL, KEY, Told
from tests.support.objects.world import configure
from tests.support.replication.chunks import LARGE, Store, simulate_stores
from tests.support.replication.purging import purging
from tests.support.replication.world import SimPeers, error_of
from tests.support.waiting import until
from tools.lab.sim.objects.notified import Receiver

HOOKS = Rule("all", "hooks", ALL)
STORED_ANNOUNCED = (  # by 0.31.2
    "dc00110101b473333a4f626a656374437265617465643a507574c408746869726421212101a162c4026964c400c4016ba000"
    "a0a0a172c400a081a56166746572c4107365636f6e6421216669727374212121"
)
STORED_DONE = (  # by 0.31.3
    (
        "dc00110102b473333a4f626a656374437265617465643a507574c408746869726421212101a162c4026964c400c4016ba000"
        "a0a0a172c400a082a56166746572c4107365636f6e6421216669727374212121a7686973746f7279c4190374686972642121"
        "217365636f6e6421216669727374212121"
    ),
    (
        "dc00110102b473333a4f626a656374437265617465643a507574c408746869726421212101a162c4026964c400c4016ba000"
        "a0a0a172c400a082a56166746572c4107365636f6e6421216669727374212121ab756e636f6e6669726d6564c3"
    ),
)


Scenario = Callable[[SimPeers, Told], Awaitable[None]]


def simulate(scenario: Scenario, versioning: int = NEVER, *rules: Rule) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        CALLER.set(ROOT)
        told = Told(stores)
        await told.a.buckets.create("bucket", 2)
        if versioning != NEVER:
            await told.a.buckets.set_versioning("bucket", versioning)
        await configure(told.a, NOTIFICATIONS, rules or (HOOKS,))
        await scenario(world, told)

    simulate_stores(run)


async def sent(world: SimPeers, it: Told) -> list[int | str]:
    """Run the senders until no row is left, and return the sizes in the events, as they arrived. An unconfirmed event
    has "?" instead."""
    sizes, receiver = [], Receiver(random.Random(0))

    async def send(target: object, id: str, body: bytes) -> str:
        record = json.loads(body)["Records"][0]
        is_unconfirmed = record["responseElements"].get("x-atoll-unconfirmed") == "true"
        sizes.append("?" if is_unconfirmed else record["s3"]["object"]["size"])
        return ""

    receiver.send = send
    senders = [
        Sender(peer.replica, peer.rows, objects, receiver)
        for peer, objects in zip(world.peers, it.all, strict=True)
    ]
    while await it.rows():
        await asyncio.gather(*(sender.step() for sender in senders), asyncio.sleep(1))
    return sizes


def test_each_change_has_an_event_and_a_request_without_effect_has_none() -> None:
    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.a)
        await it.put(it.b, LARGE * 3)
        source = await it.c.find("bucket", KEY)
        await it.c.copies.copy(source, "bucket", KEY)
        refused = await error_of(it.put(it.a, conditions=Conditions(if_none_match=frozenset("*"))))
        assert isinstance(refused, Conflict)
        assert (await it.b.delete("bucket", KEY)).existed
        assert not (await it.c.delete("bucket", KEY)).existed
        assert not (await it.c.delete("bucket", KEY, version="null")).existed
        done = [f"{CREATED}:Put", f"{CREATED}:Put", f"{CREATED}:Copy", f"{REMOVED}:Delete"]
        assert await it.kinds() == [(DONE, kind) for kind in done]
        first, large, _, deleted = [event for _, event in await it.rows()]
        assert (first.bucket, first.key, first.size, first.rule) == ("bucket", KEY, 3, "all")
        assert (large.size, large.content_type, large.version) == (len(LARGE) * 3, "text/plain", "")
        assert (deleted.size, deleted.etag) == (0, "")

    simulate(scenario)


def test_events_stay_in_order_if_a_slow_listing_misses_the_earlier_one(monkeypatch) -> None:
    """Goal (NOTIFY-2): a listing may lack a row that was written while it ran, and yet show a later one as done."""
    entries, missed = Sender._entries, iter([1])

    async def miss_one(*arguments):
        return (await entries(*arguments))[next(missed, 0) :]

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.a, b"1")
        await it.put(it.b, b"22")
        await it.settled()
        await asyncio.sleep(60)  # so that the first listing moves the cursor
        assert await sent(world, it) == [1, 2]

    monkeypatch.setattr(Sender, "_entries", miss_one)
    simulate(scenario)


def test_a_leap_of_the_clock_drops_no_event() -> None:
    """Goal: CLOCK-2."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.a)
        await it.settled()
        world.leap()
        receiver = Receiver(random.Random(0))
        senders = [
            Sender(peer.replica, peer.rows, objects, receiver)
            for peer, objects in zip(world.peers, it.all, strict=True)
        ]
        while await it.rows():
            await asyncio.gather(*(sender.step() for sender in senders), asyncio.sleep(1))
        assert [sum(sender.detail[what] for sender in senders) for what in ("sent", "dropped")] == [1, 0]

    simulate(scenario)


def test_versions_have_events_with_their_ids() -> None:
    async def scenario(world: SimPeers, it: Told) -> None:
        first = await it.put(it.a)
        second = await it.put(it.b, b"two")
        marker = await it.c.delete("bucket", KEY)
        for version in (marker.version, first):
            await it.a.delete("bucket", KEY, version=version)
        assert (await it.a.find("bucket", KEY)).head.version == second
        await it.a.delete("bucket", KEY, version=first)  # it is gone already
        kinds = [f"{CREATED}:Put", f"{CREATED}:Put", f"{REMOVED}:DeleteMarkerCreated"]
        assert await it.kinds() == [
            (DONE, kind) for kind in (*kinds, f"{REMOVED}:Delete", f"{REMOVED}:Delete")
        ]
        versions = [event.version for _, event in await it.rows()]
        assert versions == [first, second, marker.version, marker.version, first]

    simulate(scenario, ENABLED)


def test_tags_and_acls_have_events() -> None:
    """Goal: changes of tags and ACLs have events that name the version they apply to. A change of an object that does not
    exist has none."""

    async def scenario(world: SimPeers, it: Told) -> None:
        first = await it.put(it.a)
        second = await it.put(it.b, b"two")
        await it.b.retag("bucket", KEY, {"a": "b"}, first)
        await it.c.retag("bucket", KEY, None)
        await it.a.set_acl("bucket", KEY, "public-read")
        assert isinstance(await error_of(it.a.retag("bucket", b"none", {"a": "b"})), NotFound)
        await it.settled()
        found = [(event.kind, event.version, event.size) for _, event in await it.rows()]
        assert found == [
            ("s3:ObjectTagging:Put", first, 3),
            ("s3:ObjectTagging:Delete", second, 3),
            ("s3:ObjectAcl:Put", second, 3),
        ]

    simulate(scenario, ENABLED, Rule("said", "hooks", ("s3:ObjectTagging:*", "s3:ObjectAcl:Put")))


def test_rules_select_events_by_kind_prefix_and_suffix() -> None:
    """Goal: rules select events by kind, prefix and suffix. Deletions by the peers themselves are of the kind "expired"."""
    rules = (
        Rule("new", "hooks", (f"{CREATED}:*",), "in/", ".jpg"),
        Rule("gone", "other", (f"{EXPIRED}:Delete",)),
    )

    async def scenario(world: SimPeers, it: Told) -> None:
        for key in (b"in/a.jpg", b"in/a.png", b"out/a.jpg", "in/é.jpg".encode()):
            await it.put(it.a, key=key)
        await it.a.delete("bucket", b"in/a.jpg")
        CALLER.set(SYSTEM)
        await it.a.delete("bucket", b"in/a.png")
        await it.settled()
        found = [(event.kind, event.key.decode(), event.rule) for _, event in await it.rows()]
        created = [(f"{CREATED}:Put", key, "new") for key in ("in/a.jpg", "in/é.jpg")]
        assert found == [*created, (f"{EXPIRED}:Delete", "in/a.png", "gone")]

    simulate(scenario, NEVER, *rules)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_events_of_a_key_are_in_commit_order_despite_clock_skew(versioning: int) -> None:
    """Goal (EVENT-2): three gateways change one key at once, one of them with a clock ten minutes ahead. The places of the
    events have the order in which the changes replaced each other."""

    async def scenario(world: SimPeers, it: Told) -> None:
        env = it.replicas[1].env
        env.wall_us = lambda was=env.wall_us: was() + 600_000_000  # type: ignore[method-assign,misc]
        order: list[int] = []
        tries = [0]

        async def follow(gateway: Objects) -> None:
            """Replace the object four times, each time by one that is a byte longer, so that sizes number the changes."""
            for _ in range(4):
                while True:
                    tries[0] += 1
                    now = (await gateway.find("bucket", KEY, inline=False)).head
                    same = Conditions(if_match=frozenset((now.etag,)))
                    try:
                        await it.put(gateway, b"x" * (now.size + 1), conditions=same)
                        order.append(now.size + 1)
                        break
                    except Conflict, Unavailable:
                        await asyncio.sleep(0.01 * (tries[0] % 5))

        for size, gateway in enumerate((it.b, it.a, it.c)):
            await it.put(gateway, b"x" * size)
        await asyncio.gather(*(follow(gateway) for gateway in it.all))
        await it.settled()
        assert sorted(order) == list(range(3, 15))
        assert [event.size for _, event in await it.rows()] == list(range(15))

    simulate(scenario, versioning)


def test_concurrent_puts_of_one_key_all_succeed_with_one_event_each() -> None:
    """Goal: of thirty concurrent puts of one key through three gateways, each succeeds and has exactly one event."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await asyncio.gather(*(it.put(it.all[n % 3], b"x" * n) for n in range(30)))
        await it.settled()
        rows = await it.rows()
        assert sorted(event.size for _, event in rows) == list(range(30))
        assert rows[-1][1].size == (await it.a.find("bucket", KEY)).head.size
        assert {event.state for _, event in rows} == {DONE}

    simulate(scenario)


def test_nothing_changes_before_its_event_is_durable() -> None:
    """Goal (EVENT-1): if the owners cannot store the event, the change is refused with a certain outcome, and the object
    stays as it was."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.a)
        with world.lost(ACCEPT):
            error = await error_of(it.put(it.a, b"two"))
        assert isinstance(error, Unavailable) and not isinstance(error, UnknownOutcome)
        assert (await it.b.find("bucket", KEY)).head.size == 3

    simulate(scenario)


@pytest.mark.parametrize("reached", [False, True], ids=["before the head", "after the head"])
@pytest.mark.parametrize(("earlier", "later"), [(0, 0), (1, 0), (1, 3), (1, 20), (15, 3), (20, 0), (20, 3)])
def test_the_head_shows_whether_an_announced_change_happened(reached: bool, earlier: int, later: int) -> None:
    """Goal (EVENT-3): a gateway stops after it announced an event, before or after it changed the head. Then others change
    the key `later` times. The head's history shows whether the change happened, however many came `earlier`. Once the
    history is too short to tell, the outcome is unknown."""

    async def scenario(world: SimPeers, it: Told) -> None:
        for _ in range(earlier):
            await it.put(it.b)
        await it.settled()
        stuck = asyncio.Event()
        commit = it.a._writes.events.replica.registers.change

        async def change(row: bytes, judge: object, **more: object) -> object:
            if row[3:11] != EVENTS_ID and not reached:
                await stuck.wait()
            if row[3:11] == EVENTS_ID and reached and dying[0]:
                await stuck.wait()
            dying[0] = True
            return await commit(row, judge, **more)  # type: ignore[arg-type]

        dying = [False]
        it.a._writes.events.replica.registers.change = change  # type: ignore[method-assign,assignment]
        put = asyncio.create_task(it.put(it.a, b"in doubt"))
        for _ in range(400):
            await asyncio.sleep(0.01)
            if any(event.state == ANNOUNCED for _, event in await it.rows()) and (put.done() or not reached):
                break
        for number in range(later):
            await it.put(it.b, b"x" * (100 + number))
        ((place, event),) = [one for one in await it.rows() if one[1].size == 8]
        assert event.state == ANNOUNCED
        told = await outcome(it.replicas[2], it.c, event, place) is not False
        assert told is (reached or later > 16)
        assert await outcome(it.replicas[2], it.c, event, place) is (None if later > 16 else reached)
        it.a._writes.events.replica.registers.change = commit  # type: ignore[method-assign]
        if not reached:  # the gateway continues: it announces its change again before it makes it
            stuck.set()
            await put
            await it.settled()
            rows = [(at, event) for at, event in await it.rows() if event.size == 8]
            assert [event.state for _, event in rows] == [DONE] and rows[0][0] > place
        else:
            put.cancel()

    simulate(scenario)


async def interrupted_put(it: Told, *, is_made: bool) -> None:
    """A put of 100 bytes, or one that is refused with 412, whose gateway dies before it updates the event."""
    await it.settled()
    conditions = None if is_made else Conditions(if_none_match=frozenset("*"))
    with patch.object(Announcement, "close", AsyncMock()), suppress(Conflict):
        await it.put(it.a, b"x" * 100, conditions=conditions)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
@pytest.mark.parametrize("is_made", [False, True])
def test_later_events_show_the_outcome_on_a_busy_key(is_made: bool, versioning: int) -> None:
    """Goal (EVENT-3): the head's own history has long lost the change."""

    async def scenario(world: SimPeers, it: Told) -> None:
        for _ in range(17):
            await it.put(it.b)
        await interrupted_put(it, is_made=is_made)
        for size in range(20):
            await it.put(it.b, b"x" * size)
        assert await sent(world, it) == [*[3] * 17, *[100] * is_made, *range(20)]

    simulate(scenario, versioning)


@pytest.mark.parametrize("is_made", [False, True])
def test_an_event_with_an_unknown_outcome_is_marked(is_made: bool, caplog: pytest.LogCaptureFixture) -> None:
    """Goal (EVENT-3): changes without events have displaced the history."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.b)
        await interrupted_put(it, is_made=is_made)
        for number in range(20):
            await it.b.retag("bucket", KEY, {"n": str(number)})
        await it.put(it.b, b"x")
        assert await sent(world, it) == [3, "?", 1]

    simulate(scenario)
    assert "of the bucket bucket is sent as unconfirmed" in caplog.text


def test_two_late_repeats_in_a_row_do_not_make_a_put_lose_its_event() -> None:
    """Goal (EVENT-3): the head's history again shows the two operations that preceded the announcement."""

    async def scenario(world: SimPeers, it: Told) -> None:
        repeated = [b"first!!!", b"second!!"]
        for operation in repeated:
            await it.put(it.b, operation=operation)
        await interrupted_put(it, is_made=True)
        for number in range(20):
            await it.b.retag("bucket", KEY, {"n": str(number)})
        for operation in repeated:
            await it.put(it.b, operation=operation)
        await it.settled()
        assert await sent(world, it) == [3, 3, "?", 3, 3]

    simulate(scenario)


def test_a_put_whose_history_was_purged_keeps_its_event() -> None:
    """Goal (EVENT-3): the key looks as if nothing had ever been put."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await interrupted_put(it, is_made=True)
        await it.b.delete("bucket", KEY)
        head = (await it.known()).objects(it.replicas[0].epoch.partition_power).row_key(KEY)
        purging(world, *world.peers)
        await until(lambda: not any(head in peer.disk.tables["rows"] for peer in world.peers))
        assert await sent(world, it) == ["?"]

    simulate(scenario, NEVER, Rule("puts", "hooks", (f"{CREATED}:*",)))


def test_interrupted_changes_that_leave_no_history_are_marked() -> None:
    """Goal (EVENT-3): none of them is made. Only a version that is still there, under an id of its own, proves that."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.a)
        await it.a.buckets.set_versioning("bucket", ENABLED)
        gone, stays = await it.put(it.a), await it.put(it.a)
        await it.a.delete("bucket", KEY, version=gone)
        removals = [(f"{REMOVED}:Delete", version) for version in (stays, gone, "null")]
        for kind, version in (*removals, ("s3:ObjectTagging:Put", "")):
            await it.a._writes.events.of(await it.known(), KEY).announce_change(kind, version, b"")
        rows = [row for row in await it.rows() if row[1].state == ANNOUNCED]
        outcomes = [await outcome(it.replicas[1], it.b, event, place) for place, event in rows]
        assert outcomes == [False, None, None, None]

    simulate(scenario, NEVER, Rule("all", "hooks", (f"{REMOVED}:*", "s3:ObjectTagging:*")))


def test_a_repeated_try_confirms_no_version_that_it_did_not_create() -> None:
    """Goal (EVENT-3): the history names the operation, but the other try has made the change."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.b)
        head = (await it.a.find("bucket", KEY)).head._replace(attempt=bytes(20))
        await it.a._writes.events.of(await it.known(), KEY, b"repeated", "Put").announce(head)
        await it.put(it.c, operation=b"repeated")
        await it.settled()
        outcomes = [await outcome(it.replicas[1], it.b, event, place) for place, event in await it.rows()]
        assert outcomes == [True, None, True]

    simulate(scenario, ENABLED)


def test_stored_events_keep_their_meaning() -> None:
    announced = Event.decode(bytes.fromhex(STORED_ANNOUNCED))
    assert (announced.state, announced.operation, announced.after) == (
        ANNOUNCED,
        b"third!!!",
        b"second!!first!!!",
    )
    made, doubted = (Event.decode(bytes.fromhex(row)) for row in STORED_DONE)
    assert operations_since(made.history, announced.after) == [b"third!!!"]
    assert [b"x-atoll-unconfirmed" in body_of(event, bytes(20)) for event in (made, doubted)] == [False, True]


@pytest.mark.parametrize("made_by", [0, 1])
def test_a_repeated_request_whose_gateways_both_die_has_one_event_in_order(made_by: int) -> None:
    """Goal (NOTIFY-2): the first try or the second makes the change, and another put comes between the two."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.b)
        await it.settled()
        head = (await it.a.find("bucket", KEY)).head._replace(size=100)
        with patch.object(Announcement, "close", AsyncMock()):
            for number, gateway in enumerate((it.a, it.c)):
                if number == made_by:
                    await it.put(gateway, b"x" * 100, operation=b"repeated")
                else:
                    await gateway._writes.events.of(await it.known(), KEY, b"repeated", "Put").announce(head)
                await it.put(it.b, b"x" * number)
        assert await sent(world, it) == ([3, 0, 100, 1] if made_by else [3, 100, 0, 1])

    simulate(scenario)


def test_an_event_that_names_a_proposal_which_was_never_chosen_is_announced_again() -> None:
    """Goal (EVENT-3): or its change could not be judged on a key with a full history."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.b, operation=b"chosen!!")
        guess = SimpleNamespace(ballot=b"", value=wrap(b"", b"", b"proposed"))
        with patch.object(it.replicas[0].registers, "peek", AsyncMock(return_value=guess)):
            await it.put(it.a)
        await it.settled()
        _, (place, event) = await it.rows()
        assert event.after == b"chosen!!" and await outcome(it.replicas[2], it.c, event, place) is not False
        assert (
            await outcome(it.replicas[2], it.c, event._replace(more=None), place) is not False
        )  # as 0.31.1 wrote it

    simulate(scenario)


def test_a_rule_keeps_no_object_from_being_deleted_from_full_disks() -> None:
    """Goal: the owners that answer disagree on the head, and have no room to repair it."""

    async def scenario(world: SimPeers, it: Told) -> None:
        await it.put(it.b)
        await it.settled()
        world.isolate(world.peers[2])
        await it.put(it.b, b"two")
        await asyncio.sleep(10)
        world.join_up()
        for peer in world.peers:
            peer.disk.low = True
        world.peers[1].crash()
        assert (await it.a.delete("bucket", KEY)).existed

    simulate(scenario)


def test_an_announced_removal_counts_as_done_once_the_version_is_gone() -> None:
    async def scenario(world: SimPeers, it: Told) -> None:
        version = await it.put(it.a)
        known = await it.known()
        announcement = it.a._writes.events.of(known, KEY)
        assert announcement is not None
        await announcement.announce_change(f"{REMOVED}:Delete", version, b"")
        place, event = next(one for one in await it.rows() if one[1].state == ANNOUNCED)
        assert await outcome(it.replicas[1], it.b, event, place) is False
        await it.b.delete("bucket", KEY, version=version)
        assert await outcome(it.replicas[1], it.b, event, place) is not False

    simulate(scenario, ENABLED)


def test_a_put_without_a_matching_rule_costs_no_extra_register_change() -> None:
    """Goal: without a matching rule a put costs one register change. With one it costs two before the answer."""

    async def scenario(world: SimPeers, it: Told) -> None:
        counts = it.replicas[0].registers.counts

        async def cost(key: bytes) -> int:
            await it.settled()
            before = counts["changes"]
            await it.put(it.a, key=key)
            return counts["changes"] - before

        await it.put(it.a)
        assert await cost(b"other") == 1 and await cost(KEY) in (2, 3)
        await configure(it.a, NOTIFICATIONS, ())
        assert await cost(KEY) == 1 and (await it.known()).more is None

    simulate(scenario, NEVER, Rule("some", "hooks", ALL, "a/"))


@pytest.mark.parametrize(
    ("rules", "problem"),
    [
        ([Rule("a", "hooks", ALL), Rule("b", "other", (f"{REMOVED}:Delete",))], "do not overlap"),
        (
            [Rule("a", "hooks", ALL, "in/"), Rule("b", "other", ALL, "in/new/")],
            r"hooks \(keys 'in/\*'\) and for other",
        ),
        ([Rule("a", "hooks", ALL, "", ".jpg"), Rule("a", "other", ALL, "", ".png")], "same id"),
        ([Rule("a", "hooks", ("s3:Replication:*",))], "no known event"),
        ([Rule("a", "hooks", ("s3:ObjectCreated:Delete",))], "no known event"),
        ([Rule("a", "hooks", ("*",))], "no known event"),
        ([Rule("a", "hooks", ())], "has no events"),
        ([Rule("a", "Hooks!", ALL)], "not a valid target name"),
        ([Rule("a", "hooks", ALL, service="ses")], "sqs, sns or lambda"),
        ([Rule("a", "hooks", ALL, "x" * 1025)], "at most 1024 bytes"),
        ([Rule("a", "hooks", ALL, "\ud800")], "not valid Unicode"),
        ([Rule("\ud800", "hooks", ALL)], "not valid Unicode"),
        (
            [Rule("a", "hooks", ALL * 500), Rule("b", "hooks", ALL)],
            "bytes in all",
        ),  # refused before the rules are compared with each other
        ([Rule(f"{n}", "hooks", ALL, f"{n:03}/") for n in range(101)], "at most 100"),
        ([Rule(f"{n}", "hooks", ALL, f"{n:0900}/") for n in range(50)], "bytes in all"),
    ],
)
def test_invalid_rules_are_refused_with_the_reason(rules: list[Rule], problem: str) -> None:
    with pytest.raises(Invalid, match=problem):
        check(rules)


def test_rules_round_trip_through_json_and_malformed_documents_are_refused() -> None:
    told = {"rules": [{"target": "hooks", "events": [f"{CREATED}:Put"], "prefix": "é/"}]}
    (rule,) = parse(told)
    check([rule])
    assert rule.to_map() == {"id": rule.id, **told["rules"][0]} and len(rule.id) == 16
    topic = rule._replace(service=TOPIC)  # as it was set through S3
    assert parse({"rules": [topic.to_map()]}) == [topic]
    target = {"target": "a"}
    rules = (3, target, {"events": []}, target | {"events": [3]}, target | {"events": [], "x": 1})
    for wrong in ({}, [], {"rules": 3}, *({"rules": [rule]} for rule in rules)):
        with pytest.raises(AtollError, match="these rules"):
            parse(wrong)
