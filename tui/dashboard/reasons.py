"""What is wrong, whether copies are missing, and what to do about it, in the API's own sentences with their codes."""

from collections.abc import Sequence
from textwrap import wrap
from typing import TYPE_CHECKING, NamedTuple

from tui.clean import one_line
from tui.model import Cluster, colour_of
from tui.state import State

if TYPE_CHECKING:
    from peer.base.reports.records import Reason

MAX_REASONS = 4
MAX_REMEDIES = 2
ROOM = 12
INDENT = "  "
REDUNDANT_WARNING = "no_failures_tolerated"
"""This warning repeats the verdict's line, so it is left out unless it has a remedy of its own."""
Line = tuple[str, str]
"""Text that fits one row, and its style."""
Paragraph = list[Line]


class Account(NamedTuple):
    """The paragraphs to show, in the order of display. `hidden` is the number of reasons that were left out."""

    copies: Sequence[Paragraph] = ()
    reasons: Sequence[Paragraph] = ()
    remedies: Sequence[Paragraph] = ()
    hidden: int = 0

    def lines(self) -> list[Line]:
        more = [(f"{INDENT}and {self.hidden} more: atoll status", "bright_black")] if self.hidden else []
        return [line for part in (*self.copies, *self.reasons, more, *self.remedies) for line in part]

    def shorter(self) -> Account | None:
        """The account without its least important paragraph; None if only the first remedy is left."""
        if len(self.remedies) > 1:
            return self._replace(remedies=self.remedies[:-1])
        if len(self.copies) > 1 or (self.copies and len(self.reasons) <= 1):
            return self._replace(copies=self.copies[:-1])
        if self.reasons:
            return self._replace(reasons=self.reasons[:-1], hidden=self.hidden + 1)
        return None


def reason_lines(state: State, width: int, *, unicode: bool, room: int = ROOM) -> list[Line]:
    """Lines on what is wrong: the headline, redundancy, the first reasons and warnings, and the first remedies.

    No sentence is cut: what does not fit into `room` rows is left out. The first remedy always stays.

    If no peer answers, the lines instead name the first endpoints that were tried, and why they failed. If no
    more events will come, they only say why.
    """
    if state.refused:
        return _paragraph(state.refused, "red", width, INDENT)
    if state.outage is not None:
        failures = [
            _paragraph(f"{url}: {error}", "red", width, INDENT) for url, error in state.outage.failures
        ]
        return _fitted(Account(reasons=failures), room)
    if (cluster := state.cluster) is None:
        return []
    reasons = [_reason(reason, cluster.look.colour, width) for reason in cluster.record["reasons"]]
    reasons += [
        _reason(warning, "yellow", width)
        for warning in cluster.record["warnings"]
        if warning["code"] != REDUNDANT_WARNING or "remedy" in warning
    ]
    arrow = "\N{RIGHTWARDS ARROW}" if unicode else "->"
    later = {remedy["remedy"] for remedy in cluster.summary["remedies"][1:]}
    advice = sorted(cluster.summary["advice"], key=later.__contains__)  # a pause must not be crowded out
    remedies = [_paragraph(remedy, "bold", width, f"{arrow} ") for remedy in advice[:MAX_REMEDIES]]
    lines = _fitted(Account(_copies(cluster, width, has_fault=bool(reasons)), reasons, remedies), room)
    coding = cluster.record.get("coding")
    offer = _paragraph(coding.get("offer", ""), "bright_black", width) if coding else []
    return lines + offer if len(lines) + len(offer) <= room else lines


def _fitted(account: Account, room: int) -> list[Line]:
    hidden = max(0, len(account.reasons) - MAX_REASONS)
    account = account._replace(reasons=account.reasons[:MAX_REASONS], hidden=hidden)
    while len(account.lines()) > room and (shorter := account.shorter()):
        account = shorter
    return account.lines()


def _copies(cluster: Cluster, width: int, *, has_fault: bool) -> list[Paragraph]:
    """The API's sentences on whether all copies and fragments exist, after the headline if a machine has a fault."""
    sentences = []
    if has_fault and "machines" in cluster.record:
        sentences.append(("{title}. {told}".format_map(cluster.summary), "bold"))
    redundancy = cluster.record["redundancy"]
    sentences.append((redundancy["message"], "green" if redundancy.get("whole") else "yellow"))
    if coding := cluster.record.get("coding"):
        sentences.append((coding["message"], colour_of(coding["look"])))
    return [_paragraph(text, style, width) for text, style in sentences]


def _reason(reason: Reason, style: str, width: int) -> Paragraph:
    code = f" ({reason['code']})" if reason["code"] else ""
    return _paragraph((reason["message"] + code).strip() or "no reason given", style, width, INDENT)


def _paragraph(text: str, style: str, width: int, mark: str = "") -> Paragraph:
    """`mark` stands before the first row, and the others are indented as far."""
    indent = " " * len(mark)
    rows = wrap(one_line(text), width, initial_indent=mark, subsequent_indent=indent, break_on_hyphens=False)
    return [(row, style) for row in rows]
