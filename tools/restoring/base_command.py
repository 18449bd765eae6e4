"""The base class of `atoll backup restore`, `ls` and `get`: opens a backup, describes it, and collects warnings.

A state from an interruption of the backup may lack changes, so it gets a caveat, unless it is that of the exact time.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime

from atoll.errors import NotFound
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.claims import BackupClaim, ClaimHistory
from tools.clikit.output import clean, count_text, size_text
from tools.clikit.progress import Steps
from tools.clikit.session import note
from tools.restoring.caveats import Caveat, CaveatKind, time_caveats, uncopied_bucket_caveats
from tools.restoring.formatting import at_option, datetime_to_us, human_time, join_names
from tools.restoring.parts import Amount, Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.lost_files import LostFiles
from tools.restoring.reading.source import Source
from tools.restoring.wording import caveat_text

MAX_BUCKETS_SHOWN = 20


class BaseCommand:
    _undeletes = False
    """`restore --undelete` sets this. It needs the files of earlier states, too, so their loss is reported."""

    def __init__(self, source: Source, private_keys: Cipher | None, at: datetime | None) -> None:
        """Open the backup, and print its description. An unencrypted backup needs no `private_keys`."""
        self._source = source
        self._marks = source.open(private_keys)
        at_us = None if at is None else datetime_to_us(at)
        stored_claims = source.claims(at_us)
        created_us = datetime_to_us(datetime.fromisoformat(self._marks.marker.created))
        self._plan = RestorePlan(source, at_us, stored_claims, created_us)

        # If the cluster's clock was ahead for a while, some claims are dated in the future.
        self._last_claim_us = stored_claims.last_us if stored_claims else 0
        """The highest date of any claim, even in the future. It is compared with file dates from the same clock."""
        last_reliable_claim, future_claim_us = source.latest_claim()  # the second is for a warning, or 0
        self._claims = _ending_with(last_reliable_claim, stored_claims, at_us)
        """The claims that messages quote, up to the last reliable one; None if the backup was never complete."""

        print_notes(self._header_lines(future_claim_us))
        if at_us is not None and self._claims and at_us < self._claims.first_us:
            print_notes(f"warning: {caveat_text(caveat)}" for caveat in source.caveats)
            raise NotFound(
                f"that time is before the first complete copy, of {human_time(self._claims.first_us)}; "
                f"the earliest state is {at_option(self._earliest_us)}"
            )
        self._caveats = [*source.caveats, *time_caveats(at_us, self._claims, self._marks.pruned_us)]
        if at_us is not None and at_us != self._plan.cover.exact_us:  # --at is not the exact time
            self._check_interruption(at_us)
        self._faults: list[str] = []
        self._lost_count = 0

    @property
    def _earliest_us(self) -> int:
        """The earliest time that messages may suggest for --at."""
        if self._claims is not None:
            return max(self._claims.first_us, self._marks.pruned_us)
        return self._plan.covered_us  # for a backup without claims, this is its creation time

    def _check_interruption(self, at_us: int) -> None:
        if period := self._source.interruption_at(at_us):
            caveat = Caveat(CaveatKind.INTERRUPTED, period)
            if caveat not in self._caveats:
                self._caveats.append(caveat)

    def prepare(self, named: tuple[str, str] | None, into: tuple[str, str] | None, tenant: str = "") -> None:
        """Fill the plan with what is to be read, and print how much that is.

        named    the (bucket, path) that the user asked for, or None for everything; a path is a folder, a key or empty
        into     the (bucket, path) to restore it to, or None for its own place
        tenant   the owner who is to get the restored objects, or "" for the original one
        """
        self._plan.tenant = tenant
        if named:
            bucket, _ = named
            self._drop_interruption_if_exact(bucket)
        with self._source.sharing_listings(with_snapshot=named is None):
            self._check_lost_files(named)
            self._count(named, into)
        if self._claims is not None:
            self._caveats += uncopied_bucket_caveats(
                self._claims.selected, (part.scope.bucket for part in self._plan.parts)
            )
        print_notes(self._amount_lines())

    def _count(self, named: tuple[str, str] | None, into: tuple[str, str] | None) -> None:
        with Steps("counted") as steps:
            if named is None:
                self._plan.add_everything(lambda: steps.advance(1))
                # An unencrypted backup, for example, omits the encrypted buckets.
                omissions = self._claims.selected.left_out if self._claims else ()
                self._caveats += [Caveat(CaveatKind.LEFT_OUT, names=[omission]) for omission in omissions]
            else:
                try:
                    self._add_named(named, into, lambda: steps.advance(1))
                except NotFound as error:
                    if not self._lost_count:
                        print_notes(self._warnings())
                        raise
                    # The name may be missing only because the target has lost files. So report a fault, and go on.
                    self._faults.append(f"by what is left at the target, {error}")

    def _drop_interruption_if_exact(self, bucket: str) -> None:
        """Drop the caveat about an interruption if --at is this bucket's own exact time. That can be later than the exact
        time of the entire backup, which does not advance while any bucket keeps changing during its copy."""
        at_us = self._plan.at_us
        if at_us is not None and at_us == self._plan.cover.exact_for(bucket):
            self._caveats = [caveat for caveat in self._caveats if caveat.kind is not CaveatKind.INTERRUPTED]

    def _add_named(
        self, named: tuple[str, str], into: tuple[str, str] | None, on_progress: Callable[[], None]
    ) -> None:
        """The restore command overrides this for --undelete."""
        self._plan.add_named(*named, into, on_progress)

    def _check_lost_files(self, named: tuple[str, str] | None) -> None:
        with Steps("listed") as steps:
            scopes = self._plan.resolve_name(*named) if named else []
            lost = LostFiles(
                self._source,
                scopes,
                self._plan.at_us,
                self._last_claim_us,
                lambda: steps.advance(1),
                needs_earlier_states=self._undeletes,
            )
        print_notes(lost.lines())
        self._lost_count = lost.count
        # A restore tells the cluster what it has restored completely. It must exclude these buckets ("areas") and accounts.
        self._plan.lost_areas, self._plan.lost_accounts = lost.areas, lost.accounts
        self._plan.lost_later = lost.later_catalog
        self._faults += lost.warnings()

    def _check_pruning(self) -> None:
        """Call this at the end: the cluster may have pruned the requested state from the backup while the command ran."""
        at_us = self._plan.at_us
        if at_us is not None and self._marks.pruned_us <= at_us < (pruned_us := self._source.pruned_us()):
            self._caveats += time_caveats(at_us, self._claims, pruned_us)

    def _warnings(self) -> list[str]:
        return [f"warning: {text}" for text in (*map(caveat_text, self._caveats), *self._faults)]

    def _header_lines(self, future_claim_us: int) -> Iterator[str]:
        encryption = "not encrypted" if self._marks.marker.fingerprint == "plain" else "encrypted"
        yield f"backup at {self._source.address}, {encryption}"
        if self._source.target_at_us is not None:
            yield f"  as the target was on {human_time(self._source.target_at_us)}"
        if self._claims is not None:
            yield f"  complete up to {human_time(self._claims.last_us)}"
            if future_claim_us:
                yield (
                    f"  has a claim of {human_time(future_claim_us)}; either that clock was wrong,"
                    " or this machine's is"
                )
            if self._earliest_us <= self._claims.last_us:
                yield f"  goes back to {human_time(self._earliest_us)}"
            else:  # pruning has passed even the last claim
                yield "  has no earlier state"
            if self._claims.selected.buckets:
                yield f"  covers only the buckets {join_names(list(self._claims.selected.buckets))}"
            yield from (f"  leaves out {omission}" for omission in self._claims.selected.left_out)
        if self._plan.at_us is not None:
            yield f"as of {human_time(self._plan.at_us)}:"

    def _amount_lines(self) -> Iterator[str]:
        def amount_text(amount: Amount) -> str:
            versions = (
                f" in {count_text(amount.versions, 'version')}" if amount.versions != amount.objects else ""
            )
            return f"{count_text(amount.objects, 'object')}{versions}, {size_text(amount.size)} at the target"

        plan, total = self._plan, Amount()
        for number, part in enumerate(plan.parts):  # one for each bucket
            scope, amount = part.scope, part.amount
            total = Amount(
                total.objects + amount.objects, total.versions + amount.versions, total.size + amount.size
            )
            is_moved = scope.into or scope.new_name  # it gets another bucket, or another path
            into = f", into {scope.destination}/{scope.destination_name}" if is_moved else ""
            if number < MAX_BUCKETS_SHOWN:
                yield f"{scope}: {amount_text(amount)}{into}"
            yield from self._deletion_lines(part)
        if plan.is_full_restore:
            accounts = count_text(plan.account_count, "record")
            yield f"in all: {count_text(len(plan.parts), 'bucket')}, {amount_text(total)}; {accounts} of accounts"
        if plan.deleted_buckets:
            # If the user restores a deleted bucket by its name, the error gives an --at at which the bucket existed.
            yield f"deleted, and so not restored: {join_names(plan.deleted_buckets)}; name one to learn the --at that has it"

    def _deletion_lines(self, part: Part) -> Iterator[str]:
        if part.deleted_us and not part.amount.objects:
            yield (
                "  its objects were deleted; name it with `atoll backup restore --undelete`, or for the state before"
                f" give {at_option(part.deleted_us - 1)}"
            )
        elif part.deleted_count and not self._plan.is_full_restore:
            yield f"  without {count_text(part.deleted_count, 'deleted file')}; see `atoll backup restore --undelete`"


def _ending_with(
    last: BackupClaim | None, claims: ClaimHistory | None, at_us: int | None
) -> ClaimHistory | None:
    """Return `claims` as if none had followed `last`. Without a `last`, return them unchanged."""
    if claims is None or last is None:
        return claims
    return claims._replace(last_us=last.time_us, selected=last if at_us is None else claims.selected)


def print_notes(lines: Iterable[str]) -> None:
    for line in lines:
        note(clean(line))
