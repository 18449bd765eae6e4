"""Moves on virtual time. Ann moves `a/` to `b/` in her bucket through the first of three peers, in batches of two."""

import asyncio
import itertools
import json
import random
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Conflict, Unavailable
from peer.identity.access.rules import POLICY
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import DISABLED, UNNARROWED, Grant, Link, encode
from peer.identity.accounts.sweep import Sweep
from peer.identity.accounts.users import NewUser
from peer.objects.callers import acting_for
from peer.objects.encryption.masters import Masters
from peer.objects.events import CLIENT, Event, events_space
from peer.objects.heads import ENABLED
from peer.objects.notifications import RULES, Rule, stored
from peer.objects.versions.locks import LOCK, Default, Lock
from peer.replication.messages import ACCEPT, NO_GATE, READ, SCAN
from peer.services.moves import records, runner, sender, service
from peer.services.moves.records import Move, Step
from peer.services.moves.service import Mover
from tests.support.accounts.world import accounts_of, outcomes
from tests.support.bare_parts import bare_objects
from tests.support.effort import only
from tests.support.objects.encrypted import LONG, OLD, SHORT
from tests.support.objects.told import ALL
from tests.support.objects.world import Body, whole
from tests.support.replication.chunks import Store
from tests.support.replication.world import POWER, SimPeers, error_of, simulate

FOLDER = Step(b"a/", b"b/")
NAMES = ("", "1", "2", "3", "deep/4")
MOVED = [f"b/{name}=a/{name}" for name in NAMES]
ADDRESS = "192.0.2.1"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "FILES_PER_BATCH", 2)
    monkeypatch.setattr(sender, "KEYS_PER_PAGE", 3)


class Home:
    """`objects`, `accounts` and `mover` are those of the peer that was opened last."""

    def __init__(self, world: SimPeers) -> None:
        self.world, self.movers, self.ids = world, dict[int, Mover](), itertools.count(1)
        self.on_file: Callable[[], object] = lambda: None
        for at in range(3):
            self.open(at)

    def open(self, at: int) -> None:
        store = Store(peer := self.world.peers[at])
        self.objects = bare_objects(peer.replica, store.chunks, store.pool, masters=Masters([OLD]))
        self.accounts = accounts_of(peer)
        self.mover = Mover(peer.replica, peer.rows, self.objects, self.accounts, lambda *_: self.on_file())
        self.movers[at] = self.mover
        peer.env.spawn(self.mover.watch())

    async def fill(self, versions: bool) -> None:
        self.user = await self.accounts.users.create(NewUser("ann"))
        self.ann = await self.key_of(self.user.id)
        self.box = await self.create("box")
        if versions:
            self.box = await self.objects.buckets.set_versioning("box", ENABLED)
        for name in NAMES:
            await self.put(f"a/{name}")

    async def create(self, name: str, tenant: bytes = b"") -> Any:
        with acting_for(tenant or self.user.tenant):
            await self.objects.buckets.create(name, shards=1)
        return await self.objects.buckets.find(name)

    async def key_of(self, user: bytes, **options: Any) -> Principal:
        key, secret = await self.accounts.keys.create(user, **options)
        return await self.accounts.credentials.check(f"Bearer {key.id}:{secret}")

    async def editor(self) -> tuple[Principal, Link]:
        eve, shares = await self.accounts.users.create(NewUser("eve")), self.accounts.shares
        target, to = LinkTarget(self.box, b"", True), await shares.user_called("eve")
        return await self.key_of(eve.id), await shares.create(self.user.id, target, to, True, 0, UNNARROWED)

    async def deny(self, keys: str) -> None:
        statement = {
            "Effect": "Deny",
            "Principal": "*",
            "Action": "s3:DeleteObject",
            "Resource": f"arn:aws:s3:::box/{keys}",
            "Condition": {"IpAddress": {"aws:SourceIp": ADDRESS}},
        }
        await self.objects.rights.change("box", {POLICY: json.dumps({"Statement": [statement]})})

    async def put(self, key: str, label: str = "", body: Any = None, **more: Any) -> None:
        await self.objects.put(
            "box", key.encode(), body or Body(b"x"), size=1, content_type=label or key, **more
        )

    async def held(self, bucket: str = "box") -> list[str]:
        """All versions, each with the name under which it was stored."""
        entries = (await self.objects.versions(bucket)).entries
        return [f"{one.key.decode()}={one.head.content_type}" for one in entries if not one.head.is_marker]

    async def start(
        self, *steps: Step, at: int = 0, source: str = "box", to: str = "box", by: Any = None, id: int = 0
    ) -> Move:
        async def request() -> Move:
            mover, facts = self.movers[at], {"aws:sourceip": ADDRESS}
            call: Any = SimpleNamespace(is_s3=False, received={}, fact=facts.get, audit=lambda *_: None)
            order = await mover.order(by or self.ann, call, facts, (source, to), steps or [FOLDER])
            return await mover.start((id or next(self.ids)).to_bytes(8), order, call)

        return await self.world.peers[at].env.spawn(request())

    async def orphan(self, *steps: Step, **how: Any) -> Move:
        """Start a move whose peer dies before the first file."""
        move = await self.start(*steps, **how)
        self.world.peers[0].crash()
        return move

    async def end(self, move: Move, by: Any = None, within_s: float = 20.0) -> Move:
        ended = await self.mover.status_of(by or self.ann, move.id, within_s)
        assert ended is not None and ended.until_us, ended
        return ended

    async def result(self, move: Move, **how: Any) -> tuple[int, dict[bytes, str]]:
        ended = await self.end(move, **how)
        progress = ended.progress
        assert progress.is_done and progress.left == len(progress.problems), ended.reason
        return progress.moved, {one.key: one.code for one in progress.problems}

    async def reason(self, move: Move, **how: Any) -> str:
        ended = await self.end(move, **how)
        assert ended.reason is not None and not ended.progress.is_done and not ended.progress.left
        return ended.reason.code


