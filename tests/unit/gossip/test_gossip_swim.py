"""The gossip state machine of one member: the datagrams that it gets, what it sends, and what it believes."""

import random
from dataclasses import replace
from itertools import permutations
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip import exchange
from gossip.codec import DATAGRAM_BYTES, unpack
from gossip.config import Config
from gossip.errors import GossipError, Malformed
from gossip.host import Exchange, Send
from gossip.keyring import SEAL_BYTES, Keyring
from gossip.messages import (
    ALIVE,
    DEAD,
    LEFT,
    SUSPECT,
    Ack,
    Alive,
    Claim,
    Message,
    Nack,
    Packet,
    Ping,
    PingRequest,
)
from gossip.record import Record, encode_record
from gossip.swim import Swim
from tests.support.effort import examples
from tests.support.network.gossip_strategies import claims, junk, largest_record, messages, record, records

CLUSTER = "ab" * 16
HERE = ("10.9.9.9", 1)
HEARING_S = Config().hearing_s(10)


def member_id(number: int) -> str:
    return f"{number:016x}"


def alive(number: int, **changes: object) -> Alive:
    """The claim that a member is alive. `changes` are fields of its record."""
    of = record(number, **changes)
    return Alive(of, encode_record(of))


class OneMember:
    """Member 0 with its clock. It knows `others` members from the start."""

    def __init__(self, others: int = 0, **config: Any) -> None:
        self.config = replace(Config(), **config)
        self.swim = Swim(record(0), CLUSTER, self.config, random.Random(3), 0.0, queue_s=lambda member: 0.0)
        self.clock = 0.0
        self.swim.learn(0.0, [encode_record(record(n)) for n in range(1, others + 1)])

    def hear(self, *content: Message, sender: int = 1) -> list[tuple[tuple[str, int], Message]]:
        """Deliver one datagram. Return the answers as (address, message)."""
        self.swim.receive(self.clock, Packet(member_id(sender), list(content)), HERE)
        return self.said()

    def said(self) -> list[tuple[tuple[str, int], Message]]:
        """The messages sent since the last call, each with its address."""
        out = [wish for wish in self.swim.outbox if type(wish) is Send]
        self.swim.outbox = [wish for wish in self.swim.outbox if type(wish) is not Send]
        return [(wish.address, message) for wish in out for message in unpack(wish.body).messages]

    def exchanges(self) -> list[Exchange]:
        """The exchanges of whole memberships begun since the last call."""
        out = [wish for wish in self.swim.outbox if type(wish) is Exchange]
        self.swim.outbox = [wish for wish in self.swim.outbox if type(wish) is not Exchange]
        return out

    def state(self, number: int) -> int | None:
        """What this member believes about another one; None if it does not know it."""
        member = self.swim.members.known.get(member_id(number))
        return None if member is None else member.state

    def until(self, kind: type[Message], limit_s: float = 100.0) -> tuple[tuple[str, int], Any]:
        """Advance the time until the member sends a message of this kind; return address and message."""
        while self.clock < limit_s:
            self.clock = max(self.clock, self.swim.next_clock())
            self.swim.tick(self.clock)
            for address, message in self.said():
                if type(message) is kind:
                    return address, message
        raise AssertionError(f"no {kind.__name__} in {limit_s} s")

    def wait(self, seconds: float) -> list[tuple[tuple[str, int], Message]]:
        """Advance the time; return the messages sent meanwhile."""
        end, said = self.clock + seconds, []
        while self.swim.next_clock() <= end:
            self.clock = max(self.clock, self.swim.next_clock())
            self.swim.tick(self.clock)
            said += self.said()
        self.clock = end
        return said


# Probing


def test_a_ping_is_answered_where_it_came_from() -> None:
    """Goal: an ack goes to the sender of the ping. A ping for another member is not answered."""
    bench = OneMember(1)
    assert bench.hear(Ping(7, member_id(0))) == [(HERE, Ack(7, member_id(0)))]
    assert bench.hear(Ping(8, member_id(5))) == []
    assert bench.swim.stats.misdirected == 1


@pytest.mark.parametrize("queue_s", [0.0, 2.0])
def test_a_member_behind_a_queue_has_longer_to_answer_and_to_refute(queue_s: float) -> None:
    bench = OneMember(1, late_s=10.0)
    bench.swim.queue_s = lambda member: queue_s
    bench.until(Ping)
    for wait_s, state in ((0.9 + queue_s, ALIVE), (0.2, SUSPECT), (3.8 + queue_s, SUSPECT), (0.2, DEAD)):
        bench.wait(wait_s)
        assert bench.state(1) == state


