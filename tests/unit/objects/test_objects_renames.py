"""Renames on virtual time. A rename is stopped after each of its changes of a register; its peer dies there, or other
clients come between."""

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from atoll.errors import AtollError, Conflict, NotFound, UnknownOutcome
from peer.base.times import DAY_US
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.copies import Moved
from peer.objects.heads import ENABLED, NEVER, SUSPENDED, Destination, FormerName, Head, Origin
from peer.objects.notifications import RULES, Rule, stored
from peer.objects.renames import LEASE_S, MAX_FORMER_NAMES, Intent, renames_space
from peer.objects.store import Objects
from peer.objects.versions.locks import COMPLIANCE, LOCK, Default, Lock
from peer.replication.messages import NO_GATE
from tests.support.effort import only
from tests.support.objects import encrypted as objects_encrypted
from tests.support.objects.tended import DAY_S, UpkeepPeers
from tests.support.objects.told import ALL, Told
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import POWER, SimPeers, error_of

FREE = Conditions(if_none_match=frozenset("*"))
Act = Callable[[], Awaitable[object]]
every_kind = pytest.mark.parametrize(
    "versioning", only([ENABLED], [NEVER, SUSPENDED]), ids=("never", "enabled", "suspended").__getitem__
)


class Died(BaseException):
    """Ends a request without its handling of errors."""


async def die() -> None:
    raise Died


async def rename(
    by: Objects, key: bytes, to_key: bytes, conditions: Conditions | None = FREE, operation: bytes = b"", to: str = "bucket"
) -> Moved:  # fmt: skip
    """Do what the route does."""
    try:
        found = await by.find("bucket", key)
        return await by.renames.rename(found, to, to_key, conditions=conditions, operation=operation)
    except NotFound:
        if (made := await by.renames.repeated("bucket", key, to, to_key)) is None:
            raise
        return Moved(made, True)


class Renaming(UpkeepPeers):
    """Each case has a folder of its own, in which `a` has the content "file" and is renamed to `b`."""

    versioning = NEVER
    folder = b""

    async def store(self, name: bytes, content: str, **options: Any) -> Head:
        """Store an object whose metadata says what it is."""
        await self.put(self.folder + name, content.encode(), metadata={"is": content}, **options)
        return (await self.b.find("bucket", self.folder + name)).head

    async def rename(self, name: bytes = b"a", to: bytes = b"b", *more: Any) -> Moved:
        return await rename(self.c, self.folder + name, self.folder + to, *more)

    async def delete(self, name: bytes, version: str | None = None) -> None:
        await self.b.delete("bucket", self.folder + name, version=version)

    async def held(self) -> list[str]:
        """All versions but markers, as NAME=CONTENT; old ones in brackets."""
        page = await self.b.versions("bucket", prefix=self.folder)
        return [
            ("%s=%s" if one.latest else "(%s=%s)")
            % (one.key.removeprefix(self.folder).decode(), one.head.metadata["is"])
            for one in page.entries
            if one.head.metadata
        ]

    async def intents(self) -> int:
        return len((await self.a._replica.scans.page(renames_space(POWER), b"", b"", 100, NO_GATE)).entries)

    async def later(self) -> None:
        """Let leases end, and upkeep run."""
        await asyncio.sleep(LEASE_S + 1)
        await self.run()
        assert await self.intents() == 0

    async def stopped(self, step: int, act: Act, operation: bytes = b"") -> Moved | BaseException | None:
        """Rename through the first peer, and call `act` after its change number `step`. None if it has fewer."""
        registers, task, steps = self.a._replica.registers, asyncio.current_task(), itertools.count(1)
        change, reached = registers.change, []

        async def counted(*arguments: Any, **options: Any) -> Any:
            stands = await change(*arguments, **options)
            if asyncio.current_task() is task and stands.done and next(steps) == step:
                reached.append(step)
                await act()
            return stands

        registers.change = counted  # type: ignore[method-assign]
        ended: Moved | BaseException
        try:
            ended = await rename(self.a, self.folder + b"a", self.folder + b"b", operation=operation)
        except (AtollError, Died) as error:
            ended = error
        finally:
            del registers.change
        return ended if reached else None

    async def at_each_step(
        self, act: Act, then: Callable[[int, Any], Awaitable[None]], operation: bytes = b""
    ) -> None:
        """Run a case for each step: 1 is the claim, 2 the copy. `then` gets the step, and how the request ended."""
        for step in itertools.count(1):
            self.folder = b"%d/" % step
            await self.store(b"a", "file")
            if (ended := await self.stopped(step, act, operation)) is None:
                assert step > 4
                return
            await then(step, ended)

    def old(self, *versions: str) -> list[str]:
        return [f"({one})" for one in versions if self.versioning != NEVER]


