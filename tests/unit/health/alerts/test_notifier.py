"""Goal (ALERT-1 to ALERT-4, ALERT-10): what a receiver gets from several notifiers, in virtual time."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.health.alerts.channel import Channel
from peer.health.alerts.notifier import TIMES, Notification, Notifier, SentRecord
from tests.support.effort import examples

HOUR_S, DAY_S = 3600, 86_400
LOOK_S, HOLD_S = int(TIMES.poll_interval_s), int(TIMES.alert_after_s)
SOON_S = HOLD_S + 4 * LOOK_S
DOWN = ("degraded", "down a")


@dataclass
class Peer:
    name: str
    phase_s: int = 0
    skew_s: int = 0
    side: int = 0
    """Peers reach only those of their side."""
    reaches: bool = True
    notifier: Notifier | None = None
    disk: SentRecord = field(default_factory=SentRecord)
    frozen: bool = False
    sending: tuple[int, Notification | None] | None = None


class Notifiers:
    """Peers that name one receiver. A message arrives when it is sent, and its answer takes `answer_s`."""

    def __init__(self, *peers: Peer, answer_s: int = 0, step_s: int = 1) -> None:
        self.peers = peers or tuple(Peer(name) for name in "abc")
        self.answer_s, self.step_s = answer_s, step_s
        self.now_s, self.up, self.answers = 0, True, True
        self.faults: Collection[str] = ()
        self.seen: Callable[[Peer], Collection[str]] = lambda peer: self.faults
        self.got: list[tuple[int, Notification]] = []
        self.tries = 0
        for peer in self.peers:
            self.start(peer)

    def start(self, peer: Peer) -> None:
        peer.notifier, peer.sending = Notifier(peer.name, peer.disk, self.now_s), None

    def run(self, seconds: float, faults: Collection[str] | None = None) -> None:
        self.faults = self.faults if faults is None else faults
        for _ in range(int(seconds) // self.step_s):
            self.now_s += self.step_s
            due = [one for one in self.peers if one.notifier and not one.frozen]
            stances = {one.name: (one.side, one.notifier.state) for one in due if one.notifier}
            for peer in due:  # those that look at the same moment see each other as they were before
                if self.now_s % LOOK_S == peer.phase_s:
                    near = {name: one for name, (side, one) in stances.items() if side == peer.side}
                    self._look(peer, {name: one for name, one in near.items() if name != peer.name})
                self._answer(peer)

    def _look(self, peer: Peer, others: dict) -> None:
        assert peer.notifier is not None
        for stance in others.values():
            peer.notifier.adopt(stance.last_sent, self.now_s)
        wall_us = (1000 * DAY_S + self.now_s + peer.skew_s) * 10**6
        if news := peer.notifier.evaluate(self.seen(peer), others, self.now_s, wall_us):
            self.tries += 1
            arrives = self.up and peer.reaches
            self.got += [(self.now_s, news)] * arrives
            peer.sending = self.now_s + self.answer_s, news if arrives and self.answers else None

    def _answer(self, peer: Peer) -> None:
        assert peer.notifier is not None
        if peer.sending is not None and self.now_s >= peer.sending[0]:
            (_, news), peer.sending = peer.sending, None
            peer.notifier.on_sent(news, self.now_s) if news else peer.notifier.on_failed()
        peer.disk = peer.notifier.state.last_sent

    @property
    def said(self) -> list[tuple[str, ...]]:
        return [news.record.faults for _, news in self.got]


peers = st.lists(
    st.tuples(st.integers(0, LOOK_S - 1), st.sampled_from([0, 0, 400 * DAY_S, -400 * DAY_S])),
    min_size=1,
    max_size=4,
).map(lambda some: [Peer(f"p{number}", *one) for number, one in enumerate(some)])
fault_sets = st.sets(st.sampled_from(["degraded", "unavailable", "down a", "down b", "filling"]))
steps = st.lists(
    st.tuples(
        st.one_of(fault_sets, st.sampled_from(["kill", "start", "freeze", "thaw", "down", "up"])),
        st.integers(0, 3),
        st.sampled_from([1, 4, 7, 30, 59, 61, 66, 90, 200]),
    ),
    max_size=20,
)


def play(world: Notifiers, script: list) -> dict[int, Collection[str]]:
    """Return the faults of each second. A peer ends only if another lives that knows what it has sent."""
    history: dict[int, Collection[str]] = {}
    for act, index, seconds in script:
        peer = world.peers[index % len(world.peers)]
        rest = [one for one in world.peers if one is not peer and one.notifier and not one.frozen]
        known = not peer.sending and any(one.disk >= peer.disk for one in rest)
        if isinstance(act, set):
            world.faults = act
        elif act == "kill" and known:
            peer.notifier = None
        elif act == "start" and not peer.sending and (peer.notifier is None or not rest):
            world.start(peer)
        elif (act == "freeze" and known) or act == "thaw":
            peer.frozen = act == "freeze"
        elif act in ("down", "up"):
            world.up = act == "up"
        history |= dict.fromkeys(range(world.now_s + 1, world.now_s + seconds + 1), world.faults)
        world.run(seconds)
    return history


@settings(max_examples=examples(600), deadline=None)
@given(peers, st.integers(0, 25), steps)
def test_each_message_is_news_that_has_lasted_and_the_last_one_is_true(
    some: list[Peer], answer_s: int, script: list
) -> None:
    world = Notifiers(*some, answer_s=answer_s)
    history, known = play(world, script), set()
    for at_s, news in world.got:
        assert set(news.record.faults) == known.union(news.begun).difference(news.resolved)
        assert known.isdisjoint(news.begun) and known.issuperset(news.resolved), "ALERT-3: it was told before"
        looks = [history[at_s - ago_s] for ago_s in (0, HOLD_S) if at_s - ago_s in history]
        began = any(all(fault in one for one in looks) for fault in news.begun)
        assert began or any(all(fault not in one for one in looks) for fault in news.resolved), "ALERT-1"
        known = set(news.record.faults)
    world.up = True
    world.run(30)
    world.step_s, world.now_s = LOOK_S, world.now_s - world.now_s % LOOK_S + LOOK_S
    for peer in some:
        peer.phase_s = 0
    while set(world.said[-1] if world.got else ()) != set(world.faults):
        assert world.now_s < DAY_S, "it is never told"
        world.run(HOLD_S)


@settings(max_examples=examples(60), deadline=None)
@given(st.lists(st.tuples(st.integers(1, 200), st.integers(1, 200)), min_size=1, max_size=2))
def test_peers_that_flap_cause_no_flood(periods: list[tuple[int, int]]) -> None:
    """Each is down and up for 5 s to 17 min, for five hours."""
    world = Notifiers(Peer("z"), step_s=LOOK_S)
    world.seen = lambda _: [
        f"down {number}"
        for number, (down, up) in enumerate(periods)
        if world.now_s // LOOK_S % (down + up) < down
    ]
    world.run(5 * HOUR_S)
    assert len(world.got) <= 3 * len(periods) + 2


def test_a_fault_of_less_than_a_minute_is_not_told_and_a_longer_one_once_with_its_end() -> None:
    world = Notifiers()
    for _ in range(5):
        world.run(HOLD_S - LOOK_S, DOWN)
        world.run(2 * LOOK_S, ())
    assert not world.got
    world.run(20, ["degraded"])
    world.run(SOON_S - 20, DOWN)
    assert world.said == [DOWN]
    world.run(HOUR_S)
    world.run(SOON_S, ())
    assert world.said == [DOWN, ()]


def test_after_a_quiet_time_an_end_is_told_after_a_minute_again() -> None:
    world = Notifiers(Peer("a"), step_s=LOOK_S)
    for resolve_after_s in (*TIMES.resolve_after_s, TIMES.resolve_after_s[-1], None):
        world.run(0 if resolve_after_s else TIMES.flap_reset_s)
        world.run(SOON_S, DOWN)
        ended_s = world.now_s
        world.run((resolve_after_s or HOLD_S) + 2 * LOOK_S, ())
        assert world.said[-1] == () and world.got[-1][0] - ended_s >= (resolve_after_s or HOLD_S)


def test_the_next_peer_tells_if_the_first_dies_before_and_repeats_once_if_it_dies_while_sending() -> None:
    world = Notifiers(answer_s=10)
    world.run(HOLD_S - LOOK_S, DOWN)
    world.peers[0].notifier = None
    while not world.got:
        world.run(1)
    assert world.now_s <= SOON_S
    world.peers[1].notifier = None
    world.run(HOUR_S)
    assert world.said == [DOWN, DOWN]


def test_a_restart_of_all_repeats_nothing_and_tells_the_end() -> None:
    world = Notifiers()
    for faults in (DOWN, DOWN, ()):
        for peer in world.peers:
            world.start(peer)
        world.run(SOON_S, faults)
    assert world.said == [DOWN, ()]


def test_a_peer_that_keeps_restarting_holds_up_no_other() -> None:
    world = Notifiers()
    for _ in range(4):
        world.start(world.peers[0])
        world.run(20, DOWN)
    assert world.said == [DOWN]


def test_a_peer_that_was_frozen_does_not_count_that_time() -> None:
    world = Notifiers(Peer("a"))
    world.run(SOON_S)
    world.run(LOOK_S, DOWN)
    world.peers[0].frozen = True
    world.run(HOUR_S)
    world.peers[0].frozen = False
    world.run(HOLD_S - LOOK_S)
    assert not world.got


def test_a_receiver_that_was_down_gets_one_message_with_the_present_state() -> None:
    world = Notifiers(step_s=LOOK_S)
    world.up = False
    world.run(HOUR_S, ["filling"])
    world.run(HOUR_S, DOWN)
    assert world.tries < 16
    world.up = True
    world.run(TIMES.retry.most_s + SOON_S)
    assert world.said == [DOWN]


def test_a_receiver_that_takes_messages_but_never_answers_gets_four_an_hour() -> None:
    world = Notifiers(step_s=LOOK_S, answer_s=25)
    world.answers = False
    world.run(HOUR_S, DOWN)
    before = len(world.got)
    world.run(HOUR_S)
    assert before < 10 and len(world.got) - before <= 4


def test_another_peer_sends_if_the_first_cannot_reach_the_receiver() -> None:
    world = Notifiers(Peer("a", reaches=False), Peer("b"))
    world.run(SOON_S + TIMES.retry.first_s + 2 * LOOK_S, DOWN)
    assert world.said == [DOWN]


@given(st.booleans(), st.sampled_from([0, DAY_S, -DAY_S]))
def test_each_side_of_a_partition_tells_once_and_the_end_is_told_once(reaches: bool, skew_s: int) -> None:
    world = Notifiers(Peer("a", side=1, reaches=reaches, skew_s=skew_s), Peer("b"), Peer("c"), step_s=LOOK_S)
    world.seen = lambda peer: world.faults and (["unavailable"] if peer.side else DOWN)
    world.run(600, DOWN)
    world.peers[0].side = 0
    world.run(600, ())
    assert sorted(world.said[:-1]) == [DOWN, *[("unavailable",)] * reaches] and world.said[-1] == ()


class Weeks:
    """Peers with both notifiers, which look every half hour. Each day one of them restarts."""

    STEP_S, TIMES = 1800, TIMES._replace(max_poll_gap_s=HOUR_S)

    def __init__(self, count: int, skew_s: int = 0) -> None:
        self.now_s, self.skew_s, self.up = 0, skew_s, True
        self.channels = {
            name: Channel(name, [SentRecord(), SentRecord()], 0, self.TIMES) for name in "abc"[:count]
        }
        self.got: list[tuple[float, Notification]] = []

    def run(self, days: float, faults: Collection[str]) -> None:
        for _ in range(int(days * DAY_S) // self.STEP_S):
            self.now_s += self.STEP_S
            for name in self.channels:
                self._look(name, faults)
            if self.now_s % DAY_S == 12 * HOUR_S:
                name = sorted(self.channels)[self.now_s // DAY_S % len(self.channels)]
                records = [notifier.state.last_sent for notifier in self.channels[name].notifiers]
                self.channels[name] = Channel(name, records, self.now_s, self.TIMES)

    def _look(self, name: str, faults: Collection[str]) -> None:
        others = [
            {other: one.notifiers[index].state for other, one in self.channels.items() if other != name}
            for index in (0, 1)
        ]
        self.channels[name].adopt(others, self.now_s)
        wall_us = (1000 * DAY_S + self.now_s + self.skew_s * (name == "b")) * 10**6
        for notifier, news in self.channels[name].evaluate(faults, others, self.now_s, wall_us):
            self.got += [(self.now_s / DAY_S, news)] * self.up
            notifier.on_sent(news, self.now_s) if self.up else notifier.on_failed()

    @property
    def reminded(self) -> list[int]:
        return [int(day) for day, news in self.got if not (news.begun or news.resolved)]


@pytest.mark.parametrize(("count", "fault"), [(1, "degraded"), (2, "room_short")])
def test_a_fault_that_stays_is_recalled_weekly_by_one_peer_in_spite_of_restarts(
    count: int, fault: str
) -> None:
    weeks = Weeks(count)
    weeks.run(15, [fault])
    assert weeks.reminded == [7, 14] and len(weeks.got) == 3


def test_any_message_puts_the_reminder_off_and_none_follows_the_end() -> None:
    weeks = Weeks(1)
    weeks.run(3, ["room_short"])
    weeks.run(8, ["room_short", "filling"])
    weeks.run(8, [])
    assert weeks.reminded == [10]


def test_a_reminder_waits_for_a_receiver_that_is_down_and_comes_once() -> None:
    weeks = Weeks(3)
    weeks.run(6, DOWN)
    weeks.up = False
    weeks.run(3, DOWN)
    weeks.up = True
    weeks.run(8, DOWN)
    assert weeks.reminded == [9, 16]


@pytest.mark.parametrize("skew_s", [400 * DAY_S, -400 * DAY_S])
def test_a_wrong_clock_causes_no_flood_of_reminders(skew_s: int) -> None:
    weeks = Weeks(3, skew_s)
    weeks.run(30, DOWN)
    assert 3 <= len(weeks.reminded) <= 6
