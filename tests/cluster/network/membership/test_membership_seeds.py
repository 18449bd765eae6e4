"""How a member finds others: by seeds and remembered addresses, and again after it was cut off."""

import random
import socket
from typing import Any

import pytest

from atoll.errors import Unavailable
from gossip.record import Record
from peer.network.membership.addressbook import Address, AddressBook
from peer.network.membership.service import ADDRESSES_MOST, ALONE, Membership, Transport
from tests.support.network.membership_world import (
    CLUSTER,
    FAST,
    KEY,
    Gossipers,
    address_of,
    run,
    state,
    three,
)
from tests.support.ports import free_port
from tests.support.waiting import until


def book_of(*places: Address) -> AddressBook:
    """An address book whose ring has one member at each of these addresses."""
    book = AddressBook()
    book.ring({str(number): place for number, place in enumerate(places)})
    return book


def test_seeds_are_resolved_anew_until_one_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a member without contacts resolves its seeds' names again at each try, and joins once a seed answers at its new
    address."""

    async def story(town: Gossipers) -> None:
        real = socket.getaddrinfo
        where: list[tuple[str, int]] = [("127.0.0.1", free_port())]
        lookups = 0

        def lookup(host: str, port: int, *options: int) -> Any:
            nonlocal lookups
            assert host == "seed.example"
            lookups += 1
            return real(*where[0], *options)

        monkeypatch.setattr("peer.network.rpc.resolver.lookup", lookup)
        member = await town.add(1)
        assert await member.join([("seed.example", 7402)]) == 0
        await until(lambda: lookups >= 2)
        seed = await town.add(2)
        where[0] = address_of(seed)
        await until(lambda: state(member, 2) == "alive")

    run(story)


def test_remembered_addresses_come_before_the_seeds() -> None:
    """Goal: seeds are asked only if no remembered address answers."""

    async def story(town: Gossipers) -> None:
        first, second = await town.add(1), await town.add(2)
        third = await town.add(3, book=book_of(address_of(first)))
        assert await third.join([address_of(second)]) == 1
        assert address_of(second) not in town.asked
        town.cut.add(address_of(first))
        fourth = await town.add(4, book=book_of(address_of(first)))
        assert await fourth.join([address_of(third)]) == 1

    run(story)


def test_a_member_calls_the_addresses_of_a_new_ring_only_once_it_is_alone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: a member with living contacts does not call the addresses of a new ring. Once it is alone, it does."""
    monkeypatch.setattr("peer.network.membership.service.ALONE", ALONE._replace(first_s=0.02))
    monkeypatch.setattr("peer.network.membership.service.MISSING_S", 1e6)

    async def story(town: Gossipers) -> None:
        book = book_of()
        first, second, third = await town.add(1), await town.add(2, book=book), await town.add(3)
        town.cut.add(address_of(third))
        await second.join([address_of(first)])
        book.ring({f"{3:016x}": address_of(third)})
        await until(lambda: second.stats()["probes"] > 3)
        assert address_of(third) not in town.asked
        town.cut.clear()
        await town.crash(first)
        await until(lambda: state(second, 3) == "alive")

    run(story)


def test_members_that_all_start_alone_find_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: members that reach no other member at first keep trying remembered addresses and seeds."""
    monkeypatch.setattr("peer.network.membership.service.ALONE", ALONE._replace(first_s=0.02, most_s=0.1))

    async def story(town: Gossipers) -> None:
        books = [book_of(), book_of()]
        everyone = [await town.add(1, book=books[0]), await town.add(2, book=books[1]), await town.add(3)]
        addresses = [address_of(member) for member in everyone]
        town.cut.update(addresses)
        for member, book in zip(everyone[:2], books, strict=True):
            book.ring(
                {str(n): address for n, address in enumerate(addresses) if address != address_of(member)}
            )
            assert await member.join(()) == 0
        assert await everyone[2].join([addresses[0]]) == 0
        tried = len(town.asked)
        await until(lambda: len(town.asked) > tried + 12)
        assert all(len(member.members()) == 1 for member in everyone)
        town.cut.clear()
        await until(lambda: all(state(m, n) == "alive" for m in everyone for n in (1, 2, 3)))

    run(story)


def test_many_remembered_addresses_are_tried_in_batches_until_one_answers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: a member tries at most ADDRESSES_MOST remembered addresses at a time, and in the end reaches the only one of
    100 that answers."""

    async def story(town: Gossipers) -> None:
        book = book_of()
        first, second = await town.add(1, book=book), await town.add(2)
        nobody = [("127.0.0.2", port) for port in range(10_000, 10_099)]
        town.cut.add(address_of(second))
        book.ring({str(n): address for n, address in enumerate((*nobody, address_of(second)))})
        assert await first.join(()) == 0
        assert len(town.asked) == ADDRESSES_MOST
        # set only now, as on a busy machine it would have asked more addresses before the check
        monkeypatch.setattr("peer.network.membership.service.ALONE", ALONE._replace(most_s=0.02))
        town.cut.clear()
        await until(lambda: state(first, 2) == "alive")

    run(story)


