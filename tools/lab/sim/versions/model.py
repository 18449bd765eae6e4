"""A model of the protocol that keeps several versions of one key, small enough to be read in one sitting.

A key has one register for its current version, the **head**, and one for each other version, the rows of its **history**. No
change covers two registers, so the protocol consists of rules about the order of changes. `world` runs the model
under random schedules. If any one of the rules is left out, it finds a wrong answer. `peer/objects/versions/history.py`
has the same rules in the same order as VERSION-1 to VERSION-8; `age` and `above` are VERSION-4 there.

place    A version is named by its place, a ballot that its coordinator, the peer that executes the request,
         issued before it wrote the version. The place is above the ballot of what the version replaces in the head, or of
         the tombstone or purge floor there. So places have the order in which versions became current.
keep     A version leaves the head only when history has the same bytes. Only a null version that is replaced by another
         null version leaves without a copy.
chosen   What is copied into history was chosen in the head.
age      A row of history is changed only on the basis of a reading of the head, and only while what is in the row
         (version, tombstone or purge floor) is older than that reading. Else the head is read again, above the row's ballot.
above    The change of the row has a ballot above the reading's.
finish   The removal of the current version is first written into the head, which is **unsettled** then and names the
         version. An operation that finds an unsettled head settles it first: it removes the version's row, and makes the
         newest remaining version current.
claim    A row is accepted anew, above the unsettled head, before it becomes current. So an operation that removes the row
         at the same time either was first, or finds the row too young and reads the head again.
token    An unsettled head is replaced only by a coordinator that has read that same unsettled head.
order    Readers ask the head first, then history.

Read `Coordinator.write` first, then `remove` and `settle`.
"""

import random
from collections.abc import Callable, Generator, Iterable
from functools import partial
from itertools import count
from typing import NamedTuple, TypeVar

from tools.lab.sim.machine.story import Story

T = TypeVar("T")
Steps = Generator[None, None, T]
"""The work of a coordinator, step by step. Other coordinators may run between two steps."""

FIRST_STEP = 1000
"""High enough that no clock shows less than 0, even if it is behind."""
NULL = -1
"""The row of history that all null versions share. The row of any other version is named by its place."""


class Version(NamedTuple):
    """The value of a head or a row of history. `kept`: this is the head, and its row in history has the same bytes."""

    place: int
    marker: bool = False  # a delete marker
    null: bool = False
    tag: int = 0
    kept: bool = False

    @property
    def row(self) -> int:
        """The key of the version's row: NULL for the null version, else its `place`."""
        return NULL if self.null else self.place

    def __repr__(self) -> str:
        words = ["delete marker" if self.marker else "version", str(self.place)]
        words += ["(null)"] * self.null + [f"tag {self.tag}"] * bool(self.tag) + ["kept"] * self.kept
        return " ".join(words)


class Unsettled(NamedTuple):
    """A head whose version was removed, and whose successor is not current yet."""

    token: int
    gone: Version

    def __repr__(self) -> str:
        return f"unsettled without {self.gone}"


Value = Version | Unsettled | None

# --- registers


class Held(NamedTuple):
    """What an owner has accepted, and the ids of the changes that led to it."""

    ballot: int
    value: Value
    changes: frozenset[int]


NOTHING = Held(0, None, frozenset())
OWNERS = range(3)
MAJORITIES = ((0, 1), (0, 2), (1, 2))


class Register:
    """A register of the consensus protocol, with three owners."""

    def __init__(self, name: str, promised: int = 0) -> None:
        """All owners begin without a value, and with the ballot `promised` as their promise."""
        self.name = name
        self.promised = [promised for _ in OWNERS]
        self.held = [NOTHING for _ in OWNERS]

    def accept(self, owner: int, held: Held) -> bool:
        """Store a value on one owner and raise its promise to the value's ballot, unless that owner has promised a
        higher ballot, or has accepted this ballot or a higher one. Returns whether it was stored."""
        if held.ballot < self.promised[owner] or held.ballot <= self.held[owner].ballot:
            return False
        self.promised[owner] = held.ballot
        self.held[owner] = held
        return True


