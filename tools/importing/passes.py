"""One bucket, pass after pass: its settings around its keys."""

from __future__ import annotations

from contextlib import closing

from tools.clikit.parallel import Tally
from tools.clikit.progress import Transfers
from tools.importing.copying import Copier, Terms
from tools.importing.descriptions import Reader
from tools.importing.keys import Pass
from tools.importing.places import Place
from tools.importing.plan import is_minio
from tools.importing.report import Report
from tools.importing.setup import Setup
from tools.importing.taking import Taking


class Passes:
    """The import of one bucket. The methods raise AtollError if it cannot be copied at all, or a listing fails."""

    def __init__(
        self, source: Place, target: Place, bucket: tuple[str, str, str], report: Report, *, jobs: int,
        versions: bool | None, dry: bool = False,
    ) -> None:  # fmt: skip
        """`bucket`: its name at the source, its name at the target, and the prefix of its keys. `versions`: whether to
        copy old ones; None: if the source has ever kept them. `dry`: change nothing. Sends no request."""
        self._source = source
        self._target = target
        self._name, self._into, prefix = bucket
        self._report = report
        self._versions = versions
        self._setup = Setup(source, target, self._name, self._into, report, dry=dry)
        self._taking = Taking(prefix, jobs, report)
        self._dry = dry

    def run(self, transfers: Transfers, tally: Tally, *, counted: bool = False) -> bool:
        """Run one pass. Returns False if it gave up because a store has stopped answering. See `Taking.run`."""
        with self._setup.passing():
            complete = self._taking.run(self._begin(), transfers, tally, counted=counted)
            if complete:
                self._setup.after()
            return complete

    def look(self) -> None:
        """Report what a run would leave different, as far as the settings and the first keys show it."""
        with closing(self), self._setup.passing():
            self._taking.look(self._begin())
            self._setup.after()

    def close(self) -> None:
        """Discard the temporary records of earlier passes."""
        self._taking.close()

    def _begin(self) -> Pass:
        """Prepare the target for the keys."""
        ready = self._setup.before(self._versions)
        minio = is_minio(
            self._source, self._name
        )  # it has no ACLs, and shows every reader the number of tags
        source = Reader(
            self._source, self._name, counts_tags=minio, acls=ready.acls and not minio, locks=ready.locks
        )
        target = Reader(self._target, self._into, counts_tags=True, acls=ready.acls, locks=ready.locks)
        copier = Copier(
            source, target, Terms(ready.opens, ready.retains, ready.encrypts, minio), self._report
        )
        return Pass(copier, self._setup.writing, ready.versions, ready.exists, minio, self._dry)