def run(scenario: Callable[[Home], Awaitable[None]], versions: bool = True) -> None:
    async def main(world: SimPeers, *_: object) -> None:
        it = Home(world)
        await it.fill(versions)
        await scenario(it)

    simulate(main)


def test_folders_and_files_move_there_and_back_and_an_idle_cluster_is_silent() -> None:
    async def scenario(it: Home) -> None:
        for key in ("a", "ab", "f", "f2"):
            await it.put(key)
        before, steps = await it.held(), (Step(b"f", b"g"), FOLDER, Step(b"none", b"n"))
        move = await it.start(*steps)
        assert await it.result(move) == (6, {}) and (await it.end(move)).progress.total == 6
        assert await it.held() == ["a=a", "ab=ab", *MOVED, "f2=f2", "g=f"]
        assert await it.result(await it.start(*(Step(to, key) for key, to, _ in steps), at=1)) == (6, {})
        assert (await it.start(*steps, at=2, id=1)).until_us, "a late repetition starts nothing"
        with it.world.when(lambda: None, READ, SCAN) as traffic:
            await asyncio.sleep(30)
        assert traffic.hits == 0 and await it.held() == before

    run(scenario)


@pytest.mark.parametrize("versions", only([True], [False]))
@pytest.mark.parametrize("fault", ["crash", "pause"])
@pytest.mark.parametrize("accepts", only([2, 30], [*range(1, 100, 3)]))
def test_a_move_is_finished_wherever_its_peer_fails(accepts: int, fault: str, versions: bool) -> None:
    """Goal: MOVE-1 and MOVE-6. A paused peer wakes while its successor works."""

    async def scenario(it: Home) -> None:
        first, count = it.world.peers[0], itertools.count(1)
        await it.accounts.links.create(it.user.id, LinkTarget(it.box, b"a/deep/", True))

        def fail() -> None:
            if next(count) == accepts:
                it.world.loop.call_soon(first.crash if fault == "crash" else first.env.pause)

        with it.world.when(fail, ACCEPT, sender=first):
            request = asyncio.ensure_future(it.start(id=1))
            await asyncio.sleep(2)
        it.on_file = first.env.resume if fault == "pause" else it.on_file
        assert await it.result(await it.start(at=1, id=1)) == (6, {}), "with the shared folder's marker"
        moved = sorted([*MOVED, "b/deep/=application/octet-stream"], key=lambda line: line.partition("=")[0])
        assert await it.held() == moved
        assert [(one.key, one.moving) for one in await it.accounts.links.of(it.user.id)] == [
            (b"b/deep/", None)
        ]
        await it.put("a/1", "later")
        it.on_file()
        await asyncio.gather(request, asyncio.sleep(10), return_exceptions=True)
        assert await it.held() == ["a/1=later", *moved]

    run(scenario, versions)


