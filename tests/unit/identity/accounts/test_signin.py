"""Signing in through several peers at once, on virtual time: each code works once, limits hold on all peers, and an attacker
cannot lock a user out."""

import asyncio
import itertools
import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import pyotp
import pytest

from atoll.errors import AtollError, Denied
from peer.identity.accounts.audit import MAX_FAILURES, MORE
from peer.identity.accounts.networks import Origin, network_of
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import ACTIVE, DISABLED, NEW, User
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.factors import EMAIL, HOOK, STEP_S, TOTP, SecondFactorRequired
from peer.identity.accounts.signin.proofs import Proofs
from peer.identity.accounts.signin.registration import CONFIRM, OPEN
from peer.identity.accounts.signin.throttles import PRESSURE, WINDOW_S
from peer.identity.accounts.users import NEW_FOR_S, SLACK_S, NewUser
from peer.objects.callers import OPERATORS, Caller
from tests.support.accounts.world import PASSWORD, Letterbox, accounts_of, code_in, outcomes
from tests.support.replication.world import Peer, SimPeers, error_of, simulate
from tests.support.waiting import until

HOME, AWAY = Origin("192.0.2.0/24", "test"), Origin("198.51.100.0/24", "test")
ANN = NewUser("ann", "ann@example.org", "+43 1 234567", PASSWORD)


def networks(number: int) -> list[Origin]:
    return [Origin(f"10.{at // 256}.{at % 256}.0/24") for at in range(number)]


async def challenge_of(accounts: Accounts, origin: Origin = HOME, name: str = "ann") -> str:
    """Sign in with the password alone. Return the challenge for the second factor."""
    error = await error_of(accounts.signin.login(name, PASSWORD, origin))
    assert isinstance(error, SecondFactorRequired)
    return error.challenge


async def switch_on(
    accounts: Accounts, box: Letterbox, user: User, kind: str
) -> tuple[list[str], pyotp.TOTP | None]:
    """Switch a second factor on. Return the recovery codes, and the app if there is one."""
    shared = await accounts.factors.begin(user, kind, HOME)
    if shared is not None:
        app = pyotp.TOTP(shared.secret)
        return await accounts.factors.confirm(user, kind, app.at(accounts_time_s(accounts))), app
    code = box.codes[-1][1] if kind == HOOK else await box.code(len(box.mails) + 1)
    return await accounts.factors.confirm(user, kind, code), None


async def waits(accounts: Accounts, ticket: str) -> bool:
    """Whether a sign-in still waits for its code."""
    try:
        return bool(await accounts.factors.waiting(ticket))
    except Denied:
        return False


def accounts_time_s(accounts: Accounts) -> int:
    return accounts.users._env.wall_us() // 1_000_000