def test_a_probe_tries_a_ping_then_relays_and_tcp_then_suspects_the_target() -> None:
    """Goal: a probe first goes directly, then through three other members and TCP. Without an answer the target is
    suspected, and gets the accusation itself."""
    bench = OneMember(5, late_s=10.0)
    address, ping = bench.until(Ping)
    began = bench.clock
    target = int(ping.target, 16)
    assert address == record(target).address
    said = bench.wait(0.5)
    requests = [(to, m) for to, m in said if type(m) is PingRequest]
    assert len({to for to, _ in requests}) == 3 and record(target).address not in dict(requests)
    assert {m for _, m in requests} == {PingRequest(ping.sequence, ping.target, *record(target).address)}
    (tcp,) = bench.exchanges()
    assert tcp.address == record(target).address and tcp.timeout_s == pytest.approx(0.5)
    assert bench.state(target) == ALIVE
    said = bench.wait(began + 1.0 - bench.clock + 0.001)
    assert bench.state(target) == SUSPECT
    claim = Claim(SUSPECT, ping.target, 1, 0, member_id(0))
    assert (record(target).address, claim) in said
    # No relay answered at all, so this member's own network may be at fault.
    assert bench.swim.awareness.score == 3


@pytest.mark.parametrize("how", ["direct", "relayed", "tcp"])
def test_a_direct_relayed_or_tcp_ack_of_the_target_ends_the_probe(how: str) -> None:
    """Goal: an ack of the target ends a probe, whether direct, relayed or over TCP. Acks of other members do not count."""
    bench = OneMember(4)
    _, ping = bench.until(Ping)
    target = int(ping.target, 16)
    bench.hear(Ack(ping.sequence, member_id(target % 4 + 1)))
    if how != "direct":
        bench.wait(0.6)
    if how == "tcp":
        (tcp,) = bench.exchanges()
        reply = exchange.encode_probe(CLUSTER, ping.target, exchange.PROBE_REPLY, ping.target)
        bench.swim.answered(bench.clock, tcp.token, reply)
    else:
        bench.hear(Ack(ping.sequence, ping.target), sender=target)
    bench.wait(0.5)
    assert bench.state(target) == ALIVE
    assert bench.swim.stats.probes_failed == 0


def test_a_tcp_answer_of_another_member_does_not_count_for_the_target() -> None:
    """Goal: a TCP answer by another member, which now has the target's address, does not count for the target."""
    bench = OneMember(1)
    bench.until(Ping)
    bench.wait(0.6)
    (tcp,) = bench.exchanges()
    wrong = exchange.encode_probe(CLUSTER, member_id(7), exchange.PROBE_REPLY, member_id(7))
    bench.swim.answered(bench.clock, tcp.token, wrong)
    bench.wait(1.0)
    assert bench.state(1) == SUSPECT


def test_a_failed_probe_with_nacks_from_the_relays_does_not_worsen_local_health() -> None:
    """Goal: if the relays report no answer of the target, the member's own network works, and its health score stays."""
    bench = OneMember(5)
    _, ping = bench.until(Ping)
    bench.wait(0.6)
    bench.hear(*[Nack(ping.sequence)] * 3)
    bench.wait(0.5)
    assert bench.state(int(ping.target, 16)) == SUSPECT
    assert bench.swim.awareness.score == 0


def test_a_relay_pings_and_passes_the_answer_on() -> None:
    """Goal: a relay pings the target, and sends a nack if most of the timeout passes without an answer. It still forwards a
    later ack, once."""
    bench = OneMember(2)
    said = bench.hear(PingRequest(9, member_id(2), "10.0.0.2", 7402))
    ((address, ping),) = said
    assert address == ("10.0.0.2", 7402) and type(ping) is Ping and ping.target == member_id(2)
    said = bench.wait(0.41)
    assert (HERE, Nack(9)) in said
    assert bench.hear(Ack(ping.sequence, member_id(2)), sender=2) == [(HERE, Ack(9, member_id(2)))]
    assert bench.hear(Ack(ping.sequence, member_id(2)), sender=2) == []