def simulate(scenario: Callable[[Renaming], Awaitable[None]], versioning: int = ENABLED) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Renaming(world, stores)
        it.versioning = versioning
        await it.a.buckets.create("bucket", 1)
        if versioning != NEVER:
            await it.a.buckets.set_versioning("bucket", versioning)
        await scenario(it)

    simulate_stores(run)


# --- interruptions


@every_kind
@pytest.mark.parametrize("operation", [b"the same", b""], ids=["same id", "other id"])
@pytest.mark.parametrize(
    "end", [Died(), pytest.param(UnknownOutcome("lost"), marks=pytest.mark.slow)], ids=repr
)
def test_the_same_request_finishes_a_rename_at_once(
    versioning: int, operation: bytes, end: BaseException
) -> None:
    async def scenario(it: Renaming) -> None:
        async def fail() -> None:
            raise end

        async def then(step: int, _: object) -> None:
            moved = await it.rename(b"a", b"b", FREE, operation)
            assert moved.removed and moved.head == (await it.b.find("bucket", it.folder + b"b")).head
            assert await it.held() == ["b=file"] and await it.intents() == 0, step

        await it.at_each_step(fail, then, b"the same")

    simulate(scenario, versioning)


@every_kind
def test_upkeep_finishes_a_rename_that_has_its_copy_and_gives_up_one_that_has_none(versioning: int) -> None:
    async def scenario(it: Renaming) -> None:
        async def then(step: int, _: object) -> None:
            await it.later()
            assert await it.held() == ["a=file" if step == 1 else "b=file"], step

        await it.at_each_step(die, then)

    simulate(scenario, versioning)


@every_kind
@pytest.mark.parametrize("for_good", [False, True])
def test_the_source_stays_if_the_user_deletes_the_copy_of_an_interrupted_rename(
    versioning: int, for_good: bool
) -> None:
    """Goal (RENAME-1, RENAME-4): who sees the file twice and deletes one keeps the other."""

    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.stopped(2, die)
        await it.delete(b"b", (await it.b.find("bucket", b"b")).head.version if for_good else None)
        with contextlib.suppress(Conflict):
            await it.c.renames.resume((await it.b.find("bucket", b"a")).head.attempt)
        assert await it.intents() == 1, "its request could still be alive"
        await it.later()
        assert await it.held() == ["a=file", *([] if for_good else it.old("b=file"))]
        assert (await it.rename()).removed and "b=file" in await it.held()

    simulate(scenario, versioning)


@every_kind
@pytest.mark.parametrize("to", [b"a", b"c"], ids=["back", "on"])
def test_a_rename_of_the_copy_finishes_the_interrupted_one_first(versioning: int, to: bytes) -> None:
    async def scenario(it: Renaming) -> None:
        async def then(step: int, _: object) -> None:
            if step > 1:
                assert (await it.rename(b"b", to)).removed
                assert await it.held() == [f"{to.decode()}=file"], step

        await it.at_each_step(die, then)

    simulate(scenario, versioning)


@every_kind
def test_a_repeated_request_does_not_rename_a_file_that_was_stored_since(versioning: int) -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.rename(b"a", b"b", None, b"the same")
        await it.store(b"a", "new")
        assert not (await it.rename(b"a", b"b", None, b"the same")).removed
        assert await it.held() == ["a=new", "b=file"] and await it.intents() == 0

    simulate(scenario, versioning)


# --- other clients


@every_kind
@pytest.mark.parametrize("dies", [False, True], ids=["lives", "dies"])
def test_a_file_that_is_stored_at_the_old_name_meanwhile_stays(versioning: int, dies: bool) -> None:
    """Goal (RENAME-2): also if both are null versions with the same ETag."""

    async def scenario(it: Renaming) -> None:
        async def put() -> None:
            await it.put(it.folder + b"a", b"file", metadata={"is": "new"})
            if dies:
                raise Died

        async def then(step: int, ended: Any) -> None:
            if dies:
                await it.later()
            elif step == 1:
                assert ended.code == "OperationAborted"
            rest = ["b=file"] if step > 1 else it.old("a=file") if versioning == ENABLED else []
            assert await it.held() == ["a=new", *rest], step

        await it.at_each_step(put, then)

    simulate(scenario, versioning)


