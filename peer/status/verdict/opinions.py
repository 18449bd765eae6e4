"""Judges whether the peers agree on who is alive, and which fault is likely if they do not. Pure.

BELIEF-1  Only opinions that were reported are compared. The opinions of a peer that does not answer are unknown.
BELIEF-2  All are said to agree only if no two opinions of one peer differ. A peer's opinion of itself does not count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from peer.base.words import names
from peer.status.node_status import DOWN_WORDS, LIVING

if TYPE_CHECKING:
    from peer.reports.records import Member, Opinion, State, View, Views

    Sides = list[tuple[State, list[View]]]
    """Each opinion about one member with those that hold it, the rarest first."""

STATES: Final[Sequence[State]] = ("alive", "suspect", "dead", "left", "unknown")
"""The best first."""
SENTENCES_MOST: Final = 4


def judged(views: Views) -> Views:
    """The views with their `opinion`. One that they have already is kept."""
    return views if "opinion" in views else {**views, "opinion": _opinion(views["members"], views["views"])}


def belief(view: View, member: str) -> State | None:
    """The state in which a peer believes `member` to be; None for itself, or if its view is unknown."""
    if view["believes"] is None or member == view["id"]:
        return None
    if (state := view["believes"].get(member)) is None:
        return "alive"
    return state if state in STATES else "unknown"


def sides(views: Collection[View], member: str) -> Sides:
    """Who believes what of a member. Of two opinions that are equally rare, the worse comes first."""
    found: dict[State, list[View]] = {}
    for view in views:
        if state := belief(view, member):
            found.setdefault(state, []).append(view)
    return sorted(found.items(), key=lambda side: (len(side[1]), -STATES.index(side[0])))


def _opinion(members: Sequence[Member], views: Sequence[View]) -> Opinion:
    reporting = {view["id"]: view for view in views if view["believes"] is not None}
    if not members or not reporting:
        return {"agree": None, "sentences": ["no peer has reported its view yet"], "usual": {}}
    # A peer does this every second, so it compares opinions only about the few members that somebody doubts.
    doubted = {member for view in reporting.values() for member in view["believes"] or ()}
    usual: dict[str, State] = {}
    disputed = []
    for member in members:
        if member["id"] in doubted and (found := sides(reporting.values(), member["id"])):
            usual[member["id"]] = found[-1][0]
            disputed += [member] if found[1:] else []
        elif len(reporting) > (member["id"] in reporting):
            usual[member["id"]] = "alive"
    if disputed:
        sentences = _bounded(list(_disputes(disputed, reporting, usual, len(members) - 1)))
    else:
        sentences = [_agreement(members, reporting.values(), usual)]
    sentences += _silences(views, usual)
    if 2 * len(reporting) <= len(members) and len(members) > 2:
        sentences.append(
            f"only {len(reporting)} of {len(members)} report: perhaps these are cut off from the rest"
        )
    return {"agree": not disputed, "sentences": sentences, "usual": usual}


def _agreement(members: Sequence[Member], reporting: Collection[View], usual: Mapping[str, State]) -> str:
    # A peer that reports is alive, even if no other peer reports on it.
    states = Counter(usual.get(member["id"], "alive") for member in members)
    parts = ", ".join(f"{states[state]} {_word(state)}" for state in STATES if states[state])
    if len(reporting) == 1:
        return f"only {_names(reporting)} reports: {parts}"
    which = "peers" if len(reporting) == len(members) else "peers that report"
    gone = [member for member in members if usual.get(member["id"], "alive") != "alive"]
    return f"all {len(reporting)} {which} agree: {parts}" + (f" ({_names(gone)})" if gone else "")


def _silences(views: Sequence[View], usual: Mapping[str, State]) -> Iterator[str]:
    """Sentences about missing views, and about peers that answer although they are considered gone."""
    silent = [view for view in views if view["believes"] is None]
    if missing := [view for view in silent if usual.get(view["id"]) in LIVING and not view.get("answers")]:
        them = "them" if missing[1:] else "it"
        yield f"no answer from {_names(missing)}, but most do not consider {them} gone yet"
    gone = [view for view in views if usual.get(view["id"]) in ("dead", "left")]
    if back := [view for view in gone if view["believes"] is not None]:
        yield f"{_names(back)} answered just now, though considered gone: perhaps coming back"
    if older := [view for view in silent if view.get("answers")]:
        yield f"no view reported by {_names(older)} (an older version?)"


def _bounded(sentences: list[str]) -> list[str]:
    if len(sentences) <= SENTENCES_MOST:
        return sentences or ["views differ"]
    return [*sentences[: SENTENCES_MOST - 1], f"and {len(sentences) - SENTENCES_MOST + 1} more differences"]


def _disputes(
    disputed: Sequence[Member], reporting: Mapping[str, View], usual: Mapping[str, State], others: int
) -> Iterator[str]:
    """A sentence for each difference. A peer that is cut off explains many at once, which are then left out."""
    lost = {one: _lost(view, usual) for one, view in reporting.items()}
    cut = [one for one, count in lost.items() if count >= 2 and 2 * count > others]
    if 2 * len(cut) >= len(reporting):
        cut = []
    for one in cut:
        yield (
            f"{reporting[one]['name']} considers {lost[one]} of {others} others gone, but most peers do not:"
            " it seems to be cut off"
        )
    rest = [view for one, view in reporting.items() if one not in cut]
    links: set[frozenset[str]] = set()
    for member in disputed:
        found = sides(rest, member["id"])
        if any(state != usual[member["id"]] for state, _ in found):
            yield from _dispute(member, reporting.get(member["id"]), found, links)


def _lost(view: View, usual: Mapping[str, State]) -> int:
    """How many members a peer considers gone that most believe alive."""
    doubts = view["believes"] or ()
    return sum(usual.get(one) == "alive" and belief(view, one) not in (None, *LIVING) for one in doubts)


def _dispute(member: Member, own: View | None, found: Sides, links: set[frozenset[str]]) -> Iterator[str]:
    """The opinions about one member, and their likely cause. `links`: the broken links that were named already."""
    name, (state, few) = member["name"], found[0]
    words = [f"{_names(few)} {'consider' if few[1:] else 'considers'} {name} {_word(state)}"]
    for other, views in found[1:]:
        most = other == found[-1][0] and len(views) > 1
        words.append(f"{f'the other {len(views)}' if most else _names(views)} {_word(other)}")
    told, states = ", ".join(words), {one for one, _ in found}
    if len(few) == 1 and state not in LIVING and own is not None:
        back, link = belief(own, few[0]["id"]), frozenset({member["id"], few[0]["id"]})
        if back in LIVING:
            yield f"{told}; {name} considers {_names(few)} {back}: a one-way network fault?"
        elif link not in links:
            links.add(link)
            yield f"{_names(few)} and {name} consider each other gone, the others do not: is the link between them broken?"
    elif states <= set(LIVING):
        yield f"{told}: a suspicion, to be confirmed or refuted within seconds"
    elif "suspect" in states and "alive" not in states:
        yield f"{told}: the news of its death is still spreading"
    elif state == "alive" and len(few) == 1:
        yield f"{told}: only it still hears of {name}, or the news has not reached it"
    else:
        yield told


def _word(state: State) -> str:
    return DOWN_WORDS.get(state, state)


def _names(members: Collection[Member]) -> str:
    return names([member["name"] for member in members])
