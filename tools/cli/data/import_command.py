"""`atoll import`: copies buckets from another S3 store, and the users of MinIO."""

import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from atoll.client.protocol.peers import normal_url
from atoll.client.trust import trust
from atoll.errors import AtollError, NotFound, Unavailable
from tools.cli.env_command import s3_access
from tools.clikit.audience import Audience
from tools.clikit.common_options import connects, current, lists
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Column, Records, clean, count_text, emit, size_text
from tools.clikit.parallel import Tally, terminable
from tools.clikit.progress import Transfers
from tools.clikit.rules import COMMAND, Case, excludes, needs, overrides
from tools.clikit.session import client_of, keys_in, note, resolve, split_target

if TYPE_CHECKING:
    from atoll.client import Profile
    from tools.importing.passes import Passes
    from tools.importing.places import Place
    from tools.importing.plan import Plan
    from tools.importing.report import Report

EVERY_S = 10.0
MAX_REMEMBERED_PROBLEMS = 10_000
BUCKET = Case("BUCKET", lambda given: given["source"] is not None)


@click.command("import")
@needs(COMMAND, "--from", "--users")
@needs(BUCKET, "--from")
@needs("--from-credentials-file", "--from")
@needs("--from-ca-file", "--from")
@needs("--versions", "--from")
@needs("--follow", "--from")
@needs("--tenant", "--users")
@excludes("--from", "--tenant")
@overrides("--dry-run", "--follow")
@click.argument("source", metavar="[BUCKET[/PREFIX]]", required=False)
@click.argument("into", metavar="[INTO]", required=False)
@click.option("--from", "url", metavar="URL", help="The S3 endpoint of the other store.")
@click.option(
    "--from-credentials-file", "keys", type=click.Path(path_type=Path), metavar="FILE",
    help="Its access_key and secret_key, as JSON. Without it: AWS_ACCESS_KEY_ID or ~/.aws, as other S3 programs do.",
)  # fmt: skip
@click.option(
    "--from-ca-file", "from_ca", metavar="FILE", help="Certificate authorities to trust there, as PEM."
)
@click.option(
    "--versions/--latest",
    default=None,
    help="Copy all versions, or only the latest ones.  [all, if the bucket keeps them]",
)
@click.option(
    "--users", type=click.Path(path_type=Path, dir_okay=False), metavar="FILE",
    help="The zip from `mc admin cluster iam export`: take over its users, keys, groups and policies. For operators.",
)  # fmt: skip
@click.option(
    "--tenant", metavar="NAME", help="The tenant that gets the users.  [your own, which gets the buckets]"
)
@click.option("--dry-run", is_flag=True, help="Only show what would be copied, and what would not.")
@click.option("--follow", is_flag=True, help="Keep copying changes until Ctrl-C.")
@click.option("--jobs", type=click.IntRange(1, 64), default=8, show_default=True, help="Objects in parallel.")
@lists
@connects
def import_(
    source: str | None, into: str | None, url: str | None, keys: Path | None, from_ca: str | None, versions: bool | None,
    users: Path | None, tenant: str | None, dry_run: bool, follow: bool, jobs: int,
) -> int:  # fmt: skip
    """Copy buckets from MinIO, Garage, AWS or any other S3 store: all of them, or one BUCKET. INTO gives the bucket a
    new name. With a PREFIX, only the keys that begin with it are copied; the keys do not change.

    \b
      atoll import --from http://minio:9000 --dry-run
      atoll import --from http://minio:9000
      atoll import --from http://minio:9000 --follow    # until all clients have moved
      atoll import photos pictures --from http://minio:9000
      atoll import --users minio-iam-info.zip --tenant shop

    The data is verified as far as the source's ETags and checksums allow. Metadata, tags, ACLs, versions, locks and times
    (as the metadata entry mtime) are copied, too, and so are the bucket's settings unless it holds other objects here.
    The exit code is 0 only if the bucket here equals the source; each difference is listed. If you run it again, it
    copies only what is new or has changed at the source, and never widens access. What clients have stored or deleted
    here stays so. --follow also deletes the copies of objects that are deleted at the source meanwhile. Copying buckets
    needs an access key of this cluster; `atoll login` is not enough.

    With --users, MinIO's clients keep their keys and their rights. Rights that cannot be imported are listed; nobody
    gets more rights than before. Users, keys, groups and policies that exist here are not changed.
    """
    named = _named_bucket(source, into)
    there_keys = keys_in(keys) if keys is not None else (None, None)
    if from_ca:
        trust(from_ca)  # boto3 would open the file only when it connects, and blame the source
    profile = resolve(current())
    code = DONE if users is None else _import_users(profile, users, tenant, dry_run, alone=url is None)
    if url is None:
        return code
    from tools.importing.places import Place

    there = Place([normal_url(url)], *there_keys, jobs=jobs, ca_file=from_ca, name=normal_url(url))
    profile, addresses = s3_access("import ...", profile)
    here = Place(addresses, profile.access_key, profile.secret_key, jobs=jobs, ca_file=profile.ca_file)
    return _import_buckets(profile, there, here, named, versions, dry_run, follow, jobs) or code


