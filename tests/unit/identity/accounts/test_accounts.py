"""Accounts changed through several peers at once: one change wins on all peers, and a revoked credential is refused
everywhere after TTL_S."""

import asyncio
import itertools
import re
from typing import Any

import pytest

import tests
from atoll.errors import Conflict, Denied, Invalid, NotFound
from peer.identity.accounts import providers
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.names import check_name
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.passes import PASS_S, VIEWS
from peer.identity.accounts.principal import READ, WRITE
from peer.identity.accounts.records import ACTIVE, DISABLED, OPERATOR, Grant, Reference
from peer.identity.accounts.signin.factors import SecondFactorRequired
from peer.identity.accounts.signin.flow import LINK_S
from peer.identity.accounts.signin.passwords import check_password
from peer.identity.accounts.users import NEW_FOR_S, SLACK_S, WANTED_FOR_S, NewUser
from peer.services.notifications.targets import SPACE as TARGETS
from peer.services.notifications.targets import Target
from tests.support.accounts.world import PASSWORD, accounts_of, outcomes
from tests.support.replication.world import Peer, SimPeers, error_of, simulate


def test_of_concurrent_registrations_of_one_name_or_email_only_one_succeeds() -> None:
    """Goal: if three peers register one name at once, spelt with other capitals or accents, one user gets it. The same holds
    for an e-mail address. The registrations that fail leave nothing behind."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        all_three = [accounts_of(peer) for peer in peers]
        names = ("René", "RENE\u0301", "rené")
        won, lost = await outcomes(
            *(one.users.create(NewUser(name)) for one, name in zip(all_three, names, strict=True))
        )
        assert len(won) == 1 and {error.code for error in lost} == {"NameTaken"}
        assert (await error_of(all_three[0].users.create(NewUser("Root")))).code == "NameTaken", (
            "the root key's"
        )
        emails = ("a@example.org", "A@example.org", "a@EXAMPLE.org")
        news = [NewUser(f"user{n}", email) for n, email in enumerate(emails)]
        won, lost = await outcomes(*(one.users.create(new) for one, new in zip(all_three, news, strict=True)))
        assert len(won) == 1 and {error.code for error in lost} == {"EmailTaken"}
        found = (await all_three[0].users.page()).records
        assert len(found) == 2 and all(user.state == ACTIVE for user in found)
        assert len({user.tenant for user in found}) == 2, "each has a tenant"
        for one in all_three:
            assert (await one.users.find("RENÉ")) in found and (
                await one.users.find("A@example.ORG")
            ) in found
        for number in range(3):  # the names of the failed registrations are free
            try:
                await all_three[0].users.find(f"user{number}")
            except NotFound:
                await all_three[number].users.create(NewUser(f"user{number}"))

    simulate(scenario)


def test_a_letter_without_a_unicode_name_is_allowed_and_hides_no_mix_of_alphabets() -> None:
    """Goal: a letter for which Python knows no name is allowed, and does not hide a mix of similar alphabets."""
    assert check_name("a\U00017000") == "a\U00017000"
    with pytest.raises(Invalid, match="mixes alphabets"):
        check_name("a\U00017000\u0430")


def test_the_name_of_an_unfinished_registration_is_free_after_a_day() -> None:
    """USER-3: a peer dies after it wrote a user's record and before it activated the user. The name stays reserved for a
    day. Then another user can take it, and the first one can no longer be activated."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        first = await here.users.create(NewUser("ann", "ann@example.org"), activate=False)
        assert (await error_of(there.users.create(NewUser("Ann")))).code == "NameTaken"
        day_us = (NEW_FOR_S + SLACK_S + 1) * 1_000_000
        for peer in (a, b, c):
            peer.env.own_us = lambda was=peer.env.own_us: was() + day_us  # type: ignore[method-assign]
        second = await there.users.create(NewUser("Ann", "ann@example.org"))
        assert isinstance(await error_of(here.users.activate(first.id)), NotFound)
        assert await here.users.find("ann") == second

    simulate(scenario)