@pytest.mark.parametrize("seed", only([0], [*range(1, 40)]))
def test_a_move_outlasts_partitions_and_a_restart_of_all_peers(seed: int) -> None:
    async def scenario(it: Home) -> None:
        rng, world = random.Random(seed), it.world
        with world.late(0.2):
            move = await it.start()
            for _ in range(seed % 8):
                await asyncio.sleep(rng.uniform(0, 4))
                rng.choice([world.isolate, world.silence])(rng.choice(world.peers))
                await asyncio.sleep(rng.uniform(0, 9))
                world.join_up()
        await asyncio.gather(*(peer.restart() for peer in world.peers))
        for at in range(3):
            it.open(at)
        assert await it.result(move) == (5, {}) and await it.held() == MOVED

    run(scenario, seed % 3 > 0)


@pytest.mark.parametrize("skew_s", [-3600, 3600])
def test_only_versions_from_before_the_start_are_moved_or_replaced(skew_s: int) -> None:
    """Goal: MOVE-3, with the writer's clock wrong, and with a put that is under way at the start."""

    async def scenario(it: Home) -> None:
        class Slow(Body):
            async def read(self, **how: Any) -> bytes:
                await started.wait()
                return await super().read(**how)

        started = asyncio.Event()
        it.world.peers[2].env.skew_s += skew_s
        for key in ("a/3", "b/3"):
            await it.put(key)
        slow = asyncio.ensure_future(it.put("b/", "new", Slow(b"x")))
        move = await it.orphan(FOLDER._replace(replace=True))
        started.set()
        await asyncio.gather(slow, it.put("a/1", "new"), it.put("b/2", "new"))
        await it.objects.delete("box", b"a/deep/4")
        assert await it.result(move, within_s=60) == (
            1,
            {b"a/": "NameTaken", b"a/1": "ChangedMeanwhile", b"a/2": "NameTaken"},
        )
        assert await it.held() == ["a/=a/", "a/1=new", "a/2=a/2", "b/=new", "b/2=new", "b/3=a/3"]

    run(scenario, versions=False)


@pytest.mark.parametrize(
    ("what", "code"),
    [
        *((what, "CredentialEnded") for what in ("key", "session", "user")),
        *(("policy", "AccessDenied"), ("share", "NoSuchBucket"), ("stop", "Cancelled")),
    ],
)
def test_a_revocation_stops_a_running_move(what: str, code: str) -> None:
    """Goal: MOVE-2. No file is lost or doubled, and the rest can be moved."""

    async def scenario(it: Home) -> None:
        accounts, (eve, share) = it.accounts, await it.editor()
        session = await accounts.sessions.begin(it.user)
        by = {"share": eve, "session": await accounts.credentials.of_token(session.token)}.get(what, it.ann)
        revoke: dict[str, Callable[[], Awaitable[object]]] = {
            "key": lambda: accounts.keys.revoke(by.access_key),
            "session": lambda: accounts.sessions.end(it.user.id, by.session),
            "user": lambda: accounts.users.change(it.user.id, lambda now: now._replace(state=DISABLED)),
            "policy": lambda: it.deny("*"),
            "share": lambda: accounts.shares.revoke(share),
            "stop": lambda: it.mover.stop(move),
        }
        moved = asyncio.Event()
        it.on_file = moved.set
        move = await it.start(by=by)
        await moved.wait()
        with it.world.late(0.5, sender=it.world.peers[0]):
            await revoke[what]()
            assert await it.reason(move, by=by, within_s=60) == code
        held = await it.held()
        assert len(held) == 5 and MOVED[0] in held and "a/deep/4=a/deep/4" in held
        if what == "stop":
            await it.end(await it.start())
            assert await it.held() == MOVED

    run(scenario)