def test_a_mailed_code_works_once_across_all_peers() -> None:
    """Goal (PROOF-1): a mailed code given to three peers at once begins one session. It expires after five wrong tries and
    when the password changes."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        every = [accounts_of(peer, box) for peer in peers]
        user = await every[0].users.create(ANN)
        codes, _ = await switch_on(every[0], box, user, EMAIL)
        assert len(codes) == 10
        challenge = await challenge_of(every[1])
        code = await box.code(2)
        won, lost = await outcomes(*(one.signin.code(challenge, code, HOME) for one in every))
        assert len(won) == 1 and {error.code for error in lost} == {"CodeExpired"}
        assert len(await every[2].sessions.of(user.id)) == 1
        proof, _ = await every[0].factors.waiting(await challenge_of(every[0]))
        rows = [Proofs(peer.env, one.tables, one.sealer) for peer, one in zip(peers, every, strict=True)]
        won, lost = await outcomes(*(one.use(proof) for one in rows))
        assert len(won) == 1 and len(lost) == 2, "also if all have checked the code before one uses it"
        challenge = await challenge_of(every[2])
        wrong = f"{(int(await box.code(4)) + 1) % 1_000_000:06d}"
        for _ in range(5):
            assert (await error_of(every[1].signin.code(challenge, wrong, HOME))).code == "InvalidCode"
        late = await error_of(every[0].signin.code(challenge, await box.code(4), HOME))
        assert late.code == "CodeExpired"
        challenge = await challenge_of(every[2])
        await every[1].users.set_password(user, "another one")
        late = await error_of(every[0].signin.code(challenge, await box.code(5), HOME))
        assert late.code == "CodeExpired"

    simulate(scenario)


def test_app_codes_and_recovery_codes_work_once_across_all_peers() -> None:
    """Goal: each code of an app and each recovery code is accepted once, on all peers together. After the last factor is
    removed the password is enough."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        every = [accounts_of(peer, box) for peer in peers]
        user = await every[0].users.create(ANN)
        recovery, app = await switch_on(every[0], box, user, TOTP)
        assert app is not None
        shown = app.at(accounts_time_s(every[0]))
        assert (
            await error_of(every[0].signin.code(await challenge_of(every[0]), shown, HOME))
        ).code == "InvalidCode"
        await peers[0].env.sleep(STEP_S * 2)
        shown = app.at(accounts_time_s(every[0]))
        challenges = [await challenge_of(one) for one in every]
        pairs = list(zip(every, challenges, strict=True))
        won, lost = await outcomes(*(one.signin.code(ticket, shown, HOME) for one, ticket in pairs))
        assert len(won) == 1 and {error.code for error in lost} == {"InvalidCode"}
        left = [pair for pair in pairs if await waits(*pair)]
        won, lost = await outcomes(
            *(one.signin.code(ticket, recovery[3].upper(), HOME) for one, ticket in left)
        )
        assert len(left) == 2 and len(won) == len(lost) == 1
        await every[1].factors.remove(await every[1].users.get(user.id), TOTP)
        assert (await every[2].signin.login("ann", PASSWORD, HOME)).token

    simulate(scenario)


def test_signing_out_twice_is_no_error() -> None:
    """Goal: signing out succeeds also if the session has just ended through another peer."""

    async def scenario(world: SimPeers, here: Peer, there: Peer, _: Peer) -> None:
        first, second = accounts_of(here), accounts_of(there)
        user = await first.users.create(ANN)
        begun = await first.signin.login("ann", PASSWORD, HOME)
        seen = [await one.credentials.check(f"Bearer {begun.token}") for one in (first, second)]
        await first.signin.logout(seen[0], HOME)
        await second.signin.logout(seen[1], HOME)
        assert await second.sessions.of(user.id) == []
        assert len((await first.audit.search(0, 1 << 62, "ann", "session.end")).records) == 1
        assert (await error_of(second.credentials.check(f"Bearer {begun.token}"))).code == "SessionEnded"

    simulate(scenario)


@pytest.mark.parametrize("what", ["password changed", "user disabled"])
def test_a_session_that_races_with_a_new_password_or_disabling_is_void(what: str) -> None:
    """Goal (SIGNIN-2): sessions that begin while a change of password or a disabled account ends all sessions are refused
    afterwards."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer) for peer in peers]
        user = await every[0].users.create(ANN)
        principal = Principal(Caller(user.tenant, user.id), "ann", operator=False)
        end = (
            every[0].signin.set_password(principal, PASSWORD, "another one", HOME)
            if what == "password changed"
            else every[0].users.set_state(user.id, DISABLED)
        )
        tries = [one.signin.login("ann", PASSWORD, HOME) for one in every[1:] * 4]
        ended = await asyncio.gather(end, *tries, return_exceptions=True)
        assert all(not isinstance(one, BaseException) or isinstance(one, AtollError) for one in ended), ended
        await peers[0].env.sleep(5.0)
        for begun, accounts in itertools.product(ended[1:], every):
            if not isinstance(begun, BaseException):
                error = await error_of(accounts.credentials.check(f"Bearer {begun.token}"))  # type: ignore[union-attr]
                assert error.code == "SessionEnded"

    simulate(scenario)


def test_exactly_the_allowed_number_of_guesses_is_checked_across_all_peers() -> None:
    """Goal (THROTTLE-1, THROTTLE-2): of many guesses from one network, through all peers at once, exactly `tries` are
    checked, also for an account that does not exist. The user can sign in from another network, and from this one after an
    hour."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer, sign_in_tries=6) for peer in peers]
        await every[0].users.create(ANN)
        for name in ("ann", "nobody"):
            _, lost = await outcomes(*(one.signin.login(name, "wrong", AWAY) for one in every * 4))
            assert sorted(error.code for error in lost) == ["InvalidCredentials"] * 6 + ["TooManyTries"] * 6
        assert (await error_of(every[0].signin.login("ann", PASSWORD, AWAY))).status == 429
        assert (await every[1].signin.login("ann@example.org", PASSWORD, HOME)).token
        pass_time(peers, WINDOW_S + 1)
        assert (await every[2].signin.login("ann", PASSWORD, AWAY)).token
        # A new password, which an operator may have set, opens the account at once.
        await every[1].users.set_password(await every[1].users.find("ann"), "a new password")
        await every[2].signin.login("ann", "a new password", HOME)

    simulate(scenario)


