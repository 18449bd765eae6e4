"""Share links used through several peers at once: the limit on downloads is exact, and a link that ended opens nothing."""

from functools import partial
from unittest.mock import patch

import pytest

from atoll.errors import NotFound
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.links import (
    FLUSH_DELAY_S,
    MAX_GUESSES,
    RESUME_WINDOW_S,
    Links,
    LinkTarget,
    PasswordNeeded,
    id_text,
)
from peer.identity.accounts.records import DISABLED, ROOT_USER, UNNARROWED, Moving, Recipient
from peer.identity.accounts.users import NewUser
from peer.objects.heads import Bucket
from tests.support.accounts.world import PASSWORD, accounts_of, outcomes
from tests.support.replication.world import Peer, SimPeers, error_of, simulate

SHARED = LinkTarget(Bucket(b"b" * 8, "photos", 1, 64, 1), b"2026/a.jpg")


def test_concurrent_downloads_do_not_exceed_the_limit_of_a_link() -> None:
    """Goal (GUEST-2): of twelve downloads that begin through three peers at once, exactly as many succeed as the link
    allows."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer) for peer in peers]
        link = await every[0].links.create(ROOT_USER, SHARED, most=5)
        won, lost = await outcomes(
            *(every[n % 3].links.count(link, f"192.0.2.{n}", b"v1", continued=n % 2 == 0) for n in range(12))
        )
        assert len(won) == 5 and {error.code for error in lost} == {"LinkUsedUp"}
        (now,) = await every[1].links.of(ROOT_USER)
        assert (now.used, now.most) == (5, 5)

    simulate(scenario)


def test_a_move_reads_only_the_links_of_those_who_share_from_its_bucket() -> None:
    """Goal (GUEST-7): links from before the index are found by one scan. Later ones, and those on their way from
    another bucket, are found through every peer at once."""
    other = SHARED._replace(bucket=Bucket(b"o" * 8, "other", 1, 64, 1))

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        here, there, third = (accounts_of(peer).links for peer in peers)

        async def makers(links: Links) -> list[bytes]:
            return sorted(link.user[:1] for link in await links.into(SHARED.bucket))

        with patch.object(here, "_index_creators"):
            await here.create(b"1" * 8, SHARED)
            far = await here.create(b"3" * 8, other)
        assert await makers(there) == [b"1"]
        read: list[bytes] = []
        entries = third._table.entries
        third._table.entries = lambda prefix, *more: read.append(prefix) or entries(prefix, *more)
        await here.create(b"2" * 8, SHARED)
        assert await makers(third) == [b"1", b"2"] and sorted(read) == [b"1" * 8, b"2" * 8]
        await here.announce(far, Moving(1, b"", "photos", SHARED.bucket.id, b"k"))
        assert await makers(third) == [b"1", b"2", b"3"]

    simulate(scenario)


def test_shares_with_one_recipient_in_one_bucket_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.identity.accounts.shares.MAX_PER_RECIPIENT", 1)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        shares = accounts_of(a).shares
        create = partial(shares.create, ROOT_USER, SHARED, Recipient(b"r" * 8), False, 0, UNNARROWED)
        first = await create()
        assert (await error_of(create())).code == "TooManyLinks"
        await shares.revoke(first)
        await create()

    simulate(scenario)


def test_a_download_that_is_continued_counts_once() -> None:
    """Goal (GUEST-3): a download continued with Range is not counted again if version and network are the same and at most
    RESUME_WINDOW_S have passed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a).links, accounts_of(b).links
        link = await here.create(ROOT_USER, SHARED, most=2)
        await here.count(link, "192.0.2.1", b"v1", continued=False)
        for _ in range(3):
            await there.count(link, "192.0.2.1", b"v1", continued=True)
        await there.count(
            link, "192.0.2.2", b"v1", continued=True
        )  # another network: counts as the second download
        for network, content, continued in (
            ("192.0.2.1", b"v1", False),
            ("192.0.2.1", b"v2", True),
            ("192.0.2.3", b"v1", True),
        ):
            assert (await error_of(here.count(link, network, content, continued=continued))).status == 410
        later_us = a.env.wall_us() + (RESUME_WINDOW_S + 1) * 1_000_000
        a.env.wall_us = lambda: later_us  # type: ignore[method-assign]
        assert (await error_of(here.count(link, "192.0.2.1", b"v1", continued=True))).status == 410

    simulate(scenario)


