"""`atoll apply`, and what `atoll serve` calls for --apply and ATOLL_BUCKETS."""

import logging
from collections.abc import Sequence
from pathlib import Path

import click

from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict, Denied
from tools.apply.changes import Change, Comparison
from tools.apply.leftovers import missing_lines
from tools.apply.wishes import NOUN, Entry, Spec, read_spec
from tools.clikit.common_options import connects, lists
from tools.clikit.output import Records, clean, count_text
from tools.clikit.session import connect, note

__all__ = ["Spec", "apply", "apply_at_start", "startup_spec"]
log = logging.getLogger("atoll.apply")


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--dry-run", is_flag=True, help="Show the differences, and change nothing.")
@lists
@connects
def apply(file: Path, dry_run: bool) -> None:
    """Create and update buckets, users, access keys, tenants, policies, groups and providers from a TOML file.

    Nothing is deleted, and what the file leaves out stays as it is. If a bucket is public or expires its objects, the file
    must say so. The file's fields are named like the options of
    `atoll tenant`, `policy`, `group`, `provider`, `user`, `mb`, `bucket` and `key`.

    \b
      [users.monitoring]
      [buckets.loki]
      tenant = "monitoring"
      quota = "200GB"
      expire = "30d"
      [keys.loki]
      user = "monitoring"
      secret-file = "/run/secrets/loki"
    """
    spec = read_spec(file)
    count, records = 0, Records()

    def on_change(entry: Entry, change: Change) -> None:
        nonlocal count
        if change.make is None:
            note(clean(f"warning: {_line(entry, change)}"))
        else:
            count += 1
            row = {"kind": NOUN[entry.kind], "name": entry.name, "change": change.text, "made": not dry_run}
            records.add(row, entry.name, clean(_line(entry, change)))

    with records, connect() as client:
        if problem := missing_lines(spec, client, will_apply=True):
            raise Conflict(problem, code="CannotApply", status=409)
        comparison = Comparison(spec, client)
        for entry, changes in comparison.plans(spec.entries):
            if not dry_run and any(change.make for change in changes):
                comparison.apply(entry, on_change)
                continue
            for change in changes:
                on_change(entry, change)
        if not dry_run:
            _register(client, spec, spec.entries, done=True, newest=True)
    if not count:
        note(f"nothing to change for {file}")
    else:
        note(f"{count_text(count, 'change')} {'to make; nothing was changed' if dry_run else 'made'}")


def startup_spec(file: Path | None, buckets: str) -> Spec | None:
    """Read and validate the file of `serve --apply`, and the names in ATOLL_BUCKETS. None if there are no entries."""
    spec = read_spec(file, buckets)
    return spec if spec.entries else None


def apply_at_start(spec: Spec, client: Client) -> str:
    """Apply the entries that the cluster has not applied before (`peer.identity.accounts.applied`). Safe to retry.

    Return what status shall report although the machine may become ready, or "".
    """
    due = _register(client, spec, spec.entries)
    if not due:
        log.info("%s was applied before; `atoll apply` would apply it again", spec.source)
    comparison = Comparison(spec, client)
    for entry, _ in comparison.plans(due):
        comparison.apply(entry, _log)
        _register(client, spec, [entry], done=True)
    try:
        # This includes the entries that are not due: without its line, an entry may equal an older one that was applied.
        return missing_lines(spec, client)
    except AtollError as error:
        return f"{spec.source} was applied, but its buckets cannot be checked: {error}"


def _register(client: Client, spec: Spec, entries: Sequence[Entry], **flags: bool) -> Sequence[Entry]:
    """Register entries with the cluster, and return those still to apply: all, if it cannot track them for this caller."""
    try:
        due = set(
            client.note_applied(spec.digest, {entry.heading: entry.digest for entry in entries}, **flags)
        )
    except Denied:
        return entries
    return [entry for entry in entries if entry.heading in due]


def _line(entry: Entry, change: Change) -> str:
    return f"{NOUN[entry.kind]} {entry.name}: {change.text}"


def _log(entry: Entry, change: Change) -> None:
    log.log(logging.WARNING if change.make is None else logging.INFO, "%s", _line(entry, change))