def pass_time(peers: Sequence[Peer], seconds: float) -> None:
    """Put the wall clocks of these peers forward."""
    for peer in peers:
        peer.env.wall_us = lambda was=peer.env.wall_us: was() + int(seconds * 1_000_000)  # type: ignore[method-assign]


@pytest.mark.parametrize(("passed_s", "minutes"), [(10, 60), (WINDOW_S - 90, 2), (WINDOW_S - 10, 1)])
def test_a_throttled_user_can_sign_in_after_the_wait_that_the_error_names(
    passed_s: int, minutes: int
) -> None:
    """Goal: the minutes in the error TooManyTries are rounded up."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        accounts = accounts_of(peers[0], sign_in_tries=1)
        await accounts.users.create(ANN)
        await error_of(accounts.signin.login("ann", "wrong", HOME))
        pass_time(peers, passed_s)
        assert str(await error_of(accounts.signin.login("ann", PASSWORD, HOME))).endswith(
            f"wait {minutes} min"
        )
        pass_time(peers, minutes * 60)
        assert (await accounts.signin.login("ann", PASSWORD, HOME)).token

    simulate(scenario)


@pytest.mark.parametrize(
    "purpose", ["sign-in", "sign-in, sent again", "factor", "reset", "address", "registered again"]
)
@pytest.mark.parametrize("in_time", [True, False])
def test_a_mailed_code_lasts_as_long_as_its_mail_says(purpose: str, in_time: bool) -> None:
    """Goal: each kind of mailed code works shortly before the time that its mail names, and not shortly after it."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        accounts = accounts_of(peers[0], box, registration=CONFIRM)
        user = await accounts.users.create(ANN)
        use: Callable[[str], Awaitable[object]]
        if purpose == "factor":
            await accounts.factors.begin(user, EMAIL, HOME)
            use = partial(accounts.factors.confirm, user, EMAIL)
        elif purpose == "reset":
            await accounts.signin.ask_reset("ann", HOME)
            use = partial(accounts.signin.reset, password="another one", origin=HOME)
        elif purpose == "address":
            await accounts.registration.ask_email(user, "new@example.org", HOME)
            use = partial(accounts.registration.confirm, origin=HOME)
        elif purpose == "registered again":
            await accounts.users.create(NewUser("bob", password=PASSWORD), activate=False)
            pass_time(peers, 20 * 3600 - 10)
            await accounts.registration.register("bob", "bob@example.org", PASSWORD, HOME)
            use = partial(accounts.registration.confirm, origin=HOME)
        else:
            challenge = (await accounts.factors.ask(user, [EMAIL], HOME)).challenge
            use = partial(accounts.signin.code, challenge, origin=HOME)
            if purpose == "sign-in, sent again":
                await box.code()
                box.mails.clear()
                pass_time(peers, 170)
                await accounts.factors.send(challenge, EMAIL, HOME)
        code = await box.code()
        ((number, unit),) = re.findall(r"([0-9]+) (minute|hour)", box.mails[0][1].text)
        pass_time(peers, int(number) * (60 if unit == "minute" else 3600) + (-5 if in_time else 60))
        if in_time:
            await use(code)
        else:
            assert (await error_of(use(code))).code == "CodeExpired"

    simulate(scenario)