def test_refused_files_stay_and_another_peer_knows_the_facts_of_the_request() -> None:
    """Goal: MOVE-2. The link stays with the files that are left, and events name the sender."""

    async def scenario(it: Home) -> None:
        box = await it.objects.buckets.set_more(it.box, LOCK, list(Default()), obeyed=True)
        await it.put("a/held", lock=Lock(held=True))
        await it.objects.buckets.set_more(box, RULES, stored([Rule("r", "hook", ALL)]), obeyed=True)
        await it.deny("a/2")
        await it.accounts.links.create(it.user.id, LinkTarget(box, b"a/", True))
        move = await it.orphan()
        assert await it.result(move) == (4, {b"a/2": "AccessDenied", b"a/held": "ObjectLocked"})
        (link,) = await it.accounts.links.of(it.user.id)
        assert link.key == b"a/" and link.moving and link.moving.stopped
        page = await it.world.peers[2].replica.scans.page(events_space(POWER), b"", b"", 100, NO_GATE)
        events = [Event.decode(payload) for _, payload in page.entries]
        assert events and all((one.user, one.more[CLIENT]) == (it.user.id, ADDRESS) for one in events)
        assert (await it.mover.survey(move.order)).locked == b"a/held"

    run(scenario)


def test_an_editor_takes_files_out_of_a_share_and_destroys_no_version() -> None:
    async def scenario(it: Home) -> None:
        (eve, _), before = await it.editor(), await it.held()
        await it.create("own", eve.caller.tenant)
        it.on_file = lambda: it.world.peers[0].env.dead or it.world.peers[0].crash()
        assert await it.result(await it.start(by=eve, to="own"), by=eve) == (5, {})
        assert (await it.held(), await it.held("own")) == (before, MOVED)

    run(scenario)


@pytest.mark.parametrize("dies", [True, False])
def test_a_new_bucket_of_the_same_name_gets_nothing(dies: bool) -> None:
    """Goal: MOVE-4."""

    async def scenario(it: Home) -> None:
        await it.create("other")
        move = await (it.orphan if dies else it.start)(to="other")
        with it.world.late(0.5, sender=it.world.peers[0]):
            await it.objects.buckets.delete("other")
            await it.create("other")
        assert await it.reason(move) == "NoSuchBucket"
        assert await it.held("other") == [] and len(await it.held()) == 5

    run(scenario)


def test_overlapping_moves_are_refused() -> None:
    """Goal: MOVE-5."""

    async def scenario(it: Home) -> None:
        await it.orphan(Step(b"a/deep/", b"b/"))
        for key, to_key in ((b"a/", b"c/"), (b"a/deep/4", b"c"), (b"c/", b"b/c/"), (b"b/", b"a/deep/")):
            assert (await error_of(it.start(Step(key, to_key), at=1))).code == "MoveInProgress"
        with pytest.raises(Conflict):
            await it.mover.refuse_if_moving([(it.box.id, b"")])
        await it.mover.refuse_if_moving([(it.box.id, b"c/"), (it.box.id, b"c/d/")])
        await it.start(Step(b"a/deeper/", b"bb/"), Step(b"a/deep", b"b"), at=1)
        assert len(await it.mover.all(it.ann)) == 2

    run(scenario)


def test_of_racing_moves_one_is_admitted() -> None:
    async def scenario(it: Home) -> None:
        with it.world.late(0.05):
            (won,), lost = await outcomes(*(it.start(Step(b"a/", b"%d/" % at), at=at) for at in range(3)))
        assert [one.code for one in lost] == ["MoveInProgress"] * 2
        assert isinstance(won, Move) and await it.result(won) == (5, {})

    run(scenario)


