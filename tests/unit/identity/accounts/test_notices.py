"""Mails about shares and received files, through three peers on virtual time."""

import asyncio

import pytest

from peer.gateway.api.sharing.news import _marks
from peer.identity.accounts.mail import notices, outbox
from peer.identity.accounts.mail.notices import MAX_RECEIVED, RECHECK_S
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.records import DISABLED, UNCONFIRMED, Link, Recipient, value_of
from peer.identity.accounts.users import NewUser
from peer.objects.callers import OPERATORS
from tests.support.accounts.world import PASSWORD, Letterbox, accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate

BOB, HOME = NewUser("bob", "bob@example.org"), Origin("192.0.2.0/24")


async def sent(box: Letterbox) -> list[str]:
    await asyncio.sleep(RECHECK_S + 1)
    mails, box.mails = box.mails, []
    return [to for to, _ in mails]


def test_no_number_of_shares_files_senders_or_peers_gets_past_the_limits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: MAIL-1."""
    monkeypatch.setattr(notices, "WEEK_S", 300)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        every = [accounts_of(peer, box) for peer in peers]
        bob = await every[0].users.create(BOB)
        link = Link(bob.id, bytes(16), b"", "box", b"", b"", True, "", 0)
        for expected in (2, 0):
            for accounts in every * 300:
                accounts.notices.shared(b"ann", "ann", Recipient(bob.id))
                accounts.notices.arrived(link)
            assert len(await sent(box)) == expected
        for number, accounts in enumerate(every * 3):
            accounts.notices.shared(b"%d" % number, "other", Recipient(bob.id))
        assert len(await sent(box)) == MAX_RECEIVED - 1
        await every[0].notices.mute(b"ann", bob.id)
        await asyncio.sleep(notices.WEEK_S)
        for sender, expected in ((b"ann", 0), (b"0", 1)):
            every[1].notices.shared(sender, "any", Recipient(bob.id))
            assert len(await sent(box)) == expected

    simulate(scenario)


def test_a_group_gets_no_more_than_its_sender_may_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notices, "MAX_SENT", 4)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        accounts = accounts_of(peers[0], box)
        group = await accounts.groups.set(OPERATORS, "kids", ())
        for name in "abcdevwxyz":
            fields = {"groups": ["kids"] * (name < "v")}
            await accounts.users.create(NewUser(name, f"{name}@example.org", tenant=OPERATORS, fields=fields))
        accounts.notices.shared(b"ann", "ann", Recipient.of_group(group))
        addresses = await sent(box)
        assert len(set(addresses)) == len(addresses) == 3 and max(addresses) < "v"

    simulate(scenario)


def test_only_the_confirmed_address_of_an_active_user_is_mailed() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Letterbox()
        accounts = accounts_of(peers[0], box, registration="open")
        bob = await accounts.registration.register(" Bob\N{NO-BREAK SPACE}", BOB.email, PASSWORD, HOME)
        code = await box.code()
        box.mails.clear()
        assert (bob.name, bob.more) == ("Bob", {"unconfirmed": BOB.email})
        accounts.notices.shared(b"1", "ann", Recipient(bob.id))
        assert not await sent(box)
        assert not value_of(await accounts.registration.confirm(code, HOME), UNCONFIRMED)
        accounts.notices.shared(b"2", "ann", await accounts.shares.user_called(" BOB "))
        assert await sent(box) == [BOB.email]
        await accounts.users.set_state(bob.id, DISABLED)
        accounts.notices.shared(b"3", "ann", Recipient(bob.id))
        assert not await sent(box)

    simulate(scenario)


def test_notices_that_hang_do_not_hold_up_a_new_password(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: MAIL-2."""
    monkeypatch.setattr(outbox, "MAX_WAITING", 2)

    class Slow(Letterbox):
        async def send(self, to: str, mail: Mail) -> None:
            await asyncio.sleep(600 * ("shared" in mail.subject))
            await super().send(to, mail)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        box = Slow()
        accounts = accounts_of(peers[0], box)
        bob = await accounts.users.create(BOB)
        for sender in (b"1", b"2", b"3"):
            accounts.notices.shared(sender, "ann", Recipient(bob.id))
        assert not await sent(box)
        await accounts.signin.ask_reset("bob", HOME)
        assert await sent(box) == [BOB.email]

    simulate(scenario)


def test_stored_marks_keep_their_meaning() -> None:
    link = Link(b"ann", bytes(16), b"", "box", b"", b"", True, "", 0, more={"receive": [9, 5, 2, []]})
    assert list(_marks([link], b"ann").values()) == ["864b6b8625"]
