"""The size of a link that receives files (DROP-3), and the names of what guests send."""

import pytest

from atoll.errors import AtollError, Conflict, Invalid
from peer.gateway.api.sharing.receiving import names_for
from peer.identity.accounts.intake import COUNTED, HOLD_S, MAX_FILES, RENEW_AFTER_S, Hold, Intake, Reservation
from peer.identity.accounts.links import SECRET_BYTES, LinkTarget
from peer.identity.accounts.records import ROOT_USER
from peer.identity.accounts.tokens import token_row_key
from peer.objects.heads import Bucket
from tests.support.accounts.world import accounts_of, outcomes
from tests.support.replication.world import Peer, SimPeers, error_of, simulate

INBOX = LinkTarget(Bucket(b"b" * 8, "photos", 1, 64, 1), b"in/", True)


def test_the_size_holds_through_all_peers_and_the_room_of_a_dead_one_lapses() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        every = [accounts_of(peer) for peer in peers]
        link = await every[0].links.create(ROOT_USER, INBOX, receive=100)
        assert token_row_key(every[0].links.token_of(link), SECRET_BYTES) is None, (
            "earlier versions open nothing"
        )

        def room(number: int, size: int) -> Reservation:
            return Reservation(
                peers[number % 3].replica.env, every[number % 3].tables.links, link, size, bytes([number])
            )

        async def held(one: Reservation) -> Reservation:
            await one.hold()
            return one

        won, lost = await outcomes(*(held(room(number, 30)) for number in range(9)))
        assert len(won) == 3 and {error.code for error in lost} == {"LinkBusy"}
        stored, failed, silent = won
        for one in (stored, stored, failed):
            await one.count()
        await stored.end(stored=True)
        await failed.end(stored=False)
        assert (await error_of(room(10, 70).hold())).code == "LinkBusy"
        await peers[0].replica.env.sleep(HOLD_S + 1)
        late = await held(room(11, 70))
        assert Intake.of(await late.count())[:3] == (100, 100, 2)
        assert (await error_of(silent.count())).code == "LinkFull"

    simulate(scenario)


def test_requests_that_send_the_same_file_do_not_go_on_in_one_room() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        accounts, env = accounts_of(peers[0]), peers[0].replica.env
        link = await accounts.links.create(ROOT_USER, INBOX, receive=100)
        first, again = (Reservation(env, accounts.tables.links, link, 100, b"same") for _ in range(2))
        await first.hold()
        await again.hold()
        await env.sleep(RENEW_AFTER_S + 1)
        assert isinstance(await error_of(first.renew()), Conflict)
        await first.end(stored=False)
        await again.renew()
        assert Intake.of(await again.count())[:3] == (100, 100, 1)

    simulate(scenario)


def test_empty_files_are_bounded() -> None:
    last = Intake(100, 0, MAX_FILES - 1).taking(Hold(b"1", b"1", 0, COUNTED), 0)
    assert isinstance(last, Intake)
    refused = last.taking(Hold(b"2", b"2", 0), 0)
    assert isinstance(refused, AtollError) and refused.code == "LinkFull"


@pytest.mark.parametrize(
    ("given", "name"),
    [
        (b"../../a\\b.txt", "_._.._a_b.txt"),
        (b".bashrc", "_bashrc"),
        (b"..", "_"),
        (b" a\r\n\0b. ", "a___b"),
        ("fdp\u202eexe".encode(), "fdp_exe"),
        ("cafe\u0301.txt".encode(), "caf\u00e9.txt"),
        (b"\xff.txt", "\ufffd.txt"),
        ("é".encode() * 900 + b".jpg", "é" * 118 + ".jpg"),
        (b"a." + b"b" * 900, "a." + "b" * 238),
    ],
    ids=range(9),
)
def test_a_guest_names_one_plain_file(given: bytes, name: str) -> None:
    first, spare = names_for(given)
    assert first == name != spare and len(spare.encode()) <= 255


def test_a_file_needs_a_name() -> None:
    with pytest.raises(Invalid):
        names_for(b"  ")
