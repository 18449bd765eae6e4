"""The state of the cluster in words, as the peers report it: a title, four answers, remedies. Pure.

A peer of an older version reports no summary. Then there are no answers, and the remedies are looked up by health code.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from peer.base.remedies import REMEDIES, remedy
from tui.fields import Json, as_line, as_list, as_mapping


@dataclass(frozen=True, slots=True)
class Answer:
    """One question with its answer and the reason. `look`: fine, mind (worth attention) or act."""

    question: str
    answer: str
    because: str
    look: str


@dataclass(frozen=True, slots=True)
class Summary:
    """`title`, `sentence` and `answers` are empty if they were not reported. `remedies`: what to do, by health
    code, the most pressing first."""

    title: str
    sentence: str
    answers: tuple[Answer, ...]
    remedies: Mapping[str, str]


def summary_of(document: Json) -> Summary:
    """Parse the cluster's state in words from the answer of `GET /v1/cluster`. If the field `remedies` is missing, as
    with an older peer, the remedies are looked up by health code."""
    summary = as_mapping(document.get("summary"))
    answers = [
        Answer(*(as_line(one.get(key)) for key in ("question", "answer", "because", "look")))
        for one in map(as_mapping, as_list(summary.get("answers")))
    ]
    remedies = {
        as_line(one.get("code")): as_line(one.get("remedy"))
        for one in map(as_mapping, as_list(summary.get("remedies")))
    }
    if "remedies" not in summary:
        remedies = _looked_up(document)
    return Summary(as_line(summary.get("title")), as_line(summary.get("told")), tuple(answers), remedies)


def _looked_up(document: Json) -> dict[str, str]:
    """The remedies for the health codes in `reasons` and `warnings`, for a peer that reports none. Codes that are not
    in REMEDIES are left out."""
    peers: dict[str, list[str]] = {}
    for key in ("reasons", "warnings"):
        for one in map(as_mapping, as_list(document.get(key))):
            named = peers.setdefault(as_line(one.get("code")), [])
            if (name := as_line(one.get("node"))) and name not in named:
                named.append(name)
    return {code: remedy(code, peers[code]) for code in REMEDIES if code in peers}