class Reading(NamedTuple):
    """The value of a register, as a coordinator has read it. `under` is the ballot of the reading."""

    value: Value
    ballot: int
    floor: int
    under: int

    @property
    def age(self) -> int:
        """The ballot of the value. Without a value, the higher of the tombstone's ballot and the purge floor."""
        return max(self.ballot, self.floor) if self.value is None else self.ballot


class Put(NamedTuple):
    """A judge's decision to write a value."""

    value: Value


Answer = Put | str | int
"""A judge's decision about a register: what to write, or why nothing is written."""
STANDS, OTHER = "stands", "other"
Judge = Callable[[Reading], Answer]


class Lost(Exception):
    """The outcome of a change can never be known. The client is told that."""


class Key:
    """The registers of one key, and the messages on their way to its owners."""

    def __init__(self, rng: random.Random, story: Story) -> None:
        """A key without versions."""
        self.rng = rng
        self.story = story
        self.now = FIRST_STEP
        self.late = 0.0
        """The share of accepts that arrive late or never."""
        self.under_way: list[tuple[Register, int, Held]] = []
        self.head = Register("head")
        self.history: dict[int, Register] = {}
        self.floor = 0
        self.changes = count(1)

    def row(self, name: int) -> Register:
        """The register of a row of history, created on first use. `name` is a version's place, or NULL."""
        if name not in self.history:
            self.history[name] = Register("null" if name == NULL else str(name), self.floor)
        return self.history[name]

    def arrive(self) -> None:
        """Deliver a random one of the late accepts, if there are any. Its owner may refuse it."""
        if self.under_way:
            register, owner, held = self.under_way.pop(self.rng.randrange(len(self.under_way)))
            if register.accept(owner, held):
                self.story.fault("late accept", "network", f"{register.name}, {held.value}")

    def purge(self) -> None:
        """Try to purge tombstones. All owners promise a new ballot, above all others. Only if the three owners of each
        register agree, the new ballot becomes the purge floor, and the tombstones are removed."""
        registers = [self.head, *self.history.values()]
        floor = max(max(register.promised) for register in registers) | 0xFF
        for register in registers:
            register.promised = [floor for _ in OWNERS]
        if all(len({held.ballot for held in register.held}) == 1 for register in registers):
            self.story.fault("purge", "owners", f"up to {floor}")
            self.floor = floor
            for register in registers:
                if register.held[0].value is None:
                    register.held = [NOTHING for _ in OWNERS]


# --- the protocol