@pytest.mark.parametrize("way", ["wanted by two", "taken by a new user", "taken back"])
def test_an_email_address_has_one_owner_despite_concurrent_changes(way: str) -> None:
    """Goal (NAME-1, NAME-2): an e-mail address has one owner, although a user's change to it overlaps at any moment with
    another change of the new or the former address."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        here, there, third = (accounts_of(peer) for peer in peers)

        async def after(delay_s: float, email: str) -> None:
            await asyncio.sleep(delay_s)
            if way == "wanted by two":
                await there.users.set_email(other, email)
            elif way == "taken by a new user":
                await there.users.create(NewUser(f"new {step}", email))
            else:
                while (user := await there.users.get(first.id)).email != email:  # noqa: ASYNC110 - virtual time
                    await asyncio.sleep(0)
                await asyncio.sleep(delay_s / 4)
                await there.users.set_email(user, first.email)

        for step in range(16):
            first = await here.users.create(NewUser(f"first {step}", f"{step}@example.org"))
            other = await here.users.create(NewUser(f"other {step}"))
            email = f"{step}@example.com"
            await outcomes(here.users.set_email(first, email), after(0.0008 * step, email))
            for address in (first.email, email):  # an address that has an owner keeps it
                await outcomes(third.users.create(NewUser(f"late {step} {address[-3:]}", address)))
                owners = [user for user in (await third.users.page()).records if user.email == address]
                assert [await third.users.find(address)] == owners, (step, address)

    simulate(scenario)


def test_an_email_address_reserved_by_a_stalled_change_is_freed_and_that_change_fails() -> None:
    """USER-3: a peer reserves an e-mail address and dies before it writes the address into the user's record. Ten minutes
    later another user can take the address. If the first change was only slow, it then fails."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann, bob = [await here.users.create(NewUser(name, f"{name}@example.org")) for name in ("ann", "bob")]
        claimed, going_on = asyncio.Event(), asyncio.Event()
        reserve = here.users._reserve_email

        async def reserve_slowly(user: bytes, email: str) -> None:
            await reserve(user, email)
            claimed.set()
            await going_on.wait()

        here.users._reserve_email = reserve_slowly  # type: ignore[method-assign]
        change = asyncio.create_task(here.users.set_email(ann, "new@example.org"))
        await claimed.wait()
        assert (await error_of(there.users.set_email(bob, "new@example.org"))).code == "EmailTaken"
        b.env.skew_s = WANTED_FOR_S + 1
        assert (await there.users.set_email(bob, "new@example.org")).email == "new@example.org"
        going_on.set()
        assert isinstance(await error_of(change), Conflict)
        assert (await here.users.find("ann@example.org")).id == ann.id
        assert (await here.users.find("new@example.org")).id == bob.id

    simulate(scenario)


def test_a_concurrent_password_change_does_not_revive_a_signed_out_session() -> None:
    """Goal (SESSION-1): a session ended by "sign out everywhere" stays ended, although a peer that has not heard of it yet
    changes the password and tries to keep that session."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        user = await here.users.create(NewUser("gil", password=PASSWORD))
        ended = await there.sessions.begin(user)
        await here.users.sign_out_everywhere(user.id)
        used = await there.sessions.begin(await there.users.get(user.id))
        changed = await there.users.set_password(user, "another one")
        for session in (ended.session, used.session):
            await there.sessions.keep(user.id, session.id, changed.generation)
        assert (await here.credentials.check(f"Bearer {used.token}")).name == "gil"
        assert isinstance(await error_of(there.credentials.check(f"Bearer {ended.token}")), Denied)

    simulate(scenario)


def test_a_new_password_ends_sessions_that_begin_meanwhile() -> None:
    """Goal (USER-2): a session that begins with the old password during a change of password is refused on all peers
    afterwards. Of two changes at once one succeeds and the other raises Conflict."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there, third = accounts_of(a), accounts_of(b), accounts_of(c)
        await here.users.create(NewUser("bob", password=PASSWORD))
        checked = await there.users.find("bob")
        assert await there.users.hasher.matches(checked.password, PASSWORD)
        before = await there.sessions.begin(checked)
        assert (await third.credentials.check(f"Bearer {before.token}")).name == "bob"
        won, lost = await outcomes(
            here.users.set_password(checked, "another one"), third.users.set_password(checked, "a third one")
        )
        assert len(won) == len(lost) == 1 and isinstance(lost[0], Conflict)
        late = await there.sessions.begin(checked)
        await world.peers[0].env.sleep(TTL_S)
        for one, begun in itertools.product((here, there, third), (before, late)):
            error = await error_of(one.credentials.check(f"Bearer {begun.token}"))
            assert isinstance(error, Denied) and error.code == "SessionEnded"
        new = await there.sessions.begin(await there.users.find("bob"))
        assert (await here.credentials.check(f"Bearer {new.token}")).session == new.session.id

    simulate(scenario)


