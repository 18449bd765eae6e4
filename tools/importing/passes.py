"""Runs the passes over one bucket."""

from contextlib import closing

from tools.clikit.parallel import Tally
from tools.clikit.progress import Transfers
from tools.importing.bucket_sync import BucketSync
from tools.importing.copying import Copier, CopyOptions
from tools.importing.descriptions import Reader
from tools.importing.keys import PassContext
from tools.importing.places import Place
from tools.importing.plan import is_minio, is_seaweedfs
from tools.importing.report import Report
from tools.importing.setup import Prepared, Setup


class Passes:
    """The import of one bucket. The methods raise AtollError if it cannot be copied at all, or a listing fails."""

    def __init__(
        self, source: Place, target: Place, bucket: tuple[str, str, str], report: Report, *, jobs: int,
        versions: bool | None, dry: bool = False,
    ) -> None:  # fmt: skip
        """`bucket` is (source name, target name, key prefix). For `versions`, see `Setup.before`."""
        self._source = source
        self._target = target
        self._name, self._into, prefix = bucket
        self._report = report
        self._versions = versions
        self._setup = Setup(source, target, self._name, self._into, report, dry=dry)
        self._sync = BucketSync(prefix, jobs, report)
        self._dry = dry

    def run(self, transfers: Transfers, tally: Tally, *, counted: bool = False) -> bool:
        """Run one pass. Return False if it gave up because a store stopped answering. See `BucketSync.run`."""
        with self._setup.during_pass():
            ready = self._prepare()
            complete = self._sync.run(self._context(ready), transfers, tally, counted=counted)
            if complete:
                if checkpoint := self._sync.new_checkpoint():
                    self._setup.store_checkpoint(*checkpoint)
                self._setup.after(ready)
            return complete

    def look(self) -> None:
        """Dry run: report the differences that would remain, judging by the settings and the first keys."""
        with closing(self), self._setup.during_pass():
            ready = self._prepare()
            self._sync.dry_run(self._context(ready))
            self._setup.after(ready)

    def close(self) -> None:
        self._sync.close()

    def _prepare(self) -> Prepared:
        self._source.lists_by_folder |= is_seaweedfs(self._source, self._name)
        return self._setup.before(self._versions)

    def _context(self, ready: Prepared) -> PassContext:
        minio = is_minio(self._source, self._name)  # MinIO has no ACLs, and always sends tag counts
        source = Reader(
            self._source,
            self._name,
            counts_tags=minio,
            acls=ready.acls and not minio,
            locks=ready.locks,
            annotations=ready.annotations,
        )
        target = Reader(self._target, self._into, counts_tags=True, acls=ready.acls, locks=ready.locks)
        copier = Copier(
            source,
            target,
            CopyOptions(ready.may_grant, ready.default_retention, ready.encrypts, minio),
            self._report,
        )
        return PassContext(
            copier,
            self._setup.versioning.writing,
            ready.versions,
            ready.exists,
            minio,
            self._dry,
            ready.checkpoints,
        )