def test_no_code_is_mailed_for_an_account_that_can_no_longer_be_confirmed() -> None:
    """Goal (USER-3): after NEW_FOR_S, registering again is refused until the name is free, as a code would not work."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        registration = accounts_of(peers[0], box, registration=CONFIRM).registration
        register = partial(registration.register, "ann", "ann@example.org", PASSWORD, HOME)
        await register()
        await box.code()
        pass_time(peers, NEW_FOR_S + 1)
        error = await error_of(register())
        assert error.code == "NameTaken" and "not confirmed in time" in str(error)
        pass_time(peers, SLACK_S)
        await register()
        assert (await registration.confirm(await box.code(2), HOME)).state == ACTIVE

    simulate(scenario)


def test_guesses_from_many_networks_do_not_lock_the_user_out() -> None:
    """Goal (THROTTLE-3): while many networks guess at an account, its user signs in from a known network with the password
    alone, and from others with a mailed code, too. So a right guess is not enough to sign in."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        every = [accounts_of(peer, box, sign_in_tries=3) for peer in peers]
        await every[0].users.create(ANN)
        assert (await every[0].signin.login("ann", PASSWORD, HOME)).token
        for origin in networks(3 * PRESSURE):
            await error_of(every[1].signin.login("ann", "wrong", origin))
        assert (await every[2].signin.login("ann", PASSWORD, HOME)).token
        challenge = await challenge_of(every[0], AWAY)
        assert (await every[1].signin.code(challenge, await box.code(), AWAY)).token
        assert (await every[1].signin.login("ann", PASSWORD, AWAY)).token, "this network is known"

    simulate(scenario)


def test_an_address_belongs_to_the_user_who_confirms_it_first() -> None:
    """Goal (REGISTER-1): the answer to a registration does not show whether the e-mail address has an account; only a mail
    to its owner does. If two users name one address, the one who confirms it gets it."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        here, there = (accounts_of(peer, box, registration=CONFIRM) for peer in peers[:2])
        eve = await here.registration.register("eve", "ann@example.org", PASSWORD, AWAY)
        ann = await there.registration.register("ann", "ann@example.org", PASSWORD, HOME)
        assert eve.state == ann.state == NEW and not eve.email
        assert (await error_of(here.signin.login("ann", PASSWORD, HOME))).code == "NotConfirmed"
        assert (
            await error_of(there.registration.register("ANN", "x@example.org", "not hers", AWAY))
        ).code == "NameTaken"
        first, second = await box.code(1), await box.code(2)
        for_ann = second if "account ann." in box.mails[1][1].text else first
        assert (await there.registration.confirm(for_ann, HOME)).state == ACTIVE
        other = first if for_ann == second else second
        assert (await error_of(here.registration.confirm(other, AWAY))).code == "EmailTaken"
        assert (await here.signin.login("ann@example.org", PASSWORD, HOME)).token
        carl = await here.registration.register("carl", "Ann@Example.org", PASSWORD, AWAY)
        assert carl.state == NEW
        await peers[0].env.sleep(1.0)
        assert "your account ann" in box.mails[2][1].text

    simulate(scenario)


def test_an_open_registration_does_not_tell_who_has_an_address() -> None:
    """Goal (REGISTER-1): with open registration, accounts with a free and with a taken address look the same. The mailed
    code adds the address to the account, unless the password was changed since. Without a mail server no address can be
    added."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        here, there = (accounts_of(peer, box, registration=OPEN) for peer in peers[:2])
        mute = accounts_of(peers[2], registration=OPEN)
        await here.users.create(ANN)
        eve = await there.registration.register("eve", "ann@example.org", PASSWORD, AWAY)
        bob = await there.registration.register("bob", "bob@example.org", PASSWORD, HOME)
        dan = await mute.registration.register("dan", "dan@example.org", PASSWORD, HOME)
        assert [(one.state, one.email) for one in (eve, bob, dan)] == [(ACTIVE, "")] * 3
        await until(lambda: len(box.mails) == 2)
        mails = dict(box.mails)
        assert "your account ann" in mails["ann@example.org"].text
        await here.registration.confirm(code_in(mails["bob@example.org"]), HOME)
        assert (await mute.signin.login("bob@example.org", PASSWORD, HOME)).session.user == bob.id
        await here.registration.ask_email(bob, "new@example.org", HOME)
        assert (await there.registration.confirm(await box.code(3), HOME)).email == "new@example.org"
        assert (await error_of(mute.registration.ask_email(bob, "x@example.org", HOME))).status == 400
        await here.registration.ask_email(bob, "thief@example.org", AWAY)
        stolen = await box.code(4)
        await here.users.set_password(await here.users.get(bob.id), "another password")
        assert (await error_of(there.registration.confirm(stolen, AWAY))).code == "CodeExpired"
        assert (await there.users.get(bob.id)).email == "new@example.org"
        narrow = accounts_of(peers[0], box, registration=OPEN, registration_domains=("example.org",))
        carl = await narrow.registration.register("carl", "carl@example.org", PASSWORD, HOME)
        assert carl.state == NEW, "whoever claims to be of a domain shows it"

    simulate(scenario)


