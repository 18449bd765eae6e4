"""Which peers consider each other alive: the answer of `GET /v1/cluster/views` as a matrix, and its differences in words.
Pure.

BELIEF-1  Only opinions that were reported are compared. The opinions of a peer that does not answer are unknown.
BELIEF-2  The page says that all agree only if no two opinions of one peer differ. A peer's opinion of itself does not count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from tui.fields import Json, as_float, as_list, as_mapping
from tui.model import LOOKS

STATES = ("alive", "suspect", "dead", "left", "unknown")
UP = frozenset({"alive", "suspect"})
SENTENCES_MOST = 4
NAMES_MOST = 4


@dataclass(frozen=True, slots=True)
class Observer:
    """One peer's view of the others.

    `believes` maps a member to its state, without the members that are considered alive; None if the view is unknown.
    `heard_s` is how long before its report the observer last heard from each member, in seconds.
    """

    id: str
    name: str
    answers: bool
    believes: Mapping[str, str] | None
    heard_s: Mapping[str, float]

    def opinion_of(self, member: str) -> str | None:
        """The state in which the observer believes `member` to be; None for itself, or if its view is unknown."""
        if self.believes is None or member == self.id:
            return None
        return self.believes.get(member, "alive")


@dataclass(frozen=True, slots=True)
class Beliefs:
    """`members` (id, name) in the order of the table. Each has a row as an observer and a column as the observed."""

    members: tuple[tuple[str, str], ...]
    observers: tuple[Observer, ...]

    @property
    def reporting(self) -> list[Observer]:
        """The observers whose view is known."""
        return [one for one in self.observers if one.believes is not None]

    def opinions(self, member: str) -> dict[str, list[Observer]]:
        """State -> the observers that believe `member` to be in it. The member itself and observers whose view is
        unknown are left out."""
        found: dict[str, list[Observer]] = {}
        for one in self.reporting:
            state = one.opinion_of(member)
            if state is not None:
                found.setdefault(state, []).append(one)
        return found


def beliefs_of(views: Json) -> Beliefs:
    """Parse the answer of `GET /v1/cluster/views`. Unknown keys are ignored; a state that is not in LOOKS counts as
    "unknown"."""
    members = tuple(
        (str(one.get("id") or ""), str(one.get("name") or one.get("id") or "?"))
        for one in map(as_mapping, as_list(views.get("members")))
    )
    views_by_id = {str(one.get("id") or ""): one for one in map(as_mapping, as_list(views.get("views")))}
    return Beliefs(
        members, tuple(_observer(member, name, views_by_id.get(member)) for member, name in members)
    )


def _observer(member: str, name: str, view: Json | None) -> Observer:
    """The Observer with the id `member`, from its entry `view` in the answer. Its `believes` is None if it did not
    answer or reported no view."""
    view = view or {}
    answers, believes = view.get("answers") is True, view.get("believes")
    if not answers or not isinstance(believes, Mapping):
        return Observer(member, name, answers, None, {})
    heard = {str(other): as_float(seconds) for other, seconds in as_mapping(view.get("heard_s")).items()}
    return Observer(
        member,
        name,
        answers,
        {
            str(other): state if isinstance(state, str) and state in LOOKS else "unknown"
            for other, state in believes.items()
        },
        {other: seconds for other, seconds in heard.items() if seconds is not None},
    )


@dataclass(frozen=True, slots=True)
class Differing:
    """Where opinions differ. `usual` is the state that most observers believe a member to be in."""

    usual: Mapping[str, str]
    odd: frozenset[tuple[str, str]]
    """(observer, observed) where the observer's opinion is not the usual one."""
    disputed: frozenset[str]
    """Members about which opinions differ."""


def differing(beliefs: Beliefs) -> Differing:
    """Find the usual state of each member, and the observers that deviate from it. The usual state is the one that most
    observers report; in a tie, the better one. A member has none if no other peer reports a view."""
    usual: dict[str, str] = {}
    odd: set[tuple[str, str]] = set()
    disputed: set[str] = set()
    for member, _ in beliefs.members:
        opinions = beliefs.opinions(member)
        if not opinions:
            continue
        usual[member] = max(opinions, key=lambda state: (len(opinions[state]), -_place(state)))
        if len(opinions) > 1:
            disputed.add(member)
            odd.update(
                (one.id, member) for state, ones in opinions.items() if state != usual[member] for one in ones
            )
    return Differing(usual, frozenset(odd), frozenset(disputed))