def test_relay_requests_beyond_the_limit_are_refused_and_unanswered_ones_expire() -> None:
    """Goal: requests to relay beyond the bound are refused and counted. Unanswered ones are forgotten."""
    bench = OneMember(2, max_relays=4)
    for sequence in range(6):
        bench.hear(PingRequest(sequence, member_id(2), "10.0.0.2", 7402))
    assert bench.swim.stats.relays_refused == 2
    bench.wait(2.0)
    assert not bench.swim._prober._relays


def test_everyone_is_probed_once_per_round() -> None:
    """Goal: with 20 members, 20 probes reach each of them once, one in each interval."""
    bench = OneMember(20)
    seen = []
    for _ in range(20):
        _, ping = bench.until(Ping)
        seen.append(ping.target)
        bench.hear(Ack(ping.sequence, ping.target))
    assert len(set(seen)) == 20
    assert bench.clock < 20.0


def test_a_ping_to_a_suspect_carries_the_accusation() -> None:
    """Goal: a ping to a suspect carries the accusation, so that the suspect can refute it."""
    bench = OneMember(1)
    bench.hear(Claim(SUSPECT, member_id(1), 1, 0, member_id(2)))
    said = [message for _, message in bench.wait(1.1)]
    assert any(type(message) is Ping for message in said)
    assert Claim(SUSPECT, member_id(1), 1, 0, member_id(0)) in said


# Beliefs


def test_only_a_record_makes_a_member_known() -> None:
    """Goal: a claim about an unknown member is ignored. Only its record makes it known."""
    bench = OneMember()
    bench.hear(Claim(DEAD, member_id(4), 1, 0, member_id(1)))
    assert bench.state(4) is None
    bench.hear(alive(4))
    assert bench.state(4) == ALIVE
    assert [m.id for m in bench.swim.changes] == [member_id(4)]


def test_a_suspect_that_stays_silent_dies_and_is_forgotten() -> None:
    """Goal: a silent suspect is dead after 4 s. Its death is gossiped for 30 s, and it is forgotten after 72 h."""
    bench = OneMember(1, late_s=1e9, tcp_probe=False)
    bench.hear(Claim(SUSPECT, member_id(1), 1, 0, member_id(2)))
    assert bench.state(1) == SUSPECT
    bench.wait(3.9)
    assert bench.state(1) == SUSPECT
    bench.wait(0.2)
    assert bench.state(1) == DEAD
    assert len(bench.swim.members.recent) == 1
    bench.wait(30.1)
    assert len(bench.swim.members.recent) == 0 and len(bench.swim.members.gone) == 1
    bench.swim.config = replace(bench.config, reconnect_interval_s=1e9)
    bench.wait(72 * 3600.0 + 1.0)
    assert bench.state(1) is None
    assert len(bench.swim.members.gone) == 0


def test_a_member_that_believes_an_accusation_repeats_it_to_the_suspect() -> None:
    """Goal: a member that believes an accusation sends it to the suspect three times within the shortest time to refute. The
    answer clears the suspect even if the gossip of it was lost."""
    bench = OneMember(1, tcp_probe=False)
    claim = Claim(SUSPECT, member_id(1), 1, 0, member_id(2))
    bench.hear(claim)
    bench.swim._broadcasts.discard(member_id(1))
    said = bench.wait(3.9)
    assert [(to, m) for to, m in said if m == claim] == [(record(1).address, claim)] * 3
    accused = OneMember(1)
    accused.swim = Swim(record(1), CLUSTER, accused.config, random.Random(1), 0.0, queue_s=lambda member: 0.0)
    ((_, answer),) = [item for item in accused.hear(claim, sender=0) if type(item[1]) is Alive][:1]
    bench.hear(answer)
    assert bench.state(1) == ALIVE


def test_a_member_that_others_declare_dead_is_told_and_has_time_to_refute() -> None:
    """Goal: however many members claim a death, a member that was not suspect before gets a hearing. If it stays silent,
    it is dead afterwards, even if further accusers would have given it more time."""
    bench = OneMember(6)
    said = bench.hear(*(Claim(DEAD, member_id(n), 1, 0, member_id(3)) for n in (1, 2)))
    assert (record(1).address, Claim(SUSPECT, member_id(1), 1, 0, member_id(3))) in said
    bench.wait(HEARING_S / 2)
    for state, accuser in ((DEAD, 4), (DEAD, 5), (SUSPECT, 6)):
        bench.hear(*(Claim(state, member_id(n), 1, 0, member_id(accuser)) for n in (1, 2)))
    assert bench.state(1) == bench.state(2) == SUSPECT
    bench.hear(alive(1, incarnation=1))
    bench.wait(HEARING_S / 2)
    assert (bench.state(1), bench.state(2)) == (ALIVE, DEAD)