def test_a_registration_that_is_sent_again_makes_one_account() -> None:
    """Goal: a registration that is repeated through other peers makes one account. Another request for the same name gets
    NameTaken."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer, registration=OPEN) for peer in peers]
        for number in range(10):
            name, tries = f"ann{number}", []
            for at, accounts in enumerate(every):
                tries.append(
                    asyncio.create_task(
                        accounts.registration.register(name, "", PASSWORD, HOME, b"request 1")
                    )
                )
                await peers[at].env.sleep(number * 0.002)
            made = await asyncio.gather(*tries)
            assert len({user.id for user in made}) == 1 and made[-1].state == ACTIVE
            assert (await every[0].signin.login(name, PASSWORD, HOME)).token
            assert (await every[1].tenants.find(name)).id == made[0].tenant
            again = every[2].registration.register(name, "", PASSWORD, HOME, b"request 2")
            assert (await error_of(again)).code == "NameTaken"

    simulate(scenario)


def test_the_error_for_a_code_says_whether_it_is_wrong_used_or_incomplete() -> None:
    """Goal: the error for a code says whether it is wrong, used or incomplete."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        accounts = accounts_of(peers[0], box)
        user = await accounts.users.create(ANN)
        recovery, app = await switch_on(accounts, box, user, TOTP)
        assert app is not None
        shown = app.at(accounts_time_s(accounts))
        wrong = f"{(int(shown) + 1) % 1_000_000:06d}"
        for code, said in (
            (wrong, "this code is wrong"),
            ("12345é", "this code is wrong"),
            (shown, "this code was used already"),
            (shown[:5], "a code has 6 digits"),
            (recovery[0][:-1] + "1", "this recovery code is wrong"),
        ):
            error = await error_of(accounts.signin.code(await challenge_of(accounts), code, HOME))
            assert str(error).startswith(said) and error.code == "InvalidCode"
        await accounts.signin.ask_reset("ann", HOME)
        code = await box.code()
        other = code[:-1] + ("a" if code[-1] != "a" else "b")
        error = await error_of(accounts.signin.reset(other, "another one", HOME))
        assert "copy all of it from the newest mail" in str(error)
        await accounts.signin.reset(code, "another one", HOME)

    simulate(scenario)


def test_the_error_for_a_bad_credential_tells_revoked_and_unknown_ones_apart() -> None:
    """Goal: the error for a revoked key names that key. Only the error for an unknown key says where the root key is."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        accounts = accounts_of(peers[0])
        user = await accounts.users.create(ANN)
        issued = await accounts.keys.create(user.id)
        header = f"Bearer {issued.key.id}:{issued.secret}"
        assert (await accounts.credentials.check(header)).name == "ann"
        await accounts.keys.revoke(issued.key.id)
        for given, said in (
            (header, f"access key {issued.key.id} is not valid: it was revoked"),
            ("Bearer AK:x", "atoll key root --show DIR"),
            ("Bearer x", "sign in again"),
        ):
            error = await error_of(accounts.credentials.check(given))
            assert said in str(error) and error.code == "InvalidCredentials"
            assert ("key root" in str(error)) == ("key root" in said)

    simulate(scenario)


def test_a_mailed_code_resets_the_password_once_and_ends_all_sessions() -> None:
    """Goal: a mailed code sets a new password once, whichever peers get it, and ends all sessions. For an unknown name no
    mail is sent."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        every = [accounts_of(peer, box) for peer in peers]
        user = await every[0].users.create(ANN)
        begun = await every[0].signin.login("ann", PASSWORD, HOME)
        await every[0].signin.ask_reset("nobody", HOME)
        await every[1].signin.ask_reset("ANN", AWAY)
        code = await box.code()
        won, lost = await outcomes(
            *(one.signin.reset(code, f"new one {n}", AWAY) for n, one in enumerate(every))
        )
        assert len(won) == 1 and len(lost) == 2
        assert (await error_of(every[0].signin.reset(code, "once more", AWAY))).code == "CodeExpired"
        await peers[0].env.sleep(5.0)
        assert (await error_of(every[1].credentials.check(f"Bearer {begun.token}"))).code == "SessionEnded"
        assert [mail.subject for _, mail in box.mails][1:] == ["Your password at Atoll was changed"]
        assert (await every[2].users.get(user.id)).generation == user.generation + 1

    simulate(scenario)


