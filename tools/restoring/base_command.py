"""What `restore`, `ls` and `get` say first: the backup, the amounts, and the doubts."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime

from peer.backup.target.ciphers import Cipher
from peer.errors import NotFound
from tools.clikit.output import clean, count_text, size_text
from tools.clikit.progress import Steps
from tools.clikit.session import note
from tools.restoring.caveats import Caveat, CaveatKind, about_buckets, time_caveats
from tools.restoring.formatting import at_option, datetime_to_us, listed, when
from tools.restoring.lost_files import LostFiles
from tools.restoring.plan import Amount, Part, RestorePlan
from tools.restoring.source import Source
from tools.restoring.wording import caveat_text

BUCKETS_SHOWN = 20


class Survey:
    """Says what a backup has of a time, and collects the doubts about it."""

    _undeletes = False

    def __init__(self, source: Source, identities: Cipher | None, at: datetime | None) -> None:
        self._source = source
        self._marks = source.open(identities)
        at_us = None if at is None else datetime_to_us(at)
        self._claims = source.claims(at_us)
        self._claimed_us = self._claims.last_us if self._claims else 0
        self._plan = RestorePlan(
            source, at_us, self._claims, datetime_to_us(datetime.fromisoformat(self._marks.marker.created))
        )
        latest, self._future_us = source.latest_claim()
        if self._claims and latest:
            claim = latest if at_us is None else self._claims.selected
            self._claims = self._claims._replace(last_us=latest.time_us, selected=claim)
        tell(self._about())
        if at_us is not None and self._claims and at_us < self._claims.first_us:
            tell(f"warning: {caveat_text(caveat)}" for caveat in source.caveats)
            raise NotFound(
                f"that time is before the first complete copy, of {when(self._claims.first_us)}; "
                f"the earliest state is {at_option(self._earliest_us)}"
            )
        self._doubts = [*source.caveats, *time_caveats(at_us, self._claims, self._marks.pruned_us)]
        if at_us is not None and at_us != self._plan.cover.exact_us:
            self._doubt_interruption(at_us)
        self._faults: list[str] = []
        """What the target has lost or cannot read. Like doubts, they make the exit code 7."""
        self._lost = 0

    @property
    def _earliest_us(self) -> int:
        """The earliest --at."""
        return max(self._claims.first_us, self._marks.pruned_us) if self._claims else self._plan.covered_us

    def _doubt_interruption(self, at_us: int) -> None:
        if (span := self._source.interruption_at(at_us)) and Caveat(
            CaveatKind.INTERRUPTED, span
        ) not in self._doubts:
            self._doubts.append(Caveat(CaveatKind.INTERRUPTED, span))

    def prepare(self, named: tuple[str, str] | None, into: tuple[str, str] | None, tenant: str = "") -> None:
        """Count what is to be restored, and print it."""
        self._plan.tenant = tenant
        if named and self._plan.at_us == self._plan.cover.exact_for(named[0]):
            self._doubts = [caveat for caveat in self._doubts if caveat.kind is not CaveatKind.INTERRUPTED]
        self._doubt_losses(named)
        with Steps("counted") as steps:
            if named is None:
                self._plan.take_everything(lambda: steps.advance(1))
                if self._claims is not None:
                    self._doubts += [
                        Caveat(CaveatKind.LEFT_OUT, names=[what]) for what in self._claims.selected.left_out
                    ]
            else:
                try:
                    self._take(named, into, lambda: steps.advance(1))
                except NotFound as error:
                    if not self._lost:
                        tell(self._warnings())
                        raise
                    self._faults.append(f"by what is left at the target, {error}")
        if self._claims is not None:
            self._doubts += about_buckets(
                self._claims.selected, (part.scope.bucket for part in self._plan.parts)
            )
        tell(self._amounts())

    def _take(
        self, named: tuple[str, str], into: tuple[str, str] | None, counted: Callable[[], None]
    ) -> None:
        self._plan.add_named(*named, into, counted)

    def _doubt_losses(self, named: tuple[str, str] | None) -> None:
        with Steps("listed") as steps:
            scopes = self._plan.scopes_of(*named) if named else []
            shortfall = LostFiles(
                self._source,
                scopes,
                self._plan.at_us,
                self._claimed_us,
                lambda: steps.advance(1),
                with_past=self._undeletes,
            )
        tell(shortfall.lines())
        self._lost = shortfall.count
        self._plan.lost_areas, self._plan.lost_accounts = shortfall.areas, shortfall.accounts
        self._faults += shortfall.caveats()

    def _doubt_pruning(self) -> None:
        """Call it at the end: pruning may have overtaken the command."""
        at_us = self._plan.at_us
        if at_us is not None and self._marks.pruned_us <= at_us < (pruned_us := self._source.pruned_us()):
            self._doubts += time_caveats(at_us, self._claims, pruned_us)

    def _warnings(self) -> list[str]:
        return [f"warning: {caveat}" for caveat in (*map(caveat_text, self._doubts), *self._faults)]

    def _about(self) -> Iterator[str]:
        how = "not encrypted" if self._marks.marker.fingerprint == "plain" else "encrypted"
        yield f"backup at {self._source.address}, {how}"
        if self._source.target_at_us is not None:
            yield f"  as the target was on {when(self._source.target_at_us)}"
        if self._claims is not None:
            yield f"  complete up to {when(self._claims.last_us)}"
            if self._future_us:
                yield f"  has a claim of {when(self._future_us)}; either that clock was wrong, or this machine's is"
            has_past = self._earliest_us <= self._claims.last_us
            yield f"  goes back to {when(self._earliest_us)}" if has_past else "  has no earlier state"
            if self._claims.selected.buckets:
                yield f"  covers only the buckets {listed(list(self._claims.selected.buckets))}"
            yield from (f"  leaves out {what}" for what in self._claims.selected.left_out)
        if self._plan.at_us is not None:
            yield f"as of {when(self._plan.at_us)}:"

    def _amounts(self) -> Iterator[str]:
        def text(amount: Amount) -> str:
            versions = (
                f" in {count_text(amount.versions, 'version')}" if amount.versions != amount.objects else ""
            )
            return f"{count_text(amount.objects, 'object')}{versions}, {size_text(amount.size)} at the target"

        plan, total = self._plan, Amount()
        for number, part in enumerate(plan.parts):
            scope, amount = part.scope, part.amount
            total = Amount(
                total.objects + amount.objects, total.versions + amount.versions, total.size + amount.size
            )
            where = (
                f", into {scope.destination}/{scope.below or scope.name}" if scope.into or scope.below else ""
            )
            if number < BUCKETS_SHOWN:
                yield f"{scope}: {text(amount)}{where}"
            yield from self._about_deletions(part)
        if plan.everything:
            accounts = count_text(plan.accounts, "record")
            yield f"in all: {count_text(len(plan.parts), 'bucket')}, {text(total)}; {accounts} of accounts"
        if plan.deleted:
            yield f"deleted, and so not restored: {listed(plan.deleted)}; name one to learn the --at that has it"

    def _about_deletions(self, part: Part) -> Iterator[str]:
        if part.ended_us and not part.amount.objects:
            yield (
                "  its objects were deleted; name it with `atoll backup restore --undelete`, or for the state before"
                f" give {at_option(part.ended_us - 1)}"
            )
        elif part.deleted and not self._plan.everything:
            yield f"  without {count_text(part.deleted, 'deleted file')}; see `atoll backup restore --undelete`"


def tell(lines: Iterable[str]) -> None:
    for line in lines:
        note(clean(line))