@every_kind
def test_a_file_that_takes_the_new_name_first_refuses_the_rename(versioning: int) -> None:
    async def scenario(it: Renaming) -> None:
        async def then(step: int, ended: Any) -> None:
            if step == 1:
                assert ended.status == 412 and await it.held() == ["a=file", "b=new"]
            else:
                assert await it.held() == ["b=new", *it.old("b=file")], step
            assert await it.intents() == 0

        await it.at_each_step(lambda: it.store(b"b", "new"), then)

    simulate(scenario, versioning)


@every_kind
def test_a_deletion_of_the_source_leaves_the_file_once_at_most(versioning: int) -> None:
    async def scenario(it: Renaming) -> None:
        async def then(step: int, _: object) -> None:
            deleted = it.old("a=file") if versioning == ENABLED else []
            assert await it.held() == (["b=file"] if step > 1 else deleted), step

        await it.at_each_step(lambda: it.delete(b"a"), then)

    simulate(scenario, versioning)


@every_kind
@pytest.mark.parametrize(
    ("name", "to"),
    [(b"a", b"b"), (b"a", b"c"), (b"b", b"a"), (b"b", b"c")],
    ids=["same", "elsewhere", "back", "on"],
)
def test_two_renames_at_once_leave_one_version(versioning: int, name: bytes, to: bytes) -> None:
    """Goal (RENAME-3): the file is where the last rename that succeeded has put it."""

    async def scenario(it: Renaming) -> None:
        done: list[bytes] = []

        async def other() -> None:
            with contextlib.suppress(Conflict, NotFound):
                await it.rename(name, to, None)
                done.append(it.folder)

        async def then(step: int, ended: object) -> None:
            assert isinstance(ended, Moved), step
            assert (it.folder in done) == (to == b"b" or (name == b"b" and step > 1)), step
            assert await it.held() == [f"{to.decode() if it.folder in done else 'b'}=file"], step
            assert await it.intents() == 0

        await it.at_each_step(other, then)

    simulate(scenario, versioning)


def test_a_request_that_read_the_source_before_it_was_renamed_makes_no_second_copy() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        found = await it.a.find("bucket", b"a")
        await it.rename()
        assert isinstance(await error_of(it.a.renames.rename(found, "bucket", b"c")), NotFound)
        assert await it.held() == ["b=file"] and await it.intents() == 0

    simulate(scenario)


def test_another_target_has_to_wait_for_the_lease_of_a_dead_request() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.stopped(1, die)
        refused = await error_of(it.rename(b"a", b"c"))
        assert (refused.status, refused.retry) == (409, True)
        await asyncio.sleep(LEASE_S + 1)
        assert (await it.rename(b"a", b"c")).removed and await it.held() == ["c=file"]

    simulate(scenario)


@every_kind
def test_tags_that_the_source_gets_meanwhile_go_with_it(versioning: int) -> None:
    async def scenario(it: Renaming) -> None:
        tagged: list[bytes] = []

        async def tag() -> None:
            with contextlib.suppress(NotFound):
                await it.b.retag("bucket", it.folder + b"a", {"new": "tag"})
                tagged.append(it.folder)

        async def then(step: int, _: object) -> None:
            assert await it.held() == ["b=file"]
            assert bool((await it.b.find("bucket", it.folder + b"b")).head.tags) == (it.folder in tagged), (
                step
            )

        await it.at_each_step(tag, then)

    simulate(scenario, versioning)


def test_tags_that_keep_changing_do_not_hold_the_source_back() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        hide, numbers = it.c.renames._hide, itertools.count()

        async def late(*arguments: Any) -> Head | None:
            await it.b.retag("bucket", b"a", {"number": str(next(numbers))})
            return await hide(*arguments)

        it.c.renames._hide = late  # type: ignore[method-assign,assignment]
        assert (await it.rename()).removed and await it.held() == ["b=file"]

    simulate(scenario)


# --- with other features


def test_null_versions_at_both_names_outlive_a_rename_while_versioning_is_suspended() -> None:
    """Goal (RENAME-2): a plain move would replace both."""

    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "older")
        await it.store(b"b", "other")
        await it.a.buckets.set_versioning("bucket", ENABLED)
        await it.store(b"a", "file")
        await it.delete(b"b")
        await it.a.buckets.set_versioning("bucket", SUSPENDED)
        await it.rename()
        await it.later()
        assert await it.held() == ["(a=older)", "b=file", "(b=other)"]

    simulate(scenario, NEVER)