def test_the_audit_log_has_sign_ins_and_failures_but_no_unknown_names() -> None:
    """Goal: the audit log has all sign-ins and failures in order. It does not contain an unknown name, which may be a
    mistyped password."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        await here.users.create(ANN)
        for name, password in (("ann", "wrong"), ("my password", "ann"), ("ann", PASSWORD)):
            await asyncio.gather(here.signin.login(name, password, HOME), return_exceptions=True)
        rows = (await there.audit.search(0, 1 << 62)).records
        assert [(row.kind, row.who, row.network, row.result) for row in rows] == [
            ("session.begin", "ann", HOME.network, "InvalidCredentials"),
            ("session.begin", "(nobody)", HOME.network, "InvalidCredentials"),
            ("session.begin", "ann", HOME.network, "ok"),
        ]
        assert (await there.audit.search(rows[1].time_us, 1 << 62)).records == rows[1:]
        assert (await there.audit.search(0, rows[2].time_us, "ANN", "session.")).records == rows[:1]
        page = await there.audit.search(0, 1 << 62, kind="session", limit=2)
        assert page.next is not None and page.records == rows[:2]
        assert (await there.audit.search(0, 1 << 62, start=page.next)).records == rows[2:]
        assert not (await there.audit.search(0, 1 << 62, kind="user")).records

    simulate(scenario)


def test_failures_from_one_network_cannot_fill_the_audit_log() -> None:
    """Goal (AUDIT-2): beyond MAX_FAILURES failures from one network no more are logged, apart from an entry that says so.
    Successes and failures from other networks still are."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        audit = accounts_of(a).audit
        for _ in range(MAX_FAILURES + 5):
            await audit.note("session.begin", "(nobody)", network=AWAY.network, result="InvalidCredentials")
        await audit.note("session.begin", "ann", network=AWAY.network)
        await audit.note("session.begin", "ann", network=HOME.network, result="InvalidCredentials")
        rows = (await audit.search(0, 1 << 62, limit=MAX_FAILURES + 10)).records
        assert [row.result for row in rows[MAX_FAILURES - 2 :]] == [
            "InvalidCredentials",
            MORE,
            "ok",
            "InvalidCredentials",
        ]

    simulate(scenario)


def test_addresses_count_as_one_network_by_their_first_24_or_56_bits() -> None:
    """Goal: addresses that usually belong to one customer count as one network: /24 for IPv4, /56 for IPv6."""
    assert network_of("198.51.100.7") == network_of("::ffff:198.51.100.9") == "198.51.100.0/24"
    assert network_of("2001:db8:1:2ff::1%eth0") == network_of("2001:db8:1:200::") == "2001:db8:1:200::/56"
    assert network_of(None) == network_of("unix") == ""


def test_registering_again_after_a_crash_creates_the_missing_tenant() -> None:
    """Goal (USER-1): a peer dies after it stored a user and before it created the tenant. When the user registers again, the
    account gets its own tenant and not that of the operators."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        dying, there = (accounts_of(peer, box, registration=CONFIRM) for peer in peers[:2])
        dying.tenants.create_for = lambda _: asyncio.Event().wait()  # type: ignore[method-assign,assignment,return-value]
        lost = asyncio.create_task(dying.registration.register("ann", "ann@example.org", PASSWORD, HOME))
        await asyncio.sleep(1.0)
        lost.cancel()
        await there.registration.register("ann", "ann@example.org", PASSWORD, HOME)
        ann = await there.registration.confirm(await box.code(), HOME)
        assert ann.state == ACTIVE and ann.tenant != OPERATORS
        assert (await there.tenants.find("ann")).id == ann.tenant
        assert (await there.signin.login("ann", PASSWORD, HOME)).session.user == ann.id

    simulate(scenario)