def test_too_long_a_name_that_the_start_had_no_time_for_moves_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service, "WAIT_S", 0.0)

    async def scenario(it: Home) -> None:
        before = await it.held()
        assert await it.reason(await it.start(Step(b"a/", b"b" * 1020 + b"/"))) == "KeyTooLongError"
        assert await it.held() == before

    run(scenario)


def test_records_are_bounded_private_and_without_secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "MAX_ENDED", 2)
    monkeypatch.setattr(runner, "MAX_PROBLEMS", 1)
    monkeypatch.setattr(service, "MAX_RUNNING_OF_USER", 1)

    async def scenario(it: Home) -> None:
        for name in NAMES[1:]:
            await it.put(f"taken/{name}")
        for _ in range(2):
            move = await it.end(await it.start(Step(b"a/", b"taken/")))
        assert (move.progress.left, len(move.progress.problems)) == (4, 1), "the new names are taken"
        holder = await it.accounts.credentials.of_key(it.ann.access_key)
        assert holder and holder.secret.encode() not in encode(move)
        last = await it.orphan()
        assert (await error_of(it.start(Step(b"x", b"y"), at=1))).code == "TooManyMoves"
        monkeypatch.setattr(service, "MAX_TAKEOVERS", 0)
        assert await it.reason(last) == Unavailable.code
        assert [one.id for one in await it.mover.all(it.ann)] == [move.id, last.id]
        for other in (
            await it.key_of(it.user.id, grants=[Grant("box", "x", True, True)]),
            (await it.editor())[0],
        ):
            assert await it.mover.all(other) == [] and await it.mover.status_of(other, move.id) is None

    run(scenario)


def test_a_failed_move_outlasts_good_ones_until_it_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "MAX_ENDED", 4)

    async def scenario(it: Home) -> None:
        async def listed_after(*steps: Step) -> list[int]:
            for step in steps:
                await it.end(await it.start(step))
            return [int.from_bytes(one.id) for one in await it.mover.all(it.ann)]

        good = Step(b"x", b"y")
        failing = [Step(b"a/1", b"a/2"), Step(b"a/2", b"a/3"), Step(b"a/3", b"a/1")]
        assert await listed_after(failing[0], good, good, good, good) == [1, 3, 4, 5]
        assert await listed_after(*failing[1:], good, good) == [6, 7, 8, 9], "the latest stay, too"
        await it.objects.delete("box", b"a/1")
        assert await listed_after(failing[2]) == [6, 8, 9, 10]

    run(scenario)


def test_the_record_of_a_move_expires_a_week_after_its_end() -> None:
    async def scenario(it: Home) -> None:
        move = await it.end(await it.start())
        for later_s, listed in ((records.KEPT_S - 60, [move]), (120, [])):
            for peer in it.world.peers:
                peer.env.own_us = lambda was=peer.env.own_us, by=later_s: was() + by * 10**6
            for peer, mover in zip(it.world.peers, it.movers.values(), strict=True):
                sweep = Sweep(peer.replica, peer.rows, [mover.records.expiry])
                sweep.start()
                while await sweep.step():
                    pass
            assert await it.mover.all(it.ann) == listed

    run(scenario)


def test_files_move_into_an_encrypted_bucket_and_out_of_it() -> None:
    async def scenario(it: Home) -> None:
        contents = {b"short": SHORT, b"long": LONG}

        async def check(bucket: str, folder: bytes, encrypted: bool) -> None:
            for name, content in contents.items():
                found = await it.objects.find(bucket, folder + name)
                assert bool(found.head.key_number) == encrypted
                assert b"".join([piece async for piece in whole(it.objects, found)]) == content

        for name, content in contents.items():
            await it.objects.put("box", b"a/" + name, Body(content), size=len(content), content_type="x/y")
        await it.objects.keys.set_policy(True)
        await it.create("safe")
        assert await it.result(await it.orphan(to="safe")) == (7, {}) and await it.held() == []
        await check("safe", b"b/", encrypted=True)
        back = await it.start(Step(b"b/", b"c/"), at=1, source="safe")
        assert await it.result(back) == (7, {}) and await it.held("safe") == []
        await check("box", b"c/", encrypted=False)

    run(scenario)