def test_a_later_null_version_in_the_history_of_the_old_name_stays() -> None:
    """Goal (RENAME-2): it has the version id of the source."""

    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.stopped(2, die)
        await it.store(b"a", "new")
        await it.b.buckets.set_versioning("bucket", ENABLED)
        await it.store(b"a", "newest")
        await it.later()
        assert await it.held() == ["a=newest", "(a=new)", "b=file"]

    simulate(scenario, NEVER)


def test_a_null_version_from_before_versioning_leaves_its_name() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.stopped(2, lambda: it.b.buckets.set_versioning("bucket", ENABLED))
        assert await it.held() == ["b=file"]
        assert (await it.b.versions("bucket")).entries[0].head.has_moved

    simulate(scenario, NEVER)


def test_a_locked_version_is_refused_with_the_reason_and_one_that_is_locked_too_late_stays() -> None:
    async def scenario(it: Renaming) -> None:
        await it.a.buckets.set_more(await it.a.buckets.find("bucket"), LOCK, list(Default()), obeyed=True)
        await it.store(b"held", "1", lock=Lock(held=True))
        await it.store(b"kept", "2", lock=Lock(COMPLIANCE, 4102444800 * 10**6))
        for name, reason in ((b"held", "legal hold"), (b"kept", "until 2100-01-01")):
            refused = await error_of(it.rename(name))
            assert refused.code == "ObjectLocked" and reason in str(refused)
        assert await it.held() == ["held=1", "kept=2"]

        async def hold() -> None:
            with contextlib.suppress(NotFound):
                await it.b.lock("bucket", it.folder + b"a", lambda _: Lock(held=True))

        async def then(step: int, ended: Any) -> None:
            held = await it.held()
            if step == 1:
                assert ended.code == "ObjectLocked" and held == ["a=file"]
            else:
                assert held == (["b=file"] if ended.removed else ["a=file", "b=file"]) and (
                    step > 2 or len(held) == 2
                )
            assert await it.intents() == 0

        await it.at_each_step(hold, then)

    simulate(scenario)


@pytest.mark.parametrize("during", [False, True], ids=["locked before", "locked after the copy"])
def test_a_leap_of_the_clock_lets_no_locked_version_leave(during: bool) -> None:
    """Goal: CLOCK-2."""

    async def scenario(it: Renaming) -> None:
        known = await it.a.buckets.find("bucket")
        await it.a.buckets.set_more(known, LOCK, list(Default()), obeyed=True)
        head = await it.store(b"a", "file")

        async def lock() -> None:
            await it.b.lock("bucket", b"a", lambda _: Lock(COMPLIANCE, head.modified_us + DAY_US))
            it.world.leap()

        if during:
            ended = await it.stopped(2, lock)
            assert isinstance(ended, Moved) and not ended.removed
            assert await it.held() == ["a=file", "b=file"]
        else:
            await lock()
            assert (await error_of(it.rename())).code == "ObjectLocked"
            assert await it.held() == ["a=file"]

    simulate(scenario)


def test_a_rename_lets_no_version_expire_earlier() -> None:
    """Goal: the version that a rename replaces is old from then on, not from the time of the renamed file. The marker
    that says where the file went stays as long."""

    async def scenario(it: Renaming) -> None:
        await it.set_rules({"expire_old": {"days": 2}}, {"expire_markers": True})
        await it.store(b"b", "replaced")
        await it.store(b"a", "file")
        await asyncio.sleep(5 * DAY_S)
        await it.rename(b"a", b"b", None)
        await it.run()
        assert await it.held() == ["b=file", "(b=replaced)"]
        await it.run()
        assert (await it.b.versions("bucket")).entries[0].head.destination is not None
        await asyncio.sleep(4 * DAY_S)
        await it.run()
        assert [one.key for one in (await it.b.versions("bucket")).entries] == [b"b"]

    simulate(scenario)


@pytest.mark.parametrize(
    "content", [objects_encrypted.SHORT, objects_encrypted.LONG], ids=["inline", "chunks"]
)
def test_a_rename_between_encrypted_buckets_can_be_read_and_leaves_nothing_plain(content: bytes) -> None:
    async def scenario(it: objects_encrypted.Encrypted) -> None:
        before = await it.put(b"a", content)
        moved = await rename(it.b, b"a", b"b", to="other")
        assert moved.removed and moved.head.stored_us == before.modified_us
        assert await it.get(b"b", "other") == content and not it.on_disks(objects_encrypted.SECRET)

    objects_encrypted.simulate(scenario)


