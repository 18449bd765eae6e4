"""When a backup is complete (CLAIM-1 to CLAIM-5): `ClaimTracker` beside a model of journals, target and register."""

from itertools import count

from hypothesis import given, settings
from hypothesis import strategies as st

from peer.services.backup.journal import Cursor
from peer.services.backup.leader import events
from peer.services.backup.leader.claims import MAX_COUNTED_ROUNDS, ClaimPhase, ClaimTracker
from peer.services.backup.options import DEFAULT
from peer.services.backup.records import Progress
from tests.support.effort import few
from tests.support.ring_samples import ids, members, ring_of

EPOCH = ring_of(members(3))
PEERS = sorted(ids(members(3)))
GROUPS = [PEERS, *([one for one in PEERS if one != absent] for absent in PEERS), PEERS[:1]]


class FakeDriver:
    """Does what the driver does. A change is named by its time; each step takes a second."""

    def __init__(self) -> None:
        self.now, self.journal_ids = 1, count(1)
        self.journals = {peer: (next(self.journal_ids), list[int]()) for peer in PEERS}
        self.changes: set[int] = set()
        self.target: set[int] = set()
        self.written = 0
        self.register = Progress()
        self.lead(0)

    def lead(self, told: int) -> None:
        self.claims = ClaimTracker(DEFAULT, self.register, told)
        self.jobs: list[tuple[int, set[int], bool]] = []
        """The round that a job holds open, what it copies, and whether it fills a gap."""
        self.step: events.Action | None = None

    def tell(self, event: events.Event) -> None:
        before = self.claims.complete_us
        for action in self.claims.on(event):
            if isinstance(action, events.FillGap):
                assert not any(fills for *_, fills in self.jobs)
                self.jobs.append((self.claims.round, self.changes - self.target, True))
            elif isinstance(action, events.WriteClaim | events.StoreClaim):
                self.step = action
            elif isinstance(action, events.StoreWithdrawal):
                self.register = self.register._replace(complete_us=0, cursors=())
        if self.claims.complete_us and not before:
            assert self.claims.complete_us == self.written == self.register.complete_us, "CLAIM-4"
        assert not 0 < self.claims.complete_us < before

    def act(self, name: str, *arguments: object) -> None:
        self.now += 1
        getattr(self, name)(*arguments)
        for claim in (self.claims.complete_us, self.register.complete_us):
            assert {one for one in self.changes if one <= claim} <= self.target, "BACKUP-1"

    def put(self, owners: list[str]) -> None:
        self.changes.add(self.now)
        for owner in owners:
            self.journals[owner][1].append(self.now)

    def restart(self, peer: str) -> None:
        self.journals[peer] = (next(self.journal_ids), [])

    def wait(self) -> None:
        self.now += 60

    def round(self, answered: list[str] = PEERS, room: bool = True) -> None:
        self.tell(events.RoundBegan())
        for peer in answered:
            (journal, entries), cursor = self.journals[peer], self.claims.journals.cursors.get(peer, Cursor())
            if cursor.journal != journal:
                self.tell(events.JournalBroke(peer, Cursor(journal, len(entries)), self.now))
                continue
            if new := set(entries[cursor.number :]):
                self.claims.schedule.record_change(self.claims.round)
                if room:
                    self.jobs.append((self.claims.round, new, False))
                else:
                    self.tell(events.ChangesMissed())
            self.tell(events.JournalRead(peer, Cursor(journal, len(entries))))
        self.tell(events.RoundEnded(EPOCH, set(answered), self.now, self.now))

    def copy(self, which: int = 0) -> None:
        if self.jobs:
            _, changes, fills = self.jobs.pop(which % len(self.jobs))
            self.target |= changes
            self.claims.schedule.record_copy(self.claims.round)
            if fills:
                self.tell(events.GapFilled())

    def offer(self) -> None:
        """A step that is still open has failed."""
        self.step = None
        self.tell(events.KeysCopied(min((job[0] for job in self.jobs), default=None), self.now))

    def finish_step(self) -> None:
        step, self.step = self.step, None
        if isinstance(step, events.WriteClaim):
            self.written = step.round.time_us
            self.tell(events.ClaimWritten(step.round, self.now))
        elif isinstance(step, events.StoreClaim):
            if self.claims.phase is ClaimPhase.STORING:
                self.register = self.register._replace(complete_us=step.round.time_us, **step.round.journals)
            self.tell(events.ClaimStored(step.round))

    def claim(self) -> None:
        self.offer()
        self.finish_step()
        self.finish_step()

    def lose(self, event: events.Event) -> None:
        lost, self.target = self.target, set()
        if isinstance(event, events.FileLost):
            self.jobs.append((self.claims.round, lost, False))
        self.tell(event)

    def depose(self) -> None:
        self.lead(self.claims.complete_us)

    def calm(self) -> None:
        for _ in range(4):
            self.act("wait")
            self.act("round")
            while self.jobs:
                self.act("copy")
            self.act("claim")


def steps(name: str, *arguments: list) -> st.SearchStrategy[tuple]:
    return st.tuples(st.just(name), *map(st.sampled_from, arguments))