def _place(state: str) -> int:
    """The index of a state in STATES, where the best comes first. Any other state comes last."""
    return STATES.index(state) if state in STATES else len(STATES)


@dataclass(frozen=True, slots=True)
class Summary:
    """`agree`: None if no peer has reported its view. `sentences`: the most important first."""

    agree: bool | None
    sentences: tuple[str, ...]


def summary(beliefs: Beliefs, found: Differing) -> Summary:
    """Say whether the reported views agree. `found` is the result of `differing`.

    If they differ, at most SENTENCES_MOST sentences name the observers that deviate, and the fault if one is likely.
    Further sentences are about missing views, and about peers that answer although they are considered gone.
    """
    reporting = beliefs.reporting
    if not beliefs.members or not reporting:
        return Summary(None, ("no peer has reported its view yet",))
    sentences = [] if not found.disputed else _disputes(beliefs, found)
    if not sentences:
        sentences = [_agreement(beliefs, found)]
    silent = [one for one in beliefs.observers if one.believes is None]
    missing = [one.name for one in silent if found.usual.get(one.id) in UP and not one.answers]
    if missing:
        them = "it" if len(missing) == 1 else "them"
        sentences.append(f"no answer from {names(missing)}, but most do not consider {them} gone yet")
    ghosts = [one.name for one in reporting if found.usual.get(one.id) in ("dead", "left")]
    if ghosts:
        sentences.append(f"{names(ghosts)} answered just now, though considered gone: perhaps coming back")
    older = [one.name for one in silent if one.answers]
    if older:
        sentences.append(f"no view reported by {names(older)} (an older version?)")
    if 2 * len(reporting) <= len(beliefs.members) and len(beliefs.members) > 2:
        sentences.append(
            f"only {len(reporting)} of {len(beliefs.members)} report: perhaps these are cut off from the rest"
        )
    return Summary(not found.disputed, tuple(sentences))


def _agreement(beliefs: Beliefs, found: Differing) -> str:
    """One sentence for a cluster without differences: how many peers agree, and the states they report."""
    reporting, members = len(beliefs.reporting), len(beliefs.members)
    states = Counter(found.usual.get(member, "alive") for member, _ in beliefs.members)
    # A peer that reports is alive, even if no other peer reports on it.
    parts = ", ".join(f"{states[state]} {state}" for state in STATES if states[state])
    if reporting == 1:
        return f"only {beliefs.reporting[0].name} reports: {parts}"
    who = f"all {members} peers agree" if reporting == members else f"all {reporting} peers that report agree"
    gone = [name for member, name in beliefs.members if found.usual.get(member, "alive") != "alive"]
    return f"{who}: {parts}" + (f" ({names(gone)})" if gone else "")


# --- disagreement in words


def _disputes(beliefs: Beliefs, found: Differing) -> list[str]:
    """The differences as at most SENTENCES_MOST sentences. An observer that is cut off explains many at once: it comes
    first, and its differences are not listed one by one."""
    sentences: list[str] = []
    explained: set[str] = set()
    for one in _cut_off(beliefs, found):
        sentences.append(
            f"{one.name} considers {_lost(one, found)} of {len(beliefs.members) - 1} others gone, but most peers do not: "
            f"it seems to be cut off"
        )
        explained.add(one.id)
    by_id = {one.id: one for one in beliefs.observers}
    reported: set[frozenset[str]] = set()
    for member, _ in beliefs.members:
        if member not in found.disputed:
            continue
        opinions = {
            state: [one for one in ones if one.id not in explained]
            for state, ones in beliefs.opinions(member).items()
        }
        opinions = {state: ones for state, ones in opinions.items() if ones}
        if len(opinions) < 2 and (len(opinions) == 0 or next(iter(opinions)) == found.usual[member]):
            continue  # only observers that are cut off deviate
        sentence = _dispute(by_id[member], opinions, reported)
        if sentence:
            sentences.append(sentence)
    if len(sentences) > SENTENCES_MOST:
        rest = len(sentences) - SENTENCES_MOST + 1
        sentences = [
            *sentences[: SENTENCES_MOST - 1],
            f"and {rest} more differences: press d to see only these",
        ]
    return sentences or ["views differ"]