def test_a_rename_that_upkeep_finishes_has_each_event_once() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.stopped(2, die)
        rules = stored([Rule("all", "hooks", ALL)])
        await it.a.buckets.set_more(await it.a.buckets.find("bucket"), RULES, rules, obeyed=True)
        await it.later()
        await it.rename(b"b", b"c")
        await it.rename(b"b", b"c")
        await asyncio.sleep(1)
        left = ["s3:ObjectRemoved:DeleteMarkerCreated", "s3:ObjectRemoved:Delete"]
        assert [(event.key, event.kind) for _, event in await Told(it.stores).rows()] == [
            *((b"a", kind) for kind in left), (b"c", "s3:ObjectCreated:Copy"), *((b"b", kind) for kind in left)
        ]  # fmt: skip

    simulate(scenario)


# --- what is stored


@pytest.mark.parametrize(
    ("metadata", "mtime"),
    [
        ({"mtime": "12.5"}, "12.5"),
        ({"s3cmd-attrs": "gid:0/mtime:77/uid:0"}, "77"),
        ({"full": "x" * 2040}, None),
    ],
    ids=["mtime", "s3cmd", "full"],
)
def test_the_time_of_a_file_is_kept_and_a_copy_has_no_origin(
    metadata: dict[str, str], mtime: str | None
) -> None:
    async def scenario(it: Renaming) -> None:
        await it.put(b"a", metadata=metadata)
        first = (await it.b.find("bucket", b"a")).head
        await it.rename()
        head = (await it.rename(b"b", b"c")).head
        assert (head.metadata or {}).get("mtime") == mtime and head.stored_us == first.modified_us
        copy = await it.a.copies.copy(await it.a.find("bucket", b"c"), "bucket", b"d")
        assert fields.without(copy.more, fields.REPLACED) is None

    simulate(scenario)


def test_former_names_are_bounded_and_those_with_older_versions_stay_longest() -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"0", "older")
        await it.store(b"0", "file")
        for number in range(MAX_FORMER_NAMES + 2):
            origin = (await it.rename(b"%d" % number, b"%d" % (number + 1))).head.origin
        assert origin is not None and b"".join(one.key for one in origin.former) == b"98765430"
        names = [b"10", *(letter * 1024 for letter in (b"w", b"x", b"y", b"z"))]
        for name, to in itertools.pairwise(names):
            head = (await it.rename(name, to)).head
        assert head.origin is not None and head.origin.former[-1].key == b"0" and len(head.encode()) < 3000

    simulate(scenario)


def test_the_stored_forms_stay_readable() -> None:
    intent = Intent(
        b"id", 5, b"claimant", b"tenant", "from", b"a", "null", b"attempt", {"t": "v"}, "to", b"b"
    )
    assert (
        Intent.decode(
            bytes.fromhex(
                "9d01c402696405c408636c61696d616e74c40674656e616e74a466726f6dc40161a46e"
                "756c6cc407617474656d707481a174a176a2746fc40162c0"
            )
        )
        == intent
    )
    head = Head.decode(
        bytes.fromhex(
            "9f0200a009a0c0c40000c40000c0c40000c40081a66f726967696e950904c4026964c4"
            "07617474656d70749194a466726f6dc40161a176c3"
        )
    )
    assert (
        head.origin == Origin(9, 4, b"id", b"attempt", [FormerName("from", b"a", "v", True)])
        and head.stored_us == 4
    )
    blind = head._replace(modified_us=10)  # as a peer of 0.10.0 copies it
    assert blind.origin is None and blind.stored_us == 10
    marker = Head.decode(
        bytes.fromhex(
            "9f0200a009a0c0c40000c40002c0c40000c40082a56d6f766564c3a477656e7495a2746fc40162a177a17604"
        )
    )
    assert marker.has_moved and marker.destination == Destination("to", b"b", "w", "v", 4)


# --- cost


@pytest.mark.parametrize(("versioning", "reads", "changes"), [(ENABLED, 5, 9), (NEVER, 3, 4)])
def test_an_undisturbed_rename_takes_few_rounds(versioning: int, reads: int, changes: int) -> None:
    async def scenario(it: Renaming) -> None:
        await it.store(b"a", "file")
        await it.c.find("bucket", b"a")
        counts = it.c._replica.registers.counts
        before = dict(counts)
        assert (await it.rename()).removed
        await asyncio.sleep(0.5)  # the marker moves into history
        assert counts["reads"] - before["reads"] <= reads
        assert counts["changes"] - before["changes"] <= changes + counts["identities"] - before["identities"]
        assert await it.held() == ["b=file"] and await it.intents() == 0

    simulate(scenario, versioning)