def test_downloads_of_a_link_without_a_limit_are_summed_over_all_peers() -> None:
    """Goal (GUEST-4): the link's owner sees the downloads of all peers, summed up, after a few seconds."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a).links, accounts_of(b).links
        link = await here.create(ROOT_USER, SHARED)
        for links, continued in ((here, False), (here, True), (there, False), (here, False)):
            await links.count(link, "192.0.2.1", b"v1", continued=continued)
        await a.env.sleep(2 * FLUSH_DELAY_S)
        (now,) = await there.of(ROOT_USER)
        assert now.used == 3

    simulate(scenario)


def test_a_used_up_link_allows_head_only_for_a_download_that_can_continue() -> None:
    """Goal: once a link is used up, only the client that may continue its download passes the check that HEAD makes. Others
    get LinkUsedUp."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        links = accounts_of(a).links
        link = await links.create(ROOT_USER, SHARED, most=1)
        await links.check(link, "192.0.2.1", b"v1")
        await links.count(link, "192.0.2.1", b"v1", continued=False)
        await links.check(link, "192.0.2.1", b"v1")
        for network, content in (("192.0.2.2", b"v1"), ("192.0.2.1", b"v2"), ("192.0.2.1", None)):
            assert (await error_of(links.check(link, network, content))).code == "LinkUsedUp"

    simulate(scenario)


@pytest.mark.parametrize("way", ["revoked", "expired", "user disabled", "user deleted"])
def test_a_link_that_has_ended_opens_nothing_through_any_peer(way: str) -> None:
    """Goal (GUEST-1): a link in constant use opens nothing through any peer TTL_S after it expired or was revoked, or
    its user was disabled or deleted."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer) for peer in peers]
        user = await every[0].users.create(NewUser("ann"))
        until_us = peers[0].env.wall_us() + 3_000_000 if way == "expired" else 0
        link = await every[0].links.create(user.id, SHARED, until_us=until_us)
        token = every[1].links.token_of(link)

        async def opens(one: int) -> bool:
            try:
                found = await every[one].links.open(token, None, "192.0.2.0/24")
            except NotFound as error:
                assert error.status == (410 if way == "expired" else 404)
                return False
            return await every[one].credentials.without_session(found.user, ()) is not None

        assert [await opens(one) for one in range(3)] == [True] * 3
        if way == "revoked":
            assert isinstance(await error_of(every[1].links.revoke(ROOT_USER, id_text(link))), NotFound)
            await every[1].links.revoke(user.id, id_text(link))
        elif way == "user disabled":
            await every[1].users.set_state(user.id, DISABLED)
        elif way == "user deleted":
            await every[1].users.delete(user)
            assert not await every[0].links.of(user.id)
        ended_s = world.now
        while world.now < ended_s + TTL_S:
            for one in range(3):
                await opens(one)
            await peers[0].env.sleep(0.25)
        assert [await opens(one) for one in range(3)] == [False] * 3

    simulate(scenario)


def test_a_link_with_a_password_needs_the_right_one_and_throttles_guesses() -> None:
    """Goal: a link with a password opens through every peer with the right one alone, and too many wrong tries block a
    network. The link's record does not contain its token."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a).links, accounts_of(b).links
        link = await here.create(ROOT_USER, SHARED, password=PASSWORD)
        token = here.token_of(link)
        assert token.encode() not in b"".join(field for field in link if isinstance(field, bytes))
        for given in (None, "", "wrong", PASSWORD + " "):
            assert isinstance(await error_of(there.open(token, given, "192.0.2.0/24")), PasswordNeeded)
        for _ in range(2):
            assert await there.open(token, PASSWORD, "192.0.2.0/24") == link
        assert isinstance(await error_of(there.open(token, "wrong", "192.0.2.0/24")), PasswordNeeded)
        garbled = there.open(token, None, "192.0.2.0/24", proof="\udcff")  # a cookie's byte 0xFF
        assert isinstance(await error_of(garbled), PasswordNeeded)
        for _ in range(MAX_GUESSES):
            await error_of(there.open(token, "wrong", "198.51.100.0/24"))
        assert (await error_of(here.open(token, PASSWORD, "198.51.100.0/24"))).status == 429
        for unknown in (token[:-1], token[:-1] + "~", "A" * 32, ""):
            assert (await error_of(there.open(unknown, PASSWORD, "192.0.2.0/24"))).code == "NoSuchLink"

    simulate(scenario)