def test_the_death_of_a_member_that_has_been_suspect_for_a_while_is_adopted_at_once() -> None:
    bench = OneMember(6)
    bench.hear(Claim(SUSPECT, member_id(1), 1, 0, member_id(2)))
    bench.wait(HEARING_S)
    bench.hear(Claim(DEAD, member_id(1), 1, 0, member_id(3)))
    assert bench.state(1) == DEAD


def test_a_higher_boot_number_overrules_all_claims_about_an_earlier_boot() -> None:
    """Goal: a higher boot number counts more than any incarnation: a restarted member is alive at once, and claims about its
    former run are void."""
    bench = OneMember(3)
    bench.hear(alive(1, incarnation=9))
    bench.hear(Claim(DEAD, member_id(1), 1, 9, member_id(2)))
    bench.wait(HEARING_S)
    assert bench.state(1) == DEAD
    bench.hear(alive(1, boot=2, incarnation=0, host="10.7.7.7"))
    assert bench.state(1) == ALIVE
    assert bench.swim.members.known[member_id(1)].address == ("10.7.7.7", 7402)
    for state in (SUSPECT, DEAD, LEFT):
        bench.hear(Claim(state, member_id(1), 1, 99, member_id(2)))
        assert bench.state(1) == ALIVE


def test_a_member_that_left_keeps_that_state_until_it_sends_a_newer_record() -> None:
    """Goal: a member that left is not declared dead. Only its own newer record makes it alive again."""
    bench = OneMember(2)
    bench.hear(Claim(LEFT, member_id(1), 1, 1, member_id(1)))
    assert bench.state(1) == LEFT
    bench.hear(Claim(DEAD, member_id(1), 1, 1, member_id(2)), alive(1, incarnation=1))
    assert bench.state(1) == LEFT
    bench.hear(alive(1, boot=2))
    assert bench.state(1) == ALIVE


facts = st.one_of(
    st.builds(
        lambda n, boot, inc: alive(n, boot=boot, incarnation=inc),
        st.integers(1, 2),
        st.integers(1, 2),
        st.integers(0, 2),
    ),
    st.builds(
        Claim,
        st.sampled_from([SUSPECT, DEAD, LEFT]),
        st.integers(1, 2).map(member_id),
        st.integers(1, 2),
        st.integers(0, 2),
        st.integers(3, 5).map(member_id),
    ),
)


@settings(deadline=None, max_examples=examples(60))
@given(st.lists(facts, min_size=1, max_size=4))
def test_beliefs_do_not_depend_on_order_or_repetition(content: list[Message]) -> None:
    """Goal: GOSSIP-1. Members that got the same messages believe the same, in whatever order and however often the messages
    came."""
    outcomes = set()
    for order in permutations(content):
        bench = OneMember(2)
        for message in (*order, order[0]):
            bench.hear(message, sender=3)
        bench.wait(HEARING_S)
        known = bench.swim.members.known
        outcomes.add(tuple((known[member_id(n)].belief, known[member_id(n)].raw) for n in (1, 2)))
    assert len(outcomes) == 1


@settings(deadline=None, max_examples=examples(100))
@given(st.lists(st.one_of(messages, facts), max_size=12))
def test_a_member_never_reports_a_higher_incarnation_of_another_than_it_heard(content: list[Message]) -> None:
    """Goal: GOSSIP-2. A member never reports a higher incarnation of another one than it heard of."""
    bench = OneMember(2, max_members=6)
    bench.hear(*content)
    heard: dict[str, tuple[int, int]] = {member_id(n): (1, 0) for n in (1, 2)}
    for message in content:
        if type(message) is Alive:
            life, about = message.record.life, message.record.id
        elif type(message) is Claim:
            life, about = (message.boot, message.incarnation), message.member
        else:
            continue
        heard[about] = max(heard.get(about, (0, 0)), life)
    for _, message in [*bench.said(), *bench.wait(3.0)]:
        if type(message) is Alive and message.record.id != member_id(0):
            assert message.record.life <= heard[message.record.id]
        elif type(message) is Claim and message.member != member_id(0):
            assert (message.boot, message.incarnation) <= heard[message.member]