def test_a_sign_in_link_works_once_expires_and_does_not_replace_the_second_factor() -> None:
    """Goal (PROOF-1): a sign-in link opened through three peers at once begins one session. A link is void after LINK_S
    or a new password, and does not replace the second factor. A disabled user gets no link."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        all_three = [accounts_of(peer) for peer in peers]
        here = all_three[0]
        user = await here.users.create(NewUser("ann", password=PASSWORD))
        ticket = await here.signin.make_link(user)
        won, lost = await outcomes(*(one.signin.by_link(ticket, Origin()) for one in all_three))
        assert len(won) == 1 and {error.code for error in lost} == {"CodeExpired"}
        assert (await all_three[1].credentials.check(f"Bearer {won[0].token}")).name == "ann"  # type: ignore[attr-defined]
        late = await here.signin.make_link(user)
        for peer in peers:
            peer.env.own_us = lambda was=peer.env.own_us: was() + LINK_S * 1_000_000  # type: ignore[method-assign]
        assert (await error_of(here.signin.by_link(late, Origin()))).code == "CodeExpired"
        unused = await here.signin.make_link(user)
        await here.users.set_password(user, "another one")
        assert (await error_of(here.signin.by_link(unused, Origin()))).code == "CodeExpired"
        user = await here.users.change(user.id, lambda now: now._replace(factors=("totp",)))
        secured = await here.signin.make_link(user)
        assert isinstance(await error_of(here.signin.by_link(secured, Origin())), SecondFactorRequired)
        await here.users.set_state(user.id, DISABLED)
        assert (
            await error_of(here.signin.make_link(await here.users.get(user.id)))
        ).code == "AccountDisabled"

    simulate(scenario)


@pytest.mark.parametrize("way", ["key revoked", "user disabled", "tenant disabled", "user deleted"])
def test_every_peer_refuses_a_revoked_key_once_its_cache_has_expired(way: str) -> None:
    """Goal: a key in constant use is refused by every peer TTL_S after the key was revoked, its user disabled or
    deleted, or its tenant disabled. While the key is valid and in use, it stays in every peer's cache."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        every = [accounts_of(peer) for peer in (a, b, c)]
        user = await every[0].users.create(NewUser("carol"))
        issued = await every[0].keys.create(user.id, "laptop")
        header = f"Bearer {issued.key.id}:{issued.secret}"
        for step in range(16):
            for one in every:
                assert (await one.credentials.check(header)).access_key == issued.key.id
            if step > 2:
                assert all(one.keys.fresh.known(user.id + issued.key.number) for one in every)
            await a.env.sleep(0.25)
        if way == "key revoked":
            await every[1].keys.revoke(issued.key.id)
        elif way == "user disabled":
            await every[1].users.set_state(user.id, DISABLED)
        elif way == "user deleted":
            await every[1].users.delete(user)
        else:
            tenant = await every[1].tenants.get(user.tenant)
            assert tenant is not None
            await every[1].tenants.change(tenant.id, lambda now: now._replace(state=DISABLED))
        ended_s = world.now
        while world.now < ended_s + TTL_S:
            for one in every:
                try:
                    await one.credentials.check(header)
                except Denied:
                    pass
            await a.env.sleep(0.25)
        for one in every:
            assert isinstance(await error_of(one.credentials.check(header)), Denied)

    simulate(scenario)


def test_an_isolated_peer_accepts_a_cached_key_for_a_while_and_then_answers_503() -> None:
    """Goal: a peer that is cut off accepts a key for TTL_S more. Then it answers 503 and not 403, as it cannot know
    whether the key is still valid."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        user = await here.users.create(NewUser("dave"))
        issued = await here.keys.create(user.id)
        header = f"Bearer {issued.key.id}:{issued.secret}"
        await here.credentials.check(header)
        world.isolate(a)
        assert (await here.credentials.check(header)).name == "dave"
        await a.env.sleep(TTL_S)
        assert (await error_of(here.credentials.check(header))).status == 503

    simulate(scenario)


def test_an_isolated_peer_accepts_only_passes_for_cluster_views() -> None:
    """Goal (PASS-3): a peer that reaches no other one accepts a pass for cluster views for PASS_S, and no other pass."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        begun = await there.sessions.begin(await there.users.create(NewUser("eve", role=OPERATOR)))
        who = await there.credentials.check(f"Bearer {begun.token}")
        view, common = there.passes.issue(who, VIEWS), there.passes.issue(who)
        world.isolate(a)
        assert (await error_of(here.credentials.check(f"Bearer {common}"))).status == 503
        assert here.credentials.of_views(view).sees_cluster and not here.credentials.of_views(view).operator
        for wrong in (common, there.passes.issue(who, "/v1/buckets/a/objects/b"), "x"):
            with pytest.raises(Denied):
                here.credentials.of_views(wrong)
        await a.env.sleep(PASS_S)
        with pytest.raises(Denied):
            here.credentials.of_views(view)

    simulate(scenario)


