"""A few lines about a peer, a machine or a disk, and the entries of the journal that concern it. Pure."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from rich.text import Text

from peer.base.reports.beliefs import sides
from peer.base.reports.node_status import DOWN_WORDS, free_bytes
from peer.base.words import names, rate_text, used_text
from tui.clean import clean
from tui.journal import Entry
from tui.members.rates import Rates, operations_text, rates_of, total
from tui.model import LOOKS, Peer, share_words, size_words
from tui.state import State
from tui.widgets.spark import bar

if TYPE_CHECKING:
    from peer.base.reports.records import Views

LABEL = 11
BAR = 10
ADDRESSES = {"S3": "s3_url", "API": "api_url", "peers": "peer_address"}


def summary_of(peer: Peer, state: State, *, unicode: bool) -> list[Text]:
    """A line for each subject about which something is known. A machine has its sums, and then a line for each disk."""
    members, rates = peer.members or (peer,), rates_of(peer, state.node_rates)
    facts = {
        "problem": _problems(members),
        "addresses": Text(_addresses(peer)),
        "space": _space(peer, unicode=unicode),
        "requests": Text(_requests(rates)),
        "operations": Text(operations_text(rates)),
        "disk": Text(_disk_activity(rates)),
        "gossip": _opinions(members, state.views),
    }
    if peer.kind == "disk":
        facts = {"problem": facts["problem"], "peer": Text("none: this disk is not part of the ring")}
    lines = [
        Text.assemble((label.ljust(LABEL), "bright_black"), text) for label, text in facts.items() if text
    ]
    return [*lines, Text(), *_disks(peer.members, unicode=unicode)]


def _disks(members: Sequence[Peer], *, unicode: bool) -> list[Text]:
    paths = [clean(member.path or member.name, unicode=unicode) for member in members]
    width = max(map(len, paths), default=0)
    lines = []
    for path, member in zip(paths, members, strict=True):
        look = member.look
        line = Text.assemble((look.sign(unicode), look.colour), f" {path:<{width}} ")
        lines.append(line + (_space(member, unicode=unicode) or Text(clean(look.word), look.colour)))
    return lines


def _addresses(peer: Peer) -> str:
    known = {label: peer.node.get(field) for label, field in ADDRESSES.items()}
    parts = [f"{label} {str(address).removeprefix('http://')}" for label, address in known.items() if address]
    return clean("  ".join(parts))


def _space(peer: Peer, *, unicode: bool) -> Text:
    if (part := peer.used_part) is None:
        return Text()
    words = f" {used_text(peer.node.get('used_bytes'))} used, {size_words(free_bytes(peer.node))} free"
    if share := peer.node.get("share"):
        words += f", {share_words(share)} of all copies"
    return Text.assemble((bar(part, BAR, unicode=unicode), peer.colour), words)


def _problems(members: Sequence[Peer]) -> Text:
    problems = []
    for member in members:
        if (disk := member.node.get("disk")) and disk["problem"]:
            problems.append(Text(clean(f"{disk['path']}: {disk['problem']}"), member.look.colour))
    return Text("; ").join(problems)


def _requests(rates: Rates) -> str:
    if (served := total(rates, "all")) is None:
        return ""
    errors = rate_text(total(rates, "errors") or 0)
    bytes_in, bytes_out = size_words(total(rates, "bytes_in")), size_words(total(rates, "bytes_out"))
    return f"{rate_text(served)}/s, {errors} errors/s, {bytes_in}/s in, {bytes_out}/s out"


def _disk_activity(rates: Rates) -> str:
    if (syncs := total(rates, "syncs")) is None:
        return ""
    read, written = size_words(total(rates, "disk_read")), size_words(total(rates, "disk_written"))
    return f"{read}/s read, {written}/s written, {rate_text(syncs)} syncs/s"


def _opinions(members: Sequence[Peer], views: Views | None) -> Text:
    """Who doubts that the members are alive. Empty if no other peer has reported its view."""
    all_views = views["views"] if views else []
    opinions = [(member, *side) for member in members for side in sides(all_views, member.id)]
    doubts = []
    for member, belief, observers in opinions:
        if belief != "alive":
            who = names([view["name"] for view in observers])
            verb = "considers" if len(observers) == 1 else "consider"
            whom = "it" if len(members) == 1 else member.name
            doubts.append(
                Text(clean(f"{who} {verb} {whom} {DOWN_WORDS.get(belief, belief)}"), LOOKS[belief].colour)
            )
    if opinions and not doubts:
        return Text("no peer suspects it")
    return Text("; ").join(doubts)


def events_of(peer: Peer, journal: Iterable[Entry]) -> list[Entry]:
    """The entries about the peer, or the peers of a machine, and their own entries that are about nobody else."""
    own = {member.name for member in peer.members or (peer,)}
    entries = []
    for entry in journal:
        if entry.kind == "ring":
            subjects = [change.partition(" ")[0] for change in entry.ring_changes]
        else:
            subjects = [entry.about or entry.node]
        if own.intersection(subjects):
            entries.append(entry)
    return entries