def _cut_off(beliefs: Beliefs, found: Differing) -> list[Observer]:
    """The observers that seem cut off: each has lost (`_lost`) at least two members, and more than half of the others.
    Empty unless they are a minority of the reporting observers."""
    reporting = beliefs.reporting
    cut = []
    for one in reporting:
        lost = _lost(one, found)
        if lost >= 2 and 2 * lost > len(beliefs.members) - 1:
            cut.append(one)
    return cut if 2 * len(cut) < len(reporting) else []


def _lost(one: Observer, found: Differing) -> int:
    """How many members the observer considers gone (neither alive nor suspect) although their usual state is "alive"."""
    return sum(
        (one.id, member) in found.odd and usual == "alive" and one.opinion_of(member) not in UP
        for member, usual in found.usual.items()
    )


def _dispute(
    subject: Observer, opinions: Mapping[str, Sequence[Observer]], reported: set[frozenset[str]]
) -> str:
    """One sentence on the differing opinions about the peer `subject`, with the cause if one is likely. `opinions` maps
    a state to the observers that believe `subject` to be in it.

    A broken link is assumed if one observer alone holds the rarest opinion, and it and `subject` consider each other
    gone. Each link is told only once: its pair of ids is added to `reported`, and a repetition returns "".
    """
    name = subject.name
    parts = sorted(opinions.items(), key=lambda item: (len(item[1]), -_place(item[0])))
    state, few = parts[0]
    if len(few) == 1 and state not in UP and subject.believes is not None:
        back = subject.opinion_of(few[0].id)
        pair = frozenset({subject.id, few[0].id})
        if back is not None and back not in UP:
            if pair in reported:
                return ""
            reported.add(pair)
            return f"{few[0].name} and {name} consider each other gone, the others do not: is the link between them broken?"
        return f"{_clauses(name, parts)}; {name} considers {few[0].name} {back}: a one-way network fault?"
    return _clauses(name, parts) + _guess(name, parts)


def _clauses(name: str, parts: Sequence[tuple[str, Sequence[Observer]]]) -> str:
    """The opinions about the peer `name` in words: "peer-3 considers peer-1 dead, the other 4 alive". `parts` are
    (state, observers), the smallest group first."""
    first_state, first = parts[0]
    verb = "considers" if len(first) == 1 else "consider"
    words = [f"{names([one.name for one in first])} {verb} {name} {first_state}"]
    for number, (state, ones) in enumerate(parts[1:], 1):
        last = number == len(parts) - 1
        who = names([one.name for one in ones]) if not last or len(ones) == 1 else f"the other {len(ones)}"
        words.append(f"{who} {state}")
    return ", ".join(words)


def _guess(name: str, parts: Sequence[tuple[str, Sequence[Observer]]]) -> str:
    """The likely cause of the differing opinions about `name`, after a colon; "" if no single cause is likely. `parts`
    are (state, observers), the smallest group first."""
    states = {found for found, _ in parts}
    if states <= {"alive", "suspect"}:
        return ": a suspicion, to be confirmed or refuted within seconds"
    if "suspect" in states and "alive" not in states:
        return ": the news of its death is still spreading"
    state, few = parts[0]
    if state == "alive" and len(few) == 1:
        return f": only it still hears of {name}, or the news has not reached it"
    return ""


def names(some: Iterable[str]) -> str:
    """The names as a list in words: "a", "a and b", "a, b, c and 5 more"; "nobody" if there are none."""
    some = list(some)
    if len(some) > NAMES_MOST:
        return f"{', '.join(some[: NAMES_MOST - 1])} and {len(some) - NAMES_MOST + 1} more"
    return " and ".join(filter(None, (", ".join(some[:-1]), some[-1]))) if some else "nobody"
