"""Access keys that an operator gives, and the notes of applied files, on virtual time."""

from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given as for_all
from hypothesis import strategies as st

from peer.identity.accounts import applied, keys
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.keys import Given
from peer.identity.accounts.policies import is_within
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import AccessKey, Applied, Grant, Issuer, Maker, Narrowing, decode, encode
from peer.identity.accounts.sweep import KEY_SHOWN_S, rules
from peer.identity.accounts.users import NewUser
from peer.objects.buckets import Buckets
from tests.support.accounts.world import accounts_of, outcomes
from tests.support.replication.world import Peer, SimPeers, error_of, simulate

SECRET = "a secret: long enough"
AWS = "AKIAIOSFODNN7EXAMPLE"  # has the form of an id that a peer makes


@pytest.mark.parametrize("name", ["loki", AWS])
def test_a_given_key_works_changes_and_never_comes_back_once_it_is_revoked(name: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann, bob = await here.users.create(NewUser("ann")), await here.users.create(NewUser("bob"))
        first = Given(name, ann.id, SECRET, "logs", rights=([Grant("logs", "", True, False)], None))
        assert (await here.keys.give(first, plan=True)).is_new and await there.credentials.of_key(
            name
        ) is None
        assert (await here.keys.give(first))[1:3] == (True, [])
        assert (await there.keys.give(first))[1:3] == (False, [])
        who = await there.credentials.check(f"Bearer {name}:{SECRET}")
        assert (who.name, who.access_key, who.grants) == ("ann", name, (Grant("logs", "", True, False),))

        second = Given(name, ann.id, "another secret")
        assert (await error_of(here.keys.give(second))).code == "KeyTaken"
        assert (await error_of(here.keys.give(second._replace(user=bob.id), replace=True))).code == "KeyTaken"
        assert (await here.keys.give(second, replace=True)).changed == ["secret_key"]
        await a.env.sleep(TTL_S)
        assert (await error_of(there.credentials.check(f"Bearer {name}:{SECRET}"))).status == 403
        assert await there.credentials.check(f"Bearer {name}:another secret") == who, "the rest stays"

        await here.keys.revoke(name)
        await a.env.sleep(TTL_S)
        assert await there.credentials.of_key(name) is None
        assert await here.keys.of(ann.id) == (await here.keys.page()).records == []
        for again in (first, first._replace(user=bob.id)):
            assert (await error_of(there.keys.give(again, replace=True))).code == "KeyRevoked"

    simulate(scenario)


def test_stored_marks_confirm_no_guess_of_a_chosen_secret_and_end_with_it() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann = await here.users.create(NewUser("ann"))
        root = await here.credentials.reference_to(ROOT)
        assert root.mark != keys.mark_of(here.credentials.root_secret)
        assert await there.credentials.holder_of(root) is ROOT
        await here.keys.give(Given("loki", ann.id, SECRET))
        for secret, next_secret in pairwise([SECRET, "the second secret", "the third secret"]):
            who = await there.credentials.check(f"Bearer loki:{secret}")
            credential = await there.credentials.reference_to(who)
            assert keys.mark_of(secret) not in (credential.mark, who.issuer.key.mark)
            assert not await here.keys.has_ended(who.issuer)
            assert await here.credentials.holder_of(credential) == who
            await here.keys.give(Given("loki", ann.id, next_secret), replace=True)
            await a.env.sleep(TTL_S)
            assert await there.keys.has_ended(who.issuer)
            assert (await error_of(there.credentials.holder_of(credential))).code == "CredentialEnded"

    simulate(scenario)


def test_an_id_that_is_given_anew_revives_nothing_that_its_former_key_has_made() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann = await here.users.create(NewUser("ann"))
        key = (await here.keys.give(Given("loki", ann.id, SECRET, policies=("readwrite",)))).key
        made = (await here.keys.create(ann.id, narrowing=Narrowing(makers=(here.keys.as_maker(key),)))).key
        assert await here.credentials.of_key(made.id)
        await here.tables.keys.delete(key.user + key.number)  # as after a restore that has left it out
        assert (await here.keys.give(Given("loki", ann.id, "another secret", policies=("readwrite",)))).is_new
        await a.env.sleep(TTL_S)
        assert await here.credentials.of_key(made.id) is None

    simulate(scenario)


def test_marks_that_the_last_release_has_stored_stay_valid() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann = await here.users.create(NewUser("ann"))
        key = (await here.keys.give(Given("loki", ann.id, SECRET, policies=("readwrite",)))).key
        who, maker = (
            await here.credentials.check(f"Bearer loki:{SECRET}"),
            Maker(key.number, keys.mark_of(SECRET)),
        )
        made = (await here.keys.create(ann.id, narrowing=Narrowing(makers=(maker,)))).key
        assert await here.credentials.of_key(made.id) and is_within(made, who)
        assert not await here.keys.has_ended(Issuer(ann.id, maker))
        credential = (await here.credentials.reference_to(who))._replace(mark=maker.mark)
        assert await here.credentials.holder_of(credential) == who

    simulate(scenario)


def test_a_given_key_is_not_the_root_key_nor_one_that_was_made_nor_a_deleted_user_s() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann, bob = await here.users.create(NewUser("ann")), await here.users.create(NewUser("bob"))
        living, revoked = [(await here.keys.create(ann.id)).key.id for _ in range(2)]
        await here.keys.revoke(revoked)
        a.replica.epochs.current = replace(a.replica.epoch, root_access_key="admin")
        for name in (living, revoked, "admin"):
            assert (
                await error_of(here.keys.give(Given(name, bob.id, SECRET), replace=True))
            ).code == "KeyTaken"
        await here.keys.give(Given("loki", ann.id, SECRET))
        await here.users.delete(ann)
        assert await here.credentials.of_key("loki") is None
        assert (await error_of(here.keys.give(Given("loki", bob.id, SECRET)))).code == "KeyRevoked"

    simulate(scenario)


@pytest.mark.parametrize("delay_ms", [0, 1, 2, 4, 8])
def test_of_two_users_one_gets_a_key_and_a_revocation_wins_over_a_change(delay_ms: int) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        users = [await here.users.create(NewUser(name)) for name in ("ann", "bob")]
        (won,), (lost,) = await outcomes(
            *(
                one.keys.give(Given("loki", user.id, SECRET))
                for one, user in zip((here, there), users, strict=True)
            )
        )
        (key,) = (await here.keys.page()).records
        assert lost.code == "KeyTaken" and won == (key, True, [])

        async def revoke() -> None:
            await a.env.sleep(delay_ms / 1000)
            await here.keys.revoke("loki")

        await outcomes(revoke(), there.keys.give(Given("loki", key.user, "another secret"), replace=True))
        assert (await here.keys.page()).records == []

    simulate(scenario)


def test_an_expired_given_key_is_neither_swept_nor_renewed_and_lasts_no_longer_than_its_giver() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann = await here.users.create(NewUser("ann"))
        wanted = Given("loki", ann.id, SECRET, lifetime_s=60)
        soon_us = a.env.wall_us() + 30_000_000
        assert (await error_of(here.keys.give(wanted, latest_us=soon_us))).status == 403
        assert (
            await here.keys.give(Given("brief", ann.id, SECRET), latest_us=soon_us)
        ).key.until_us == soon_us
        key = (await here.keys.give(wanted)).key
        await a.env.sleep(61)
        assert (await here.keys.give(wanted, replace=True)).key == key
        assert await here.credentials.of_key("loki") is None
        (rule,) = (one for one in rules(here, Buckets(a.replica)) if one.table is here.tables.keys)
        late_us = key.until_us + 2 * KEY_SHOWN_S * 1_000_000
        assert not rule.over(late_us, key) and rule.over(late_us, key._replace(number=b"1234"))

    simulate(scenario)


def test_revoked_keys_leave_room(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(keys, "MAX_USER_KEYS", 1)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann = await here.users.create(NewUser("ann"))
        await here.keys.give(Given("one", ann.id, SECRET))
        assert (await error_of(here.keys.give(Given("two", ann.id, SECRET)))).code == "TooManyKeys"
        await here.keys.revoke("one")
        await here.keys.give(Given("two", ann.id, SECRET))

    simulate(scenario)


STORED: dict[str, Any] = {
    "9901c4087575757575757575c40a676976656e006c6f6b69c400a00100c081a77265766f6b6564c3":
        AccessKey(b"u" * 8, b"given\0loki", b"", "", 1, more={"revoked": True}),
    "94019192c4086666666666666666019193c4086e6e6e6e6e6e6e6ec408636363636363636301c0":
        Applied(((b"f" * 8, 1),), ((b"n" * 8, b"c" * 8, 1),)),
}  # fmt: skip
"""Rows as format level 4 has them."""


def test_rows_of_format_level_4_are_read_and_written_unchanged() -> None:
    for stored, record in STORED.items():
        assert decode(type(record), bytes.fromhex(stored)) == record and encode(record).hex() == stored
    key = next(iter(STORED.values()))
    assert (key.id, key.is_given, key.is_revoked) == ("loki", True, True)


def test_an_entry_is_due_once_for_the_cluster_and_never_from_an_older_file() -> None:
    old, new = (
        {"bucket": "1", "key": "old secret", "gone": "1"},
        {"bucket": "1", "key": "new secret", "more": "1"},
    )

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a).applied, accounts_of(b).applied
        assert await here.note("old", old) == list(old)
        await here.note("old", {"bucket": "1"}, done=True)
        assert await there.note("old", old) == ["key", "gone"], "after a crash, the rest"
        assert await there.note("new", new) == ["key", "more"]
        await there.note("new", new, done=True)
        assert await here.note("old", old) == ["gone"], "not the old secret"
        assert await here.note("new", new) == []

        await here.note("old", {"key": "old secret"}, done=True)  # it was under way all the time
        assert await there.note("new", new) == ["key"]
        await there.note("new", new, done=True)

        await here.note("old", old, done=True, newest=True)  # by hand
        assert await there.note("new", new) == await there.note("old", old) == []
        assert b"secret" not in encode(await accounts_of(c).tables.applied.get(applied.ROW) or ())

    simulate(scenario)


@for_all(st.lists(st.tuples(st.sampled_from(range(4)), st.integers(0, 3)), max_size=12))
def test_after_any_starts_and_crashes_each_entry_has_the_content_of_its_newest_file(
    starts: list[tuple[int, int]],
) -> None:
    """Method: a start applies some of its due entries, and crashes. In the end every file is started to its end."""
    files = [
        {b"a": b"1", b"b": b"1"},
        {b"a": b"2", b"b": b"1", b"c": b"1"},
        {b"a": b"1", b"c": b"2"},
        {b"b": b"2"},
    ]
    notes: Applied | None = None
    cluster: dict[bytes, bytes] = {}
    for number, steps in [*starts, *((number, 3) for number, _ in reversed(starts))]:
        file, mark = files[number], bytes([number])
        notes = applied._noted(notes, mark, file, False, False)
        for name in applied._due(notes, mark, file)[:steps]:
            cluster[name] = file[name]
            notes = applied._noted(notes, mark, {name: file[name]}, True, False)
    first_seen = dict.fromkeys(number for number, _ in starts)
    assert cluster == {name: content for number in first_seen for name, content in files[number].items()}


def test_the_notes_forget_the_oldest_files_and_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applied, "FILES_KEPT", 2)
    monkeypatch.setattr(applied, "NOTES_KEPT", 2)
    notes = None
    for name in (b"c", b"b", b"a"):
        notes = applied._noted(notes, name, {name: b"1"}, True, False)
    assert notes == Applied(((b"b", 2), (b"a", 3)), ((b"b", b"1", 2), (b"a", b"1", 3)))
