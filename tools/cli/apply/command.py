"""`atoll apply`, and what `atoll serve` calls for --apply and ATOLL_BUCKETS.

apply_wishes    reads and checks the file, with apply_toml, apply_settings and apply_providers
apply_changes   compares its entries with a cluster, and makes the changes
apply_rights    the policies and groups that entries refer to, and the order that leaves nobody unlimited
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from pathlib import Path

import click

from peer.client.sync import Client
from peer.errors import AtollError, Denied
from tools.cli.apply.changes import Change, Comparison
from tools.cli.apply.wishes import ONE, Wish, Wishes, read_wishes
from tools.clikit.common_options import connects, lists
from tools.clikit.output import Records, clean, count_text
from tools.clikit.session import connect, note

__all__ = ["Wishes", "apply", "apply_at_start", "wishes"]
log = logging.getLogger("atoll.apply")


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--dry-run", is_flag=True, help="Show the differences, and change nothing.")
@lists
@connects
def apply(file: Path, dry_run: bool) -> None:
    """Create and update buckets, users, access keys, tenants, policies, groups and providers from a TOML file.

    Nothing is deleted, and what the file leaves out stays as it is. The file's fields are named like the options of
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
    wanted = read_wishes(file)
    count, records = 0, Records()

    def tell(wish: Wish, change: Change) -> None:
        nonlocal count
        if change.make is None:
            note(clean(f"warning: {_line(wish, change)}"))
        else:
            count += 1
            row = {"kind": ONE[wish.kind], "name": wish.name, "change": change.text, "made": not dry_run}
            records.add(row, wish.name, clean(_line(wish, change)))

    with records, connect() as client:
        comparison = Comparison(wanted, client)
        for wish, changes in comparison.plans(wanted.entries):
            if not dry_run and any(change.make for change in changes):
                comparison.apply(wish, tell)
                continue
            for change in changes:
                tell(wish, change)
        if not dry_run:
            _note(client, wanted, wanted.entries, done=True, newest=True)
    if not count:
        note(f"nothing to change for {file}")
    else:
        note(f"{count_text(count, 'change')} {'to make; nothing was changed' if dry_run else 'made'}")


def wishes(file: Path | None, buckets: str) -> Wishes | None:
    """Read and check the file of `serve --apply`, its secrets, and the names in ATOLL_BUCKETS; None if they ask for
    nothing."""
    found = read_wishes(file, buckets)
    return found if found.entries else None


def apply_at_start(wishes: Wishes, client: Client) -> None:
    """Apply the entries that the cluster has not applied before (`peer.accounts.applied`). It can be repeated after any
    error."""
    due = _note(client, wishes, wishes.entries)
    if not due:
        log.info("%s was applied before; `atoll apply` would apply it again", wishes.source)
    comparison = Comparison(wishes, client)
    for wish, _ in comparison.plans(due):
        comparison.apply(wish, _log)
        _note(client, wishes, [wish], done=True)


def _note(client: Client, wishes: Wishes, entries: Sequence[Wish], **how: bool) -> Sequence[Wish]:
    """Note these entries, and return those that are due: all, if the cluster keeps no notes, or none for this sender."""
    try:
        due = set(client.note_applied(wishes.digest, {wish.place: wish.digest for wish in entries}, **how))
    except AtollError as error:
        if error.status != 501 and error.code != "NoSuchPath" and not isinstance(error, Denied):
            raise
        return entries
    return [wish for wish in entries if wish.place in due]


def _line(wish: Wish, change: Change) -> str:
    return f"{ONE[wish.kind]} {wish.name}: {change.text}"


def _log(wish: Wish, change: Change) -> None:
    log.log(logging.WARNING if change.make is None else logging.INFO, "%s", _line(wish, change))