class Coordinator:
    """A peer that executes one client's request. Its methods are generators of steps; only one of them runs at a time."""

    def __init__(self, key: Key, name: str, number: int, ahead: int) -> None:
        """`number` is the low byte of its ballots. Its clock is `ahead` ticks fast; a step takes 16 ticks."""
        self.key = key
        self.name = name
        self.number = number
        self.ahead = ahead
        self.last = 0
        self.writing: Version | None = None
        """The version that a write tries to make current. It stays set after the coordinator has died."""

    def heeds(self, rule: str) -> bool:
        """Whether the rule is in force. Negative controls replace this method."""
        return True

    def ballot(self, above: int = 0) -> int:
        """A new ballot: higher than all that this coordinator has issued, and than `above`."""
        self.last = max(16 * self.key.now + self.ahead, (above >> 8) + 1, self.last + 1)
        return self.last << 8 | self.number

    # --- one register

    def change(self, register: Register, judge: Judge, above: int = 0) -> Steps[tuple[Answer, Reading]]:
        """Prepare, judge, accept, with a ballot higher than `above`; repeat until a majority accepts. Returns (the
        judge's answer, the reading it judged). By then the Put is chosen, or, for any other answer, the value read.
        Raises Lost if a purge may have hidden the outcome of a Put."""
        key, me = self.key, next(self.key.changes)
        sent: tuple[Answer, Reading] | None = None
        first = last = 0  # the ballots under which a Put was sent
        while True:
            yield
            under = self.ballot(max(above, *register.promised))
            one, other = self.key.rng.choice(MAJORITIES)
            register.promised[one] = register.promised[other] = under
            best, chosen = _newer(register.held[one], register.held[other])
            if sent and key.floor >= first:
                raise Lost
            if sent and me in best.changes:  # another coordinator has read the Put and accepted it again
                answer, reading = sent
                held = best._replace(ballot=under)
            else:
                reading = Reading(best.value, best.ballot, key.floor, under)
                answer = judge(reading)
                held = best._replace(ballot=under)
                chosen = chosen and (not sent or best.ballot > last)
                if isinstance(answer, Put):
                    sent, first, last, chosen = (answer, reading), first or under, under, False
                    held = Held(under, answer.value, best.changes | {me})
            if chosen or not (self.heeds("chosen") or isinstance(answer, Put)):
                return answer, reading
            yield
            if self._accept(register, held):
                if isinstance(answer, Put):
                    key.story.event(self.name, f"{register.name} := {answer.value}")
                return answer, reading

    def _accept(self, register: Register, held: Held) -> bool:
        """Send an accept to all owners. Returns whether a majority accepts at once. The share `key.late` of the accepts
        is queued in `key.under_way` instead."""
        taken = 0
        for owner in OWNERS:
            if self.key.late and self.key.rng.random() < self.key.late:
                self.key.under_way.append((register, owner, held))
            else:
                taken += register.accept(owner, held)
        return taken >= 2

    def read(self, register: Register) -> Steps[Reading]:
        """The chosen value. If two random owners agree, it is read without a promise, and `under` is the value's
        ballot. Otherwise a full round of `change` has it chosen first."""
        yield
        one, other = self.key.rng.choice(MAJORITIES)
        best, chosen = _newer(register.held[one], register.held[other])
        if chosen:
            return Reading(best.value, best.ballot, self.key.floor, best.ballot)
        _, reading = yield from self.change(register, lambda _: STANDS)
        return reading

    # --- one row of history

    def look(self, above: int) -> Steps[Reading]:
        """Read the head in order to change a row of history. The reading's ballot, `under`, is higher than `above`,
        which is the age of a row that `alter` found too young. With 0, half of the readings are plain reads."""
        if not above and self.key.rng.random() < 0.5:
            return (yield from self.read(self.key.head))
        _, reading = yield from self.change(self.key.head, lambda _: STANDS, above)
        return reading

    def alter(self, name: int, head: Reading, judge: Judge) -> Steps[tuple[Answer, Reading]]:
        """Change the row `name` as `judge` decides, on the basis of the reading `head`. Returns (answer, the row as
        read).

        The row is too young if its age is not below the ballot of that reading. Then nothing is written, and in place
        of the Put the answer is that age, an int: the caller must read the head again, above it.
        """

        def judge_age(row: Reading) -> Answer:
            """The answer of `judge`, but the row's age in place of a Put if the row is too young."""
            answer = judge(row)
            if isinstance(answer, Put) and row.age >= head.under and self.heeds("age"):
                self.key.story.safeguards["row too young"] += 1
                return row.age
            return answer

        return (
            yield from self.change(self.key.row(name), judge_age, head.under if self.heeds("above") else 0)
        )

    def keep(self, version: Version, head: Reading) -> Steps[Answer]:
        """Copy the version that was read in the head into history. Returns the Put; STANDS if the copy was there
        already; or, if the row is not older than the reading `head`, the ballot above which the head must be read
        again."""
        copy = version._replace(kept=False)
        answer, _ = yield from self.alter(
            version.row, head, lambda row: STANDS if row.value == copy else Put(copy)
        )
        return answer

    # --- writing

    def write(self, *, marker: bool = False, null: bool = False) -> Steps[Version]:
        """Make a new version current, and return it: a put, or a delete, whose version is a marker. `null`: versioning
        is suspended. The former version is kept in history, unless both are null versions."""
        mine = self.writing = Version(self.ballot(), marker, null)
        kept: Version | None = None
        above = 0

        def judge(head: Reading) -> Answer:
            """Put `mine` into the head, or name what must come first: "settle" it, "renew" the place, or "keep" its
            version."""
            there = head.value
            if isinstance(there, Unsettled):
                return "settle"
            if mine.place <= head.age and self.heeds("place"):
                return "renew"
            goes = there is None or there.kept or there == kept or (null and there.null)
            return Put(mine) if goes or not self.heeds("keep") else "keep"

        while True:
            answer, head = yield from self.change(self.key.head, judge, above)
            if answer == "settle":
                yield from self.settle()
            elif answer == "renew":
                self.key.story.safeguards["place renewed"] += 1
                mine = self.writing = mine._replace(place=self.ballot(head.age))
            elif answer == "keep":
                assert isinstance(head.value, Version)
                done = yield from self.keep(head.value, head)
                if isinstance(done, int):
                    above = done
                else:
                    kept = head.value
            else:
                return mine

    def tidy(self, mine: Version) -> Steps[None]:
        """Finish the write of `mine` after its answer, if the head still holds it unchanged. A delete marker moves to
        history, so that a deleted key has no head. A null version in history is removed after the one in the head has
        replaced it."""
        above = 0
        while mine.marker or mine.null:
            head = yield from self.look(above)
            if head.value != mine:
                return
            if mine.marker:
                done = yield from self.keep(mine, head)
            else:
                replaced = partial(_judge_replaced, mine)
                done, _ = yield from self.alter(NULL, head, replaced)
            if not isinstance(done, int):
                break
            above = done
        if mine.marker:
            yield from self.change(self.key.head, partial(_replace, mine, None))

    def upkeep(self) -> Steps[None]:
        """Finish what a dead coordinator has left undone, according to one owner's copy of the head, which may be out of
        date."""
        there = self.key.rng.choice(self.key.head.held).value
        if isinstance(there, Unsettled):
            yield from self.settle()
        elif there is not None:
            yield from self.tidy(there)
            yield from self.note_copy(there)

    def note_copy(self, mine: Version) -> Steps[None]:
        """If `mine` is still in the head and has a row in history, bring that row up to date and mark the head as kept.
        Gives up if the row is too young (`alter`)."""
        head = yield from self.look(0)
        if head.value == mine and (yield from self.read(self.key.row(mine.row))).value is not None:
            done = yield from self.keep(mine, head)
            if not isinstance(done, int):
                yield from self.change(self.key.head, partial(_replace, mine, mine._replace(kept=True)))

    def retag(self, name: int, tag: int) -> Steps[bool]:
        """Change the tags of the version whose row is `name`. For the current version this makes its row in history out
        of date. Returns False if there is no such version, or if it is a delete marker."""
        above = 0
        while True:
            head = yield from self.look(above)
            there = head.value
            if isinstance(there, Unsettled):
                yield from self.settle()
            elif there is not None and there.row == name:
                retagged = there._replace(tag=tag, kept=False)
                if there.marker:
                    return False
                answer, _ = yield from self.change(self.key.head, partial(_replace, there, retagged))
                if answer != OTHER:
                    return True
            else:
                answer, row = yield from self.alter(name, head, partial(_judge_retag, tag))
                if isinstance(answer, int):
                    above = answer
                elif isinstance(row.value, Version):
                    return not row.value.marker
                elif (yield from self.is_absent(name, head)):
                    return False

    # --- removing

    def remove(self, name: int) -> Steps[None]:
        """Remove the version whose row is `name` for good, if it exists. If it was current, the newest remaining one
        takes over (`settle`)."""
        above = 0
        while True:
            head = yield from self.look(above)
            there = head.value
            if isinstance(there, Unsettled):
                yield from self.settle()
            elif there is not None and there.row == name:
                if (yield from self._remove_current(there, there)):
                    return
            else:
                answer, row = yield from self.alter(name, head, partial(_judge_removal, there is None))
                if answer == "current":
                    assert isinstance(row.value, Version)
                    if (yield from self._remove_current(None, row.value)):
                        return
                elif isinstance(answer, int):
                    above = answer
                else:
                    return

    def _remove_current(self, there: Version | None, gone: Version) -> Steps[bool]:
        """Remove the current version `gone`: make the head unsettled, then settle it. Returns False, without a change,
        if the head no longer holds `there`. `there` is `gone` itself, or None if `gone` is a delete marker in
        history."""
        unsettled = Unsettled(self.ballot(), gone)
        answer, _ = yield from self.change(self.key.head, partial(_replace, there, unsettled))
        if answer != OTHER:
            yield from self.settle()
        return answer != OTHER

    def settle(self) -> Steps[None]:
        """If the head is unsettled, finish the removal and make the newest remaining version current. If that is a
        delete marker, or none remains, the head becomes empty."""
        above = 0
        while True:
            head = yield from self.look(above)
            unsettled = head.value
            if not isinstance(unsettled, Unsettled):
                return
            if self.heeds("finish"):
                answer, _ = yield from self.alter(unsettled.gone.row, head, partial(_judge_gone, head))
                if isinstance(answer, int):
                    above = answer
                    continue
            newest = max((yield from self.rows()), default=None)
            if newest is not None and self.heeds("claim"):
                answer, _ = yield from self.alter(newest.row, head, partial(_judge_claim, newest, head))
                if answer == OTHER:
                    self.key.story.safeguards["row changed first"] += 1
                    continue
            current = None if newest is None or newest.marker else newest._replace(kept=True)
            answer, _ = yield from self.change(
                self.key.head, partial(self._judge_settled, unsettled, current)
            )
            if answer == OTHER:
                self.key.story.safeguards["settled by another"] += 1

    def _judge_settled(self, unsettled: Unsettled, current: Version | None, head: Reading) -> Answer:
        """Write `current` if the head still holds the removal `unsettled`. Otherwise answer OTHER."""
        same = head.value == unsettled or (not self.heeds("token") and isinstance(head.value, Unsettled))
        return Put(current) if same else OTHER

    # --- reading

    def current(self) -> Steps[Version | None]:
        """The current version; None if there is none, or if it is a delete marker. Settles an unsettled head first."""
        head = yield from self.settled()
        return None if head is None or head.marker else head

    def find(self, name: int) -> Steps[Version | None]:
        """One version, by the name of its row; None if it does not exist. Settles an unsettled head first."""
        while True:
            head = yield from self.read(self.key.head)
            if isinstance(head.value, Unsettled):
                yield from self.settle()
            elif head.value is not None and head.value.row == name:
                return head.value._replace(kept=False)
            else:
                row = yield from self.read(self.key.row(name))
                if row.value is not None or (yield from self.is_absent(name, head)):
                    assert not isinstance(row.value, Unsettled)
                    return row.value

    def versions(self) -> Steps[list[Version]]:
        """All versions, newest first. Settles an unsettled head first. The version in the head replaces its own row in
        history, or that of an older null version. If there is no head, the newest version must be a delete marker;
        otherwise the key has changed meanwhile, and is read again."""
        while True:
            head, rows = yield from self.head_first(self.settled(), self.rows())
            found = {version.row: version for version in rows}
            if head is not None:
                found[head.row] = head
            versions = sorted(found.values(), reverse=True)
            if head is not None or not versions or versions[0].marker:
                return versions

    def is_dead(self, version: Version) -> Steps[bool]:
        """For garbage collection: whether a version whose writer has ended is gone for good. The head is accepted anew,
        so that no late accept changes it afterwards. False while the head is unsettled."""
        anew = self.change(self.key.head, lambda head: Put(head.value))
        (_, head), rows = yield from self.head_first(anew, self.rows((version.place, NULL)))
        if isinstance(head.value, Unsettled):
            return False
        return all(one is None or one.place != version.place for one in (head.value, *rows))

    def head_first[T, U](self, head: Steps[T], history: Steps[U]) -> Steps[tuple[T, U]]:
        """Run the steps `head`, then `history`, and return both results. In the reverse order a version could move
        between head and history unseen."""
        if not self.heeds("order"):
            rows = yield from history
            return (yield from head), rows
        there = yield from head
        return there, (yield from history)

    def settled(self) -> Steps[Version | None]:
        """Settle the head if it is unsettled, and return its version with `kept` cleared; None if there is none."""
        while True:
            head = yield from self.read(self.key.head)
            if head.value is None or isinstance(head.value, Version):
                return head.value and head.value._replace(kept=False)
            yield from self.settle()

    def rows(self, names: Iterable[int] | None = None) -> Steps[list[Version]]:
        """The versions in these rows of history, or in all of them. The rows are read in random order."""
        found = []
        names = sorted(self.key.history if names is None else names)
        for name in self.key.rng.sample(names, len(names)):
            row = yield from self.read(self.key.row(name))
            if isinstance(row.value, Version):
                found.append(row.value)
        return found

    def is_absent(self, name: int, head: Reading) -> Steps[bool]:
        """Confirm that version `name` does not exist, after neither the reading `head` nor history had it. Always True,
        except for NULL: between the two reads a new null version may have entered the head, and the former one's row
        been removed. So the head is read again. False means that it has changed, and the caller must retry."""
        if name != NULL:
            return True
        self.key.story.safeguards["absence confirmed"] += 1
        again = yield from self.read(self.key.head)
        return again.ballot == head.ballot