def test_at_the_member_limit_a_new_member_replaces_only_a_dead_one() -> None:
    """Goal: when the number of members reaches its bound, a new one replaces a dead one, but never a living one."""
    bench = OneMember(max_members=3)
    for number in range(1, 6):
        bench.hear(alive(number))
    assert len(bench.swim.members.known) == 3 and bench.swim.members.refused == 2
    bench.hear(Claim(DEAD, member_id(2), 1, 0, member_id(1)))
    bench.wait(HEARING_S)
    bench.hear(alive(9))
    assert bench.state(9) == ALIVE and bench.state(2) is None


# This member's own record


@pytest.mark.parametrize("state", [SUSPECT, DEAD, LEFT])
def test_an_accusation_is_refuted(state: int) -> None:
    """Goal: an accused member raises its incarnation, tells the accuser directly and gossips it. Its health score gets
    worse."""
    bench = OneMember(3)
    said = bench.hear(Claim(state, member_id(0), 1, 4, member_id(1)))
    assert bench.swim.me.incarnation == 5
    assert any(to == HERE and type(m) is Alive and m.record == bench.swim.me for to, m in said)
    assert bench.swim.awareness.score == 1 and bench.swim.stats.refutations == 1
    assert not bench.swim.announced
    # A repeated accusation is old news: its sender gets the answer again, and nothing else changes.
    said = bench.hear(Claim(state, member_id(0), 1, 4, member_id(1)))
    assert bench.swim.me.incarnation == 5
    assert any(to == HERE and type(m) is Alive for to, m in said)


def test_a_process_that_hears_of_a_later_boot_of_its_id_stops_refuting() -> None:
    """Goal: a process that hears of a later boot under its own id marks itself as superseded, and no longer refutes
    anything."""
    bench = OneMember(1)
    bench.hear(alive(0, boot=2))
    assert bench.swim.superseded and bench.swim.me.life == (1, 0)
    bench.hear(Claim(SUSPECT, member_id(0), 2, 0, member_id(1)))
    assert bench.swim.me.life == (1, 0)


def test_only_an_update_that_changes_the_record_raises_the_incarnation() -> None:
    """Goal: a change of the member's own record raises its incarnation. An update without a change does not."""
    bench = OneMember(1)
    bench.swim.update(0.0, epoch=(0, 3), flags=frozenset({"full"}))
    bench.swim.update(0.0, epoch=(0, 3))
    assert (bench.swim.me.incarnation, bench.swim.me.epoch, bench.swim.me.flags) == (1, (0, 3), {"full"})


def test_a_leaving_member_announces_it_and_stops_probing_and_refuting() -> None:
    """Goal: a member that leaves tells the others, sends no more probes, and refutes no accusations."""
    bench = OneMember(3)
    bench.swim.leave(0.0)
    said = [*bench.said(), *bench.wait(2.0)]
    told = {to for to, m in said if m == Claim(LEFT, member_id(0), 1, 1, member_id(0))}
    assert told == {record(n).address for n in (1, 2, 3)}
    assert bench.swim.announced
    assert not any(type(m) is Ping for _, m in said)
    bench.hear(Claim(SUSPECT, member_id(0), 1, 1, member_id(1)))
    assert bench.swim.me.incarnation == 1


# Exchanges


def test_exchanges_make_two_members_agree() -> None:
    """Goal: after one request and its reply, both members have the newer of each other's beliefs."""
    one, two = OneMember(3), OneMember(0)
    two.swim = Swim(record(9), CLUSTER, two.config, random.Random(9), 0.0, queue_s=lambda member: 0.0)
    one.hear(Claim(LEFT, member_id(2), 1, 0, member_id(2)), Claim(SUSPECT, member_id(3), 1, 0, member_id(1)))
    two.hear(alive(5), alive(1, incarnation=4))
    reply = one.swim.serve(0.0, two.swim.join_request(0.0))
    assert two.swim.joined(0.0, reply) == member_id(0)
    assert [one.state(n) for n in (1, 2, 3, 5, 9)] == [ALIVE, LEFT, SUSPECT, ALIVE, ALIVE]
    # Members that left are not introduced to a member that does not know them.
    assert [two.state(n) for n in (0, 1, 2, 3, 5)] == [ALIVE, ALIVE, None, SUSPECT, ALIVE]
    assert one.swim.members.known[member_id(1)].record.incarnation == 4