def test_a_cut_off_member_finds_the_others_again_when_its_network_is_back() -> None:
    """Goal: a member that was cut off, and believes all others dead, finds them by itself once its network is back."""

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        cut = address_of(third)
        real_send = third._datagrams.send
        real_receive = third._datagrams._receive
        real_exchange = third._exchange

        async def no_exchange(address: tuple[str, int], payload: bytes, timeout_s: float) -> bytes:
            raise Unavailable("cut off")

        town.cut.add(cut)
        third._datagrams.send = lambda address, body: None  # type: ignore[method-assign]
        third._datagrams._receive = lambda packet, source: None
        third._exchange = no_exchange
        await until(lambda: state(first, 3) == "dead" and state(second, 3) == "dead")
        await until(lambda: state(third, 1) == "dead" and state(third, 2) == "dead")
        town.cut.clear()
        third._datagrams.send = real_send  # type: ignore[method-assign]
        third._datagrams._receive = real_receive
        third._exchange = real_exchange
        await until(lambda: all(state(m, n) == "alive" for m in (first, second, third) for n in (1, 2, 3)))

    run(story)


@pytest.mark.parametrize("named", [False, True])
def test_a_member_that_left_is_called_until_it_is_found_after_its_restart(
    monkeypatch: pytest.MonkeyPatch, named: bool
) -> None:
    """Goal: the others keep calling a member that left gracefully, at its last address or where its host name points now.
    So it is found when it starts again without knowing any member."""
    monkeypatch.setattr("peer.network.membership.service.MISSING_S", 0.1)
    where: list[tuple[str, int]] = []
    monkeypatch.setattr(
        "peer.network.rpc.resolver.lookup", lambda _, __, *options: socket.getaddrinfo(*where[0], *options)
    )

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        where.append(address_of(third))
        called = ("third.example", 7402) if named else address_of(third)
        for member in (first, second):
            member._book.ring({f"{3:016x}": called})
        await third.stop(leave=True)
        await until(lambda: state(first, 3) == state(second, 3) == "left")
        if named:
            where[0] = ("127.0.0.1", free_port())
        again = await town.add(3, boot=2, port=where[0][1])
        await until(lambda: all(state(m, n) == "alive" for m in (first, second, again) for n in (1, 2, 3)))

    run(story)


def test_a_new_member_at_the_address_of_a_dead_one_is_not_mistaken_for_it() -> None:
    """Goal: if a new member starts at the address of a dead one, it is known under its own id. The dead one stays dead, and
    pings meant for it are counted as misdirected."""

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        await town.crash(third)
        other = await town.add(4, port=address_of(third)[1])
        await other.join([address_of(first)])
        await until(lambda: state(first, 3) == state(second, 3) == "dead")
        assert state(first, 4) == state(second, 4) == "alive"
        assert other.stats()["misdirected"] > 0

    run(story)


def test_a_member_that_advertises_a_host_name_is_reachable() -> None:
    """Goal: a member that advertises a host name instead of an address can be reached."""

    async def story(town: Gossipers) -> None:
        first = await town.add(1)
        port = free_port()
        me = Record(f"{2:016x}", "named", "localhost", port, 0, 0, 1, 0, "0.1.0", 1)
        town.changes[me.id] = []
        named = Membership(
            me,
            Transport(CLUSTER, [KEY], "127.0.0.1", town.exchange),
            on_change=lambda view: None,
            rng=random.Random(2),
            config=FAST,
            on_superseded=lambda: None,
        )
        await named.start()
        town.members["localhost", port] = named
        await named.join([address_of(first)])
        await until(lambda: state(first, 2) == "alive")
        probes = first.stats()["probes"]
        await until(lambda: first.stats()["probes"] > probes + 3)
        assert state(first, 2) == "alive"

    run(story)