def _newer(one: Held, other: Held) -> tuple[Held, bool]:
    """The one with the higher ballot, and whether the ballots are equal."""
    return (one if one.ballot >= other.ballot else other), one.ballot == other.ballot


# --- judges


def _replace(there: Value, by: Value, head: Reading) -> Answer:
    """Judges the head: replace it by `by` if it still holds `there`. Otherwise answer OTHER."""
    return Put(by) if head.value == there else OTHER


def _judge_replaced(mine: Version, row: Reading) -> Answer:
    """Judges the row of null versions while `mine` is in the head: delete any other version. A copy of `mine` stays
    there, and is updated: the head may be marked as kept, and another coordinator or a collector may rely on the row."""
    copy = mine._replace(kept=False)
    if not isinstance(row.value, Version) or row.value == copy:
        return STANDS
    return Put(copy if row.value.place == mine.place else None)


def _judge_retag(tag: int, row: Reading) -> Answer:
    """Judges a row of history: give its version other tags, unless there is none or it is a delete marker."""
    if not isinstance(row.value, Version) or row.value.marker:
        return STANDS
    return Put(row.value._replace(tag=tag))


def _judge_removal(deleted: bool, row: Reading) -> Answer:
    """Judges the row of a version that the head does not hold: delete it, or answer STANDS if it is empty. `deleted`:
    there is no head, so a delete marker in the row may be the current version; the answer for it is "current"."""
    if not isinstance(row.value, Version):
        return STANDS
    return "current" if deleted and row.value.marker else Put(None)


def _judge_gone(head: Reading, row: Reading) -> Answer:
    """Judges the row of a version that was removed from the head: write a tombstone, unless the row is empty and its
    tombstone or purge floor is newer than the head. The tombstone also keeps late copies out."""
    return STANDS if row.value is None and row.age > head.ballot else Put(None)


def _judge_claim(newest: Version, head: Reading, row: Reading) -> Answer:
    """Judges the row of the newest remaining version: claim it, by accepting the same value anew. Answers OTHER if the
    row holds something else, and STANDS if its ballot is above the head's already."""
    if row.value != newest:
        return OTHER
    return STANDS if row.ballot > head.ballot else Put(newest)
