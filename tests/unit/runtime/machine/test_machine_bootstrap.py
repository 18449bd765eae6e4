"""What machines without a cluster say that they wait for, and what they ask of a seed. On virtual time."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgpack
import pytest

from atoll.errors import AtollError, ProtocolError, Refused, StartupError, Unavailable
from peer.network.rpc.sockets import NotListening
from peer.replication import messages
from peer.replication.messages import FAILED, JOIN, OK
from peer.runtime.join import request
from peer.runtime.machine.admission import plan_arrivals, wait_for_admission, with_unique_names
from peer.runtime.machine.bootstrap import Bootstrap, Candidate, Cluster
from peer.runtime.machine.first_epoch import code_problem
from peer.runtime.settings import PeerConfig
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.members import Member
from tests.support.replication.world import member, ring_of
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.loop import VirtualLoop

PORT = 7402
RING = ring_of(member(1), member(2), member(3))


def disk(host: str) -> Member:
    return replace(member(ord(host)), host=host, peer_port=PORT)


class Network:
    """Machines by host, in any case. `others` has the error or the replies for (host, port)."""

    def __init__(self) -> None:
        self.loop = VirtualLoop()
        self.env = SimEnv(self.loop, "all", "0")
        self.machines: dict[str, Bootstrap] = {}
        self.others: dict[tuple[str, int], Any] = {}
        self.said: dict[str, list[str]] = {}
        self.joins: list[list[Any]] = []

    def add(self, host: str, listed: str, **changes: Any) -> Bootstrap:
        async def keep(epoch: Epoch) -> None:
            pass

        me = Candidate(
            members=(disk(host),), entries=tuple((one, PORT) for one in listed), port_count_at=lambda _: 3,
            terms={"--replicas": "3"}, may_bootstrap=True, accepted=None, store_accepted=keep,
            first_epoch=lambda members: ring_of(*members),
        )  # fmt: skip
        said = self.said[host] = []
        self.machines[host] = Bootstrap(self.env, self, replace(me, **changes), said.append)
        return self.machines[host]

    async def call_address(self, host: str, port: int, message: Any, deadline_s: float) -> list[Any]:
        message = msgpack.unpackb(msgpack.packb(message))
        answer = self.others.get((host, port), NotListening("refused"))
        if message[0] == JOIN:
            self.joins.append(message[3:])
            return list(answer[min(len(self.joins), len(answer) - 1)])
        if port == PORT and host.lower() in self.machines:
            done, record = self.env.future(), messages.decode(message)
            assert isinstance(record, messages.Founding)
            self.machines[host.lower()].on_message(record, done.set_result)
            return list(msgpack.unpackb(msgpack.packb(await done)))
        if isinstance(answer, AtollError):
            raise answer
        return list(answer[0])

    def search(self) -> dict[str, Cluster]:
        """What the machines have found after ten minutes."""

        async def main() -> dict[str, Cluster]:
            tasks = {host: self.env.spawn(one.find_cluster()) for host, one in self.machines.items()}
            await asyncio.wait(tasks.values(), timeout=600)
            return {host: task.result() for host, task in tasks.items() if task.done()}

        return self.loop.run(main())

    def admit(self, disks: Sequence[Arrival]) -> Epoch:
        """Have the disks of machine "a" admitted through "s"."""
        return self.loop.run(
            wait_for_admission(
                self.env, self.add("a", "s"), self, disks, has_no_members=True, has_unique_zone=True
            )
        )


def test_machines_with_too_few_disks_for_their_code_all_say_so_and_found_nothing() -> None:
    for code, founded in (("2+2", 0), ("2+1", 3)):
        net = Network()
        for host in "abc":  # each is listed twice, and counts once
            net.add(host, "abcABC", code_problem=partial(code_problem, PeerConfig(data=Path("d")), code))
        assert len(net.search()) == founded
        for said in net.said.values():
            assert (
                founded or "--code 2+2: 2+2 needs 4 active peers (disks), and the cluster has 3." in said[-1]
            )


def test_lists_in_another_order_and_spelling_found_one_cluster() -> None:
    net = Network()
    for host, listed in (("c", "abc"), ("b", "CBA"), ("a", "bBcAa")):
        net.add(host, listed)
    found = net.search()
    assert len(found) == 3 and {one.epoch for one in found.values()} == {ring_of(*map(disk, "abc"))}


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (NotListening("refused"), "nothing listens there yet"),
        (Unavailable("the peer at b:7402 did not answer within 3 s"), "did not answer within 3 s"),
        (
            Unavailable("cannot resolve the peer address b:7402: unknown"),
            "its name does not resolve yet: unknown",
        ),
        (
            ProtocolError("is it the peer port?"),
            "is it the peer port? The peer port is the seed's --port plus 2",
        ),
        (Refused("no", code="WrongKey"), "it has another cluster key"),
        ([(OK, None, [7])], "an offer: the field 'listed' is missing"),
        ([(OK, b"?")], "its ring cannot be read"),
        ([()], "its answer is malformed"),
    ],
)
def test_a_machine_says_once_why_it_waits_for_another(answer: Any, why: str) -> None:
    net = Network()
    net.add("a", "ab")
    net.others["b", PORT] = answer
    assert net.search() == {}
    (said,) = net.said["a"]
    assert said.startswith("waiting for b:7402: ") and why in said


@pytest.mark.parametrize(
    ("listed", "changes", "why"),
    [
        ("ab", {"terms": {"--replicas": "2"}}, "--replicas is 2 there and 3 here"),
        ("abc", {}, "--join is a:7402,b:7402,c:7402 there and a:7402,b:7402 here"),
        ("ab", {"may_bootstrap": False}, "it is no member now, but may have been one"),
        ("ab", {"members": (replace(disk("b"), host="a"),)}, "another machine advertises a:7402, too"),
    ],
)
def test_machines_that_differ_found_nothing_and_say_in_what(listed: str, changes: Any, why: str) -> None:
    net = Network()
    net.add("a", "ab")
    net.add("b", listed, **changes)
    assert net.search() == {}
    assert net.said["a"][-1].startswith(f"waiting for b:7402: {why}")


def test_a_machine_that_its_list_does_not_name_founds_nothing() -> None:
    net = Network()
    net.add("a", "b")
    net.add("b", "bc")
    assert net.search() == {} and "--join does not name this machine" in net.said["a"][-1]


def test_one_member_is_enough_to_join_also_without_its_first_disk() -> None:
    net = Network()
    net.add("a", "abc")
    net.others["c", PORT + 2] = [(OK, RING.encode())]
    assert net.search() == {"a": Cluster(RING, (("c", PORT + 2),))}


def test_a_machine_that_has_seen_a_member_accepts_no_founding() -> None:
    """Goal (FOUND-8): not even with a ticket that it gave before."""
    net = Network()
    machine, replies = net.add("a", "s"), list[Any]()
    machine.on_message(messages.Founding(0, 1, None), replies.append)
    net.others["s", PORT] = [(OK, RING.encode())]
    assert net.search() == {"a": Cluster(RING, (("s", PORT),))}
    other = replace(RING, number=RING.number + 1)
    machine.on_message(messages.Founding(0, replies[0][2][-1], other.encode()), replies.append)
    assert replies[1][:2] == (OK, RING.encode())


def test_all_disks_wait_for_their_turn_in_one_request() -> None:
    net, busy = Network(), (FAILED, "ChangeUnderWay", "another change is under way")
    net.others["s", PORT] = [(OK, RING.encode()), *[busy] * 500, (OK, RING.encode())]
    assert net.admit([Arrival(member(7)), Arrival(member(8), "p2"), Arrival(member(9), "evicted")]) == RING
    first, replaces, _, more = net.joins[-1]
    assert [(first[1], replaces), *((one[1], old) for one, old in more)] == [
        ("p8", member(2).id),
        ("p9", ""),
        ("p7", ""),
    ]
    assert net.said["a"] == [
        "waiting for s:7402: it does not admit this machine's disks yet (another change is under way)"
    ]


def test_a_refusal_ends_the_wait_unless_the_replaced_member_is_just_gone() -> None:
    net = Network()
    taken = (FAILED, "InvalidRequest", "the name is taken")
    net.others["s", PORT] = [(OK, RING.encode()), (FAILED, "NoSuchNode", "no p2"), taken]
    with pytest.raises(StartupError, match="s:7402 refused this peer: the name is taken"):
        net.admit([Arrival(member(7), "p2"), Arrival(member(8))])


def test_a_disk_that_has_moved_to_another_machine_is_not_replaced() -> None:
    net, disks = Network(), [Arrival(member(7), "p2")]
    net.others["s", PORT] = [(OK, RING.encode()), *[(FAILED, "StillAlive", "alive")] * 2, (OK, RING.encode())]
    admit = partial(
        wait_for_admission, net.env, net.add("a", "s"), net, disks, has_no_members=False, has_unique_zone=True
    )

    async def main() -> None:
        with pytest.raises(StartupError, match="alive"):
            await admit(must_replace="p2")
        await admit()

    net.loop.run(main())
    assert [one[1] for one in net.joins] == [member(2).id, member(2).id, ""]


def test_a_living_namesake_is_not_replaced() -> None:
    net = Network()
    net.others["s", PORT] = [(OK, RING.encode()), (FAILED, "StillAlive", "p2 is alive"), (OK, RING.encode())]
    net.admit([Arrival(replace(member(2), id="abcd" * 4, host="a"))])
    assert [(one[0][1], one[1]) for one in net.joins] == [("p2", member(2).id), ("p2-abcd", "")]


@pytest.mark.parametrize(
    ("changes", "guess_replacements", "has_unique_zone", "replaces"),
    [
        ({"name": "new", "zone": "new"}, True, False, True),
        ({"host": "moved"}, True, True, True),
        ({"host": "moved"}, True, False, False),
        ({"weight": member(2).weight * 8 // 10}, True, True, False),
        ({}, False, True, False),
    ],
)
def test_a_machine_without_disks_takes_the_places_that_were_its_own(
    changes: Any, guess_replacements: bool, has_unique_zone: bool, replaces: bool
) -> None:
    new = replace(member(2), id="abcd" * 4, **changes)
    (asked,) = plan_arrivals(
        [Arrival(new)], RING, guess_replacements=guess_replacements, has_unique_zone=has_unique_zone
    )
    assert asked == ((new, member(2).id, False) if replaces else (replace(new, name="p2-abcd"), "", False))


def test_the_only_disk_of_a_named_machine_succeeds_a_numbered_one() -> None:
    ring = replace(RING, members=tuple(replace(one, name=f"{one.name}-disk1") for one in RING.members))
    new = replace(member(2), id="abcd" * 4, host="moved")
    assert plan_arrivals([Arrival(new)], ring, guess_replacements=True, has_unique_zone=True) == [
        Arrival(new, member(2).id)
    ]


def test_founders_with_one_name_get_different_ones() -> None:
    long = "é" * 32
    same = [replace(member(1), id=digit * 16, name=long) for digit in "123"]
    assert [one.name for one in with_unique_names(same)] == [long, f"{long[:29]}-2222", f"{long[:29]}-3333"]


def test_offers_and_requests_are_sent_as_they_were_released() -> None:
    """Goal: machines of this version and of later ones found and join together (docs/internals/formats.md)."""
    one = Member("ab" * 8, "a-1", "a", PORT, 7400, 7401, "a", 1000)
    fields = ["abababababababab", "a-1", "a", 7402, 7400, 7401, "a", 1000]
    replies: list[Any] = []
    Network().add("a", "ba", members=(one,)).on_message(messages.Founding(0, 0, None), replies.append)
    offer = [[[*fields, "active"]], ["a:7402", "b:7402"], [], [["--replicas", "3"]], None, 0]
    assert msgpack.unpackb(msgpack.packb(replies)) == [[0, None, offer]]
    assert messages.decode([17, 0, 0, None, "of a later version"]) == messages.Founding(0, 0, None)
    assert request([Arrival(one), Arrival(one, "dead")]) == (15, 0, 1, fields, "", False, [[fields, "dead"]])
    assert request([Arrival(one)]) == (15, 0, 1, fields, "", False)