def _import_users(profile: Profile, file: Path, tenant: str | None, dry_run: bool, *, alone: bool) -> int:
    """Unless the users are imported `alone`, stdout is left to the records of the buckets."""
    from tools.importing.minio_export import read_export
    from tools.importing.users import UserImport

    export = read_export(file)
    with terminable(), client_of(profile, current()) as client:
        work = UserImport(client, tenant, lambda text: note(clean(text)), dry=dry_run)
        rows = [result._asdict() for result in work.run(export)]
    if alone:
        emit(rows, USER_COLUMNS, lambda row: str(row["name"]))
    note(clean(work.summary()))
    return PARTLY if work.differs else DONE


def _import_buckets(
    profile: Profile,
    source: Place,
    target: Place,
    named: Wanted,
    versions: bool | None,
    dry_run: bool,
    follow: bool,
    jobs: int,
) -> int:
    from tools.importing.plan import need_another, plan

    with terminable(), closing(Import(source, target, jobs, versions)) as work:
        wanted = named or _all_buckets(source)
        need_another(source, target, wanted)
        planned = plan(source, target, wanted, jobs)
        with client_of(profile, current()) as client:
            audience = Audience(client)
            for (_, into, prefix), bucket in zip(wanted, planned, strict=True):
                if bucket.exists:
                    audience.stores(into, prefix, is_folder=True)
        if dry_run:
            rows = [_row(item, work.look(bucket, item)) for bucket, item in zip(wanted, planned, strict=True)]
            emit(rows, COLUMNS, lambda row: str(row["bucket"]))
            return PARTLY if any(row["problem"] or row["differs"] for row in rows) else DONE
        with Records(click.echo) as records:  # echo flushes, for --follow
            code = work.run(wanted, planned, records)
            is_down = False
            while follow:
                time.sleep(EVERY_S)
                try:
                    code, is_down = work.run(named or _all_buckets(source), None, records), False
                except Unavailable as error:  # a store is down: the next pass copies what this one missed
                    if not is_down:
                        note(clean(f"waiting until the store answers again: {error}"))
                    is_down = True
    return code


Wanted = Sequence[tuple[str, str, str]]
"""The buckets to copy: the name at the source, the name here, and the prefix of the keys."""


def _named_bucket(source: str | None, into: str | None) -> Wanted:
    """Parse BUCKET[/PREFIX] and INTO. Keys cannot change, because the copied policy and lifecycle rules refer to them."""
    if not source:
        if into:
            raise click.UsageError("BUCKET is empty; name the bucket that is to be copied into INTO")
        return []
    name, prefix = split_target(source)
    target, below = split_target(into) if into else (name, "")
    if below and below.removesuffix("/") != prefix.removesuffix("/"):
        raise click.UsageError(
            f"an import keeps the keys, so it cannot put objects below {below!r}; give only a bucket as INTO, and move "
            "them afterwards with `atoll mv -r`"
        )
    return [(name, target, prefix)]


def _all_buckets(source: Place) -> Wanted:
    from tools.importing.plan import buckets_of

    return [(name, name, "") for name in buckets_of(source)]


