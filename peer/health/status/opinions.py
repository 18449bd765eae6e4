"""Compares the peers' views of who is alive, and names the likely network fault if they disagree. No I/O.

There is one `View` record for each peer. Its field `believes` lists the members that the peer's gossip does not believe
alive, each with its state, or is None if the peer did not report that. Its field `answers` says whether the peer has
answered just now. A member is *gone* if it is neither alive nor suspect.

BELIEF-1  Only views that were reported are compared. The view of a peer that does not answer is unknown.
BELIEF-2  The peers agree only if no two of them believe different things about a third. A peer's belief about itself
    does not count.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from peer.base.reports.beliefs import STATES, belief, no_opinion, sides
from peer.base.reports.node_status import DOWN_WORDS, LIVING
from peer.base.words import names

if TYPE_CHECKING:
    from peer.base.reports.beliefs import Sides
    from peer.base.reports.records import Member, Opinion, State, View, Views

SENTENCES_MOST: Final = 4


def with_opinion(members: list[Member], views: list[View]) -> Views:
    """The record of these views, with the result of their comparison."""
    return {"members": members, "views": views, "opinion": _compare(members, views)}


def _compare(members: Sequence[Member], views: Sequence[View]) -> Opinion:
    reporting = {view["id"]: view for view in views if view["believes"] is not None}
    if not members or not reporting:
        return no_opinion()
    # This runs every second, so only the few members that some view lists are compared.
    doubted = {member for view in reporting.values() for member in view["believes"] or ()}
    prevailing: dict[str, State] = {}  # by member, what most peers believe
    disputed = []
    for member in members:
        if member["id"] in doubted and (beliefs := sides(reporting.values(), member["id"])):
            prevailing[member["id"]] = beliefs[-1][0]
            if len(beliefs) > 1:
                disputed.append(member)
        elif any(reporter != member["id"] for reporter in reporting):  # another peer has no doubt about it
            prevailing[member["id"]] = "alive"
    if disputed:
        sentences = _shorten(list(_describe_disputes(disputed, reporting, prevailing, len(members) - 1)))
    else:
        sentences = [_describe_agreement(members, reporting.values(), prevailing)]
    sentences += _describe_unusual_answers(views, prevailing)
    if 2 * len(reporting) <= len(members) and len(members) > 2:
        sentences.append(
            f"only {len(reporting)} of {len(members)} report: perhaps these are cut off from the rest"
        )
    return {"agree": not disputed, "sentences": sentences, "usual": prevailing}


def _describe_agreement(
    members: Sequence[Member], reporting: Collection[View], prevailing: Mapping[str, State]
) -> str:
    # A peer that reports is alive, even if no other peer reports on it.
    states = Counter(prevailing.get(member["id"], "alive") for member in members)
    counts = ", ".join(f"{states[state]} {_state_text(state)}" for state in STATES if states[state])
    if len(reporting) == 1:
        return f"only {_names(reporting)} reports: {counts}"
    subject = "peers" if len(reporting) == len(members) else "peers that report"
    not_alive = [member for member in members if prevailing.get(member["id"], "alive") != "alive"]
    return f"all {len(reporting)} {subject} agree: {counts}" + (
        f" ({_names(not_alive)})" if not_alive else ""
    )


def _describe_unusual_answers(views: Sequence[View], prevailing: Mapping[str, State]) -> Iterator[str]:
    """Name the peers that did not report their beliefs, and those that did although they count as dead or left."""
    without_view = [view for view in views if view["believes"] is None]
    if silent := [
        view for view in without_view if prevailing.get(view["id"]) in LIVING and not view.get("answers")
    ]:
        yield f"no answer from {_names(silent)}, but most do not consider {'them' if len(silent) > 1 else 'it'} gone yet"
    gone = [view for view in views if prevailing.get(view["id"]) in ("dead", "left")]
    if returning := [view for view in gone if view["believes"] is not None]:
        yield f"{_names(returning)} answered just now, though considered gone: perhaps coming back"


def _shorten(sentences: list[str]) -> list[str]:
    if len(sentences) <= SENTENCES_MOST:
        return sentences or ["views differ"]
    return [*sentences[: SENTENCES_MOST - 1], f"and {len(sentences) - SENTENCES_MOST + 1} more differences"]


def _describe_disputes(
    disputed: Sequence[Member],
    reporting: Mapping[str, View],
    prevailing: Mapping[str, State],
    other_count: int,
) -> Iterator[str]:
    """A sentence for each disagreement. A peer that is cut off causes many at once, so it gets a single sentence."""
    unreached = {id: _count_unreached(view, prevailing) for id, view in reporting.items()}
    cut_off = [id for id, count in unreached.items() if count >= 2 and 2 * count > other_count]
    if 2 * len(cut_off) >= len(reporting):  # then it is not clear which side is cut off
        cut_off = []
    for id in cut_off:
        yield (
            f"{reporting[id]['name']} considers {unreached[id]} of {other_count} others gone, but most peers do not:"
            " it seems to be cut off"
        )
    connected = [view for id, view in reporting.items() if id not in cut_off]
    named_links: set[frozenset[str]] = set()
    for member in disputed:
        beliefs = sides(connected, member["id"])
        if any(state != prevailing[member["id"]] for state, _ in beliefs):
            yield from _describe_dispute(member, reporting.get(member["id"]), beliefs, named_links)


def _count_unreached(view: View, prevailing: Mapping[str, State]) -> int:
    """How many members this peer considers gone although most believe them alive."""
    doubted = view["believes"] or ()
    return sum(
        prevailing.get(member) == "alive" and belief(view, member) not in (None, *LIVING)
        for member in doubted
    )


def _describe_dispute(
    member: Member, own_view: View | None, beliefs: Sides, named_links: set[frozenset[str]]
) -> Iterator[str]:
    """State the beliefs about one member, and their likely cause. A broken link shows up as a dispute about each of its
    ends, so it is added to `named_links` and mentioned only once."""
    name, (rare_state, minority) = member["name"], beliefs[0]
    clauses = [
        f"{_names(minority)} {'consider' if len(minority) > 1 else 'considers'} {name} {_state_text(rare_state)}"
    ]
    for state, holders in beliefs[1:]:
        is_largest_group = state == beliefs[-1][0] and len(holders) > 1
        clauses.append(
            f"{f'the other {len(holders)}' if is_largest_group else _names(holders)} {_state_text(state)}"
        )
    text, states = ", ".join(clauses), {state for state, _ in beliefs}
    if len(minority) == 1 and rare_state not in LIVING and own_view is not None:
        reverse, link = belief(own_view, minority[0]["id"]), frozenset({member["id"], minority[0]["id"]})
        if reverse in LIVING:
            yield f"{text}; {name} considers {_names(minority)} {reverse}: a one-way network fault?"
        elif link not in named_links:
            named_links.add(link)
            pair = f"{_names(minority)} and {name}"
            yield f"{pair} consider each other gone, the others do not: is the link between them broken?"
    elif states <= set(LIVING):
        yield f"{text}: a suspicion, to be confirmed or refuted within seconds"
    elif "suspect" in states and "alive" not in states:
        yield f"{text}: the news of its death is still spreading"
    elif rare_state == "alive" and len(minority) == 1:
        yield f"{text}: only it still hears of {name}, or the news has not reached it"
    else:
        yield text


def _state_text(state: State) -> str:
    return DOWN_WORDS.get(state, state)


def _names(members: Collection[Member]) -> str:
    return names([member["name"] for member in members])