LOSSES = [events.TargetGone(), events.TargetRolledBack(), events.FileLost()]
STEPS = st.one_of(
    steps("put", GROUPS[:4]), steps("restart", PEERS), steps("round", GROUPS, [True, True, False]), steps("round"),
    steps("copy", [0, 1, -1]), steps("lose", LOSSES), *map(steps, ("wait", "offer", "finish_step", "claim", "depose")),
)  # fmt: skip


@settings(max_examples=few(300, 20_000))
@given(st.booleans(), st.lists(STEPS, min_size=12, max_size=40))
def test_every_claim_is_true_and_a_new_one_follows_when_faults_end(
    complete: bool, schedule: list[tuple]
) -> None:
    world = FakeDriver()
    if complete:
        world.act("put", PEERS)
        world.calm()
    for step in schedule:
        world.act(*step)
    ended = world.now
    world.calm()
    assert world.claims.complete_us > ended and world.claims.phase is ClaimPhase.IDLE


@given(st.sampled_from(LOSSES), st.integers(0, 2))
def test_a_loss_at_any_step_of_a_claim_ends_it(loss: events.Event, finished: int) -> None:
    world = FakeDriver()
    world.calm()
    for step in (("put", PEERS), ("wait",), ("round",), ("copy",), ("copy",), ("copy",), ("offer",)):
        world.act(*step)
    assert world.claims.phase is ClaimPhase.WRITING
    for step in [("finish_step",)] * finished + [
        ("lose", loss),
        ("finish_step",),
        ("finish_step",),
        ("claim",),
    ]:
        world.act(*step)
    assert world.claims.complete_us == world.register.complete_us == 0
    assert bool(world.claims.was_complete_us) == isinstance(loss, events.TargetGone)


def test_the_first_claim_after_a_withdrawal_is_written_and_stored_at_once() -> None:
    """Goal (CLAIM-4): also if the last one was written just now."""
    world = FakeDriver()
    world.calm()
    world.tell(events.FileLost())
    world.act("round")
    world.act("claim")
    assert 0 < world.claims.complete_us == world.written == world.register.complete_us


@given(st.lists(st.sampled_from(PEERS), max_size=5))
def test_peers_that_restart_one_at_a_time_cost_no_comparison(restarts: list[str]) -> None:
    world = FakeDriver()
    world.calm()
    for peer in restarts:
        for step in (("put", PEERS), ("restart", peer), ("round",), ("wait",), ("round",)):
            world.act(*step)
    assert world.claims.gaps.gap is None and not any(fills for *_, fills in world.jobs)


def test_a_key_that_never_arrives_holds_the_claim_in_bounded_memory() -> None:
    world = FakeDriver()
    world.calm()
    before = world.claims.complete_us
    world.act("put", PEERS)
    for _ in range(2 * MAX_COUNTED_ROUNDS):
        world.act("round")
        world.act("claim")
    assert world.claims.complete_us == before and len(world.claims._counted) == MAX_COUNTED_ROUNDS


def test_a_claim_from_before_the_clock_went_back_ends_no_wait() -> None:
    """Goal: CLAIM-5, also after the clock has passed that claim again."""
    world = FakeDriver()
    world.calm()
    claims = world.claims
    claimed = claims.at_target_us(world.now)
    assert claimed == world.written > 0
    assert claims.at_target_us(claimed - 1) == claims.at_target_us(world.now) == 0
    claims.schedule.request(claims.round + 1)
    world.calm()
    assert claims.at_target_us(world.now) == world.written > claimed


def test_a_new_leader_does_not_revive_a_withdrawn_claim_that_it_has_heard() -> None:
    world = FakeDriver()
    world.calm()
    heard = world.claims.complete_us
    world.act("lose", events.FileLost())
    world.lead(heard)
    assert heard and not world.claims.complete_us


def test_a_target_that_was_gone_is_compared_before_the_next_claim() -> None:
    world = FakeDriver()
    world.act("put", PEERS)
    world.calm()
    world.act("lose", events.TargetGone())
    world.calm()
    assert world.claims.complete_us and world.target == world.changes


def test_a_new_journal_does_not_stand_in_for_an_absent_one() -> None:
    """Goal (CLAIM-1, JOURNAL-2): only the absent peer still knows of the change."""
    world = FakeDriver()
    world.calm()
    before = world.claims.complete_us
    for step in (("put", PEERS[:2]), ("restart", PEERS[0]), ("round", PEERS[::2]), ("claim",)):
        world.act(*step)
    assert world.claims.complete_us == before


def test_a_comparison_waits_until_new_journals_miss_no_late_acknowledgement() -> None:
    """Goal: JOURNAL-2."""
    world = FakeDriver()
    world.act("round")
    assert not world.jobs
    world.act("wait")
    world.act("round")
    assert [fills for *_, fills in world.jobs] == [True]


def test_rounds_without_a_majority_neither_count_nor_cost_a_comparison() -> None:
    world = FakeDriver()
    world.calm()
    before = world.claims.complete_us
    for _ in range(2):
        world.act("round", PEERS[:1])
        world.act("claim")
        world.now += round(DEFAULT.absent_s)
    assert world.claims.complete_us == before and world.claims.gaps.gap is None