def test_an_expired_pass_is_accepted_only_for_renewal_while_its_session_lasts() -> None:
    """Goal (PASS-1): another peer accepts an expired pass for renewal while its session lasts, so that a browser page
    goes on after a sleep. Other requests refuse the expired pass."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        begun = await here.sessions.begin(await here.users.create(NewUser("eve")))
        old = here.passes.issue(await here.credentials.check(f"Bearer {begun.token}"))
        await a.env.sleep(PASS_S + 1)
        assert (await error_of(there.credentials.check(f"Bearer {old}"))).code == "SessionEnded"
        assert (await there.credentials.of_pass(old, renews=True)).name == "eve"
        await here.sessions.end(begun.session.user, begun.session.id)
        await a.env.sleep(TTL_S)
        assert (await error_of(there.credentials.of_pass(old, renews=True))).code == "SessionEnded"

    simulate(scenario)


def test_a_key_with_grants_is_limited_to_them_and_wrong_credentials_are_refused() -> None:
    """Goal: a key with grants may only read or write the buckets and prefixes granted to it, and has no operator's
    rights. A key without grants has its user's rights. Wrong credentials get 403, and missing ones 401."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        user = await here.users.create(NewUser("eve", role=OPERATOR))
        grants = [Grant("photos", "2026/", True, False), Grant("inbox", "", False, True)]
        issued = await here.keys.create(user.id, grants=grants)
        who = await there.credentials.check(f"Bearer {issued.key.id}:{issued.secret}")
        assert who.may(READ, "photos", b"2026/may.jpg") and not who.may(WRITE, "photos", b"2026/may.jpg")
        assert not who.may(READ, "photos", b"2025/may.jpg") and not who.may(READ, "photos")
        assert who.may(WRITE, "inbox") and not who.may(READ, "inbox", b"letter")
        assert not who.operator and isinstance(await error_of(_needs_operator(who)), Denied)
        whole = await here.keys.create(user.id)
        assert (await there.credentials.check(f"Bearer {whole.key.id}:{whole.secret}")).operator
        for wrong in (
            f"Bearer {whole.key.id}:{issued.secret}",
            f"Bearer {whole.key.id}",
            "Bearer x",
            "Digest x",
        ):
            assert (await error_of(there.credentials.check(wrong))).status == 403
        assert (await error_of(there.credentials.check(None))).status == 401

    simulate(scenario)


async def _needs_operator(who: object) -> None:
    who.need_operator()  # type: ignore[attr-defined]


def test_a_session_ends_at_its_idle_limit_or_its_maximum_age() -> None:
    """Goal: a session ends after `session_idle_s` without use, and after `session_most_s` even if it is used."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = (accounts_of(peer, session_idle_s=60.0, session_most_s=200.0) for peer in (a, b))
        user = await here.users.create(NewUser("frank"))
        used, left = await here.sessions.begin(user), await here.sessions.begin(user)
        for _ in range(6):
            await a.env.sleep(30.0)
            assert (await there.credentials.check(f"Bearer {used.token}")).name == "frank"
        assert (await error_of(there.credentials.check(f"Bearer {left.token}"))).code == "SessionEnded"
        await a.env.sleep(30.0)
        assert (await error_of(there.credentials.check(f"Bearer {used.token}"))).code == "SessionEnded"
        assert (await error_of(here.credentials.check("Bearer :"))).status == 403  # an empty root key is off

    simulate(scenario)


def test_the_page_on_formats_lists_the_fields_of_every_record_in_order() -> None:
    """Goal: docs/internals/formats.md names the fields of each kind of record, in their order."""
    page = (tests.ROOT / "docs" / "internals" / "formats.md").read_text()
    told = dict(re.findall(r"^\| (\d+) \|[^|]*\| `([^`]*, more)`", page, re.MULTILINE))

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        tables: dict[str, Any] = vars(accounts_of(a).tables)
        stored = {
            str(int.from_bytes(table.space.bucket, "big")): ", ".join(table.kind._fields)
            for table in tables.values()
        }
        apart = {TARGETS: Target, providers.SPACE: providers.Provider, providers.SUBJECTS_SPACE: Reference}
        assert stored | {str(space): ", ".join(kind._fields) for space, kind in apart.items()} == told

    simulate(scenario)


@pytest.mark.parametrize("password", ["password1", "PassWord1", "ｐassword1", "iloveyou", "short"])
def test_common_and_short_passwords_are_refused(password: str) -> None:
    """Goal: common passwords are refused in any capitals or width of letters, as are those of fewer than 8 characters."""
    with pytest.raises(Invalid) as refused:
        check_password(password)
    assert refused.value.code == "WeakPassword"
    assert check_password("correct horse") == "correct horse"


def test_a_key_in_use_follows_the_role_of_its_user() -> None:
    """Goal: what a peer has cached about a key's holder ends when the user's record changes."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, _: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        user = await here.users.create(NewUser("ann"))
        issued = await here.keys.create(user.id)
        for role in (OPERATOR, user.role):
            await here.users.change(user.id, lambda now, role=role: now._replace(role=role))
            await a.env.sleep(TTL_S)
            holder = await there.credentials.of_key(issued.key.id)
            assert holder is not None and holder.principal.operator == (role == OPERATOR)

    simulate(scenario)