class Import:
    """Copies the buckets of one command, pass after pass."""

    def __init__(self, source: Place, target: Place, jobs: int, versions: bool | None) -> None:
        """If `versions` is None, old versions are copied for each bucket that has ever kept them."""
        self._source = source
        self._target = target
        self._jobs = jobs
        self._versions = versions
        self._passes: dict[str, Passes] = {}
        self._reports: list[Report] = []
        self._transfers: Transfers | None = None
        """The progress of the present pass."""
        self._refused: set[str] = set()
        """Buckets that cannot be copied."""
        self._reported: set[str] = set()
        """Problems that were already reported, as each pass finds them again."""
        self._open = ExitStack()

    def close(self) -> None:
        """Discard the temporary files that record which keys the passes have seen and copied."""
        self._open.close()

    def look(self, bucket: tuple[str, str, str], planned: Plan) -> bool:
        """Print what an import would leave different about a bucket, and return whether there is any. Changes nothing."""
        from tools.importing.passes import Passes
        from tools.importing.report import Report

        if planned.problem:
            return False
        report = Report(planned.name, lambda text: note(clean(text)))
        try:
            Passes(
                self._source, self._target, bucket, report, jobs=self._jobs, versions=self._versions, dry=True
            ).look()
        except AtollError as error:
            report.not_copied(str(error))
        return report.differs

    def run(
        self, wanted: Wanted, planned: Sequence[Plan] | None = None, records: Records | None = None
    ) -> int:
        """Run one pass over all buckets and return the exit code. `planned` is given only in the first pass.

        Later passes print a summary only if they change something or find a new problem. They skip buckets that have
        failed with an error other than Unavailable, and raise Unavailable if a store fails a request about a whole bucket.
        """
        amounts = {plan.name: plan.amount for plan in planned or () if not plan.problem}
        counted = (
            planned is not None and all(amount.whole for amount in amounts.values()) and not self._versions
        )
        with Transfers("imported") as transfers:
            self._transfers, reported_before = transfers, len(self._reported)
            tally = Tally(self._jobs, self._report_once)
            if counted:
                for amount in amounts.values():
                    transfers.expect(amount.objects, amount.size)
            for name, into, prefix in wanted:
                if name in self._refused:
                    continue
                done, same = transfers.done, transfers.same
                try:
                    going_on = self._passes_of((name, into, prefix)).run(transfers, tally, counted=counted)
                except AtollError as error:
                    if not self._skip_bucket(
                        name, error, tally, alone=len(wanted) == 1, first=planned is not None
                    ):
                        break
                    continue
                copied, same = transfers.done - done, transfers.same - same
                if records and (copied or planned is not None):
                    records.add({"bucket": name, "into": into, "copied": copied, "unchanged": same}, name)
                if len(wanted) > 1 and copied:
                    unchanged_text = f", {same:,} there already" if same else ""
                    transfers.say(f"{name}: {count_text(copied, 'object')}{unchanged_text}")
                if not going_on:
                    break
            same_text = f", {count_text(transfers.same, 'object')} there already" if transfers.same else ""
            if transfers.done or len(self._reported) > reported_before or planned is not None:
                transfers.summary(tally.failed, same_text)
            differs = any(report.differs for report in self._reports)
            return tally.exit_code(partly=transfers.same > 0) or (PARTLY if differs else DONE)

    def _skip_bucket(self, name: str, error: AtollError, tally: Tally, *, alone: bool, first: bool) -> bool:
        """Count a bucket that has failed, and return whether the pass continues."""
        if error.code == "NoSuchBucket":  # the source has no such bucket
            error = NotFound(f"{error}; run this with --dry-run and no bucket to list all")
        if alone or (isinstance(error, Unavailable) and not first):
            raise error
        if not isinstance(error, Unavailable):
            self._refused.add(name)
        return tally.count(name, error)

    def _report_once(self, text: str) -> None:
        assert self._transfers is not None, "a pass is running"
        if text not in self._reported:
            if len(self._reported) < MAX_REMEMBERED_PROBLEMS:
                self._reported.add(text)
            self._transfers.say(text)

    def _passes_of(self, bucket: tuple[str, str, str]) -> Passes:
        from tools.importing.passes import Passes
        from tools.importing.report import Report

        name = bucket[0]
        if name not in self._passes:
            report = Report(name, self._report_once)
            self._reports.append(report)
            passes = Passes(
                self._source, self._target, bucket, report, jobs=self._jobs, versions=self._versions
            )
            self._passes[name] = self._open.enter_context(closing(passes))
        return self._passes[name]


def _row(plan: Plan, differs: bool) -> dict[str, Any]:
    return {
        "bucket": plan.name, "into": plan.into, "objects": plan.amount.objects, "bytes": plan.amount.size,
        "counted": plan.amount.whole and not plan.problem, "exists": plan.exists, "problem": plan.problem or None,
        "differs": differs,
    }  # fmt: skip


def _state(row: Any) -> str:
    if row["problem"]:
        return f"not copied: {row['problem']}"
    state = "exists already: what is missing is added" if row["exists"] else "new"
    return f"{state}; it will differ, see above" if row["differs"] else state


COLUMNS = (
    Column("BUCKET", lambda row: str(row["bucket"])),
    Column("OBJECTS", lambda row: _amount(row, f"{row['objects']:,}"), right=True),
    Column("SIZE", lambda row: _amount(row, size_text(row["bytes"])), right=True),
    Column("INTO", lambda row: str(row["into"])),
    Column("STATE", _state),
)

USER_COLUMNS = (
    Column("KIND", lambda row: str(row["kind"])),
    Column("NAME", lambda row: str(row["name"])),
    Column("STATE", lambda row: str(row["state"])),
)


def _amount(row: Any, text: str) -> str:
    return "?" if row["problem"] else text if row["counted"] else f"{text}+"