def test_a_death_learned_in_an_exchange_counts_only_as_a_suspicion() -> None:
    """Goal: a death learned in an exchange counts only as a suspicion, so that members beyond a healed partition can refute
    it."""
    one, two = OneMember(3), OneMember(3)
    two.swim = Swim(record(9), CLUSTER, two.config, random.Random(9), 0.0, queue_s=lambda member: 0.0)
    two.hear(alive(1), alive(0), Claim(DEAD, member_id(1), 1, 0, member_id(9)))
    two.hear(Claim(DEAD, member_id(0), 1, 0, member_id(9)))
    two.wait(HEARING_S)
    assert two.state(0) == two.state(1) == DEAD
    one.swim.serve(0.0, two.swim.join_request(two.clock))
    assert one.state(1) == SUSPECT
    assert one.swim.me.incarnation == 1


@settings(deadline=None, max_examples=examples(150))
@given(st.one_of(st.binary(max_size=60), junk), st.integers(0, 5))
def test_bad_exchanges_change_nothing(content: object, kind: int) -> None:
    """Goal: an invalid request or reply raises only GossipError, and changes no belief."""
    bench = OneMember(2)
    payload = msgpack.packb([1, CLUSTER, bytes(8), kind, content])
    before = {n: bench.state(n) for n in (1, 2)}
    for event in (bench.swim.serve, bench.swim.joined):
        try:
            event(0.0, payload)
        except GossipError:
            pass
    assert {n: bench.state(n) for n in (1, 2)} == before
    with pytest.raises(Malformed):
        bench.swim.serve(0.0, b"\xc1")


# Pauses and limits


def test_after_a_pause_a_member_accuses_no_other_and_requests_the_membership() -> None:
    """Goal: after 30 s in which the process did not run, no deadline has passed. The member lowers its own health, and
    requests the membership from another one."""
    bench = OneMember(5)
    bench.until(Ping)
    bench.hear(
        Claim(SUSPECT, member_id(3), 1, 0, member_id(4)), Claim(SUSPECT, member_id(3), 1, 0, member_id(5))
    )
    bench.clock += 30.0
    bench.swim.tick(bench.clock)
    assert bench.state(3) == SUSPECT and bench.swim.stats.probes_failed == 0
    assert bench.swim.stats.pauses == 1 and bench.swim.awareness.score == 1
    (asked,) = bench.exchanges()
    # Without an answer the next member is asked.
    bench.swim.answered(bench.clock, asked.token, None)
    assert len(bench.exchanges()) == 1


def test_repeated_accusations_and_refutations_do_not_accumulate_timers() -> None:
    """Goal: repeated accusations and refutations do not accumulate timers."""
    bench = OneMember(30)
    for incarnation in range(200):
        for number in range(1, 31):
            bench.hear(Claim(SUSPECT, member_id(number), 1, incarnation, member_id(40)))
            bench.hear(alive(number, incarnation=incarnation + 1))
    assert len(bench.swim.timers._heap) < 60


@settings(deadline=None, max_examples=examples(40))
@given(
    st.integers(1, 60),
    st.lists(st.one_of(messages, claims, records.map(lambda r: Alive(r, encode_record(r)))), max_size=10),
    st.integers(0, 2**32),
)
def test_datagrams_stay_under_1400_bytes(others: int, content: list[Message], seed: int) -> None:
    """Goal: every datagram, with records and names of any length, stays within DATAGRAM_BYTES when it is sealed."""
    swim = Swim(largest_record(0), CLUSTER, Config(), random.Random(seed), 0.0, queue_s=lambda member: 0.0)
    ring = Keyring([bytes(32)], CLUSTER, random.Random(seed).randbytes)
    swim.learn(0.0, [encode_record(largest_record(n)) for n in range(1, others)])
    clock = 0.0
    for step in range(12):
        swim.receive(clock, Packet(member_id(1), [*content, alive(100 + step)]), HERE)
        for number in range(1, others, 3):
            big = largest_record(number, incarnation=step)
            swim.receive(clock, Packet(member_id(1), [Alive(big, encode_record(big))]), HERE)
        clock = max(clock, swim.next_clock())
        swim.tick(clock)
        for wish in swim.outbox:
            if type(wish) is Send:
                assert len(wish.body) + SEAL_BYTES <= DATAGRAM_BYTES < 1400
                assert len(ring.seal(wish.body)) == len(wish.body) + SEAL_BYTES
        swim.outbox.clear()


def test_a_record_is_immutable() -> None:
    """Goal: a record is immutable."""
    with pytest.raises(AttributeError):
        record(1).name = "other"  # type: ignore[misc]
    assert isinstance(record(1), Record)
