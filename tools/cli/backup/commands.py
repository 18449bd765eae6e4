"""`atoll backup`: copies that the cluster keeps elsewhere. `restore`, `ls` and `get` are in other modules."""

import os
import re
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from atoll.base.addresses import is_own
from atoll.base.backoff import Backoff
from atoll.client.methods.backups import BackupInfo
from atoll.client.sync import Client
from atoll.errors import Invalid, NotFound
from tools.cli.backup import text as backup_text
from tools.cli.backup.reading import get, ls
from tools.cli.backup.restore import open_source, opened, reads_target, restore
from tools.clikit import candidates
from tools.clikit.common_options import LIFETIME, Seconds, confirms, connects, current, lists
from tools.clikit.exits import DEGRADED, DONE, PARTLY
from tools.clikit.limits import Rate
from tools.clikit.output import clean, emit, emit_one, write
from tools.clikit.progress import Waiting
from tools.clikit.recovery_kit import RENEW_ADVICE
from tools.clikit.rules import COMMAND, Case, excludes, needs
from tools.clikit.session import BucketName, confirm, connect, note, store_credentials

if TYPE_CHECKING:
    from peer.base.reports.records import Backup

POLL = Backoff(0.1, 1.0, factor=1.5)
PATIENCE_S = 60.0
"""How long a wait goes on while the backup fails, unless --patience is given."""
PATIENCE_IF_FAILING_S = 10.0
"""The same for a check of a backup that has been failing from the start."""
NO_BACKUP = "this cluster has no backup; `atoll backup add` sets one up"
VERSIONED_TARGET_ADVICE = (
    "the target keeps versions, so what the backup deletes still takes room; give its bucket a lifecycle rule that expires"
    " noncurrent versions after 30 days, and expired delete markers, but never current versions"
)
_NAME = click.argument("name", shell_complete=candidates.backups)
_NAMED = Case("NAME", lambda given: given["name"] is not None)


class Keep(Seconds):
    """A duration that needs a clear unit: a user who types 30 means days, and restic reads 6m as months."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        from peer.runtime.option import refuse_months  # imported here, as few commands get a time

        if isinstance(value, str) and re.fullmatch(r"\s*\+?[\d._]+\s*", value):
            self.fail(f"give a unit, as in {value.strip()}d for days", param, ctx)
        if weeks := re.fullmatch(r"(?i)\s*(\d{1,9})\s*w(?:eeks?)?\s*", str(value)):
            value = f"{7 * int(weeks[1])}d"
        try:
            refuse_months(str(value), letters="Mm")
        except Invalid as problem:
            self.fail(str(problem), param, ctx)
        return super().convert(value, param, ctx)


class Share(click.ParamType):  # type: ignore[type-arg]  # not generic in all versions of click
    """A percentage, which needs its sign: 0.5 could mean a half, too."""

    name = "percent"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        match = re.fullmatch(r"\s*([0-9]{1,3}(?:\.[0-9]{1,9})?)\s*%\s*", str(value))
        if match is None or not 0 < float(match[1]) <= 100:
            self.fail("give a percentage above 0% and up to 100%, as in 10%", param, ctx)
        return float(match[1]) / 100


@click.group()
def backup() -> None:
    """Back up buckets and accounts to another S3 store or to a folder, and restore them. For operators.

    \b
      age-keygen -o backup.key      # keep this file elsewhere; it prints the recipient
      atoll backup add offsite --to https://s3.example.org/atoll-copy \\
          --to-credentials-file keys.json --encrypt-to age1...
      atoll backup status --wait
    """


backup.add_command(restore)
backup.add_command(ls)
backup.add_command(get)


@backup.command()
@excludes("--encrypt-to", "--plain")
@excludes("--all", Case("BUCKET", lambda given: given["buckets"]))
@_NAME
@click.argument(
    "buckets", metavar="[BUCKET]...", nargs=-1, type=BucketName(), shell_complete=candidates.buckets
)
@click.option(
    "--to",
    metavar="URL|FOLDER",
    help="https://HOST/BUCKET[/PREFIX], or an existing folder: /PATH or MACHINE:/PATH.",
)
@click.option(
    "--to-credentials-file", "keys", type=click.Path(path_type=Path), metavar="FILE",
    help="The store's access_key and secret_key, and perhaps its region, as JSON.",
)  # fmt: skip
@click.option("--to-ca-file", "ca", metavar="FILE", help="Certificate authorities to trust there, as PEM.")
@click.option(
    "--encrypt-to",
    "recipients",
    multiple=True,
    metavar="RECIPIENT",
    help="Encrypt for this public key of age (age1...).",
)
@click.option("--plain", is_flag=True, help="Do not encrypt, and leave out encrypted buckets and secrets.")
@click.option(
    "--keep",
    type=Keep(LIFETIME.min, LIFETIME.max),
    metavar="TIME",
    help="How long the backup keeps replaced and deleted data.  [30d]",
)
@click.option(
    "--limit", type=Rate(), metavar="RATE", help="Bandwidth limit per second, as in 10MB; or `none`."
)
@click.option("--all", "every", is_flag=True, help="Back up all buckets, instead of those named earlier.")
@click.option(
    "--local", is_flag=True, help="Allow --to an address on a peer's own machine, or a link-local one."
)
@click.option(
    "--confirm", "confirmed", is_flag=True,
    help="Resume a backup that is held, or take over the target that this cluster was restored from.",
)  # fmt: skip
@confirms
@lists
@connects
def add(
    name: str, buckets: tuple[str, ...], to: str | None, keys: Path | None, ca: str | None, recipients: tuple[str, ...],
    plain: bool, keep: float | None, limit: int | None, every: bool, local: bool, confirmed: bool,
) -> None:  # fmt: skip
    """Add a backup of all buckets or of the named ones, or change one.

    A new backup needs --to, and --encrypt-to or --plain; you cannot change these later. For an existing backup, give
    only the options that you want to change. Atoll tests the target first, and changes nothing if the test fails.
    """
    encrypt_to = _recipient(recipients)
    credentials = store_credentials(keys, ca)
    with connect() as client:
        old = _existing(client, name) if buckets or confirmed else None
        if old and buckets and (narrowing := backup_text.narrowing(_record(old), buckets)):
            confirm(clean(f"{narrowing}. Go on?"))
        danger = _takeover_warning(client, old, to, credentials) if confirmed else ""
        if danger:
            note(clean(f"warning: {danger}"))  # also with --yes, as it says how to get the files back
            confirm("Go on?")
        saved = client.set_backup(
            name, to and _place(client, to), credentials=credentials, encrypt_to=encrypt_to, plain=plain,
            buckets=buckets or ([] if every else None), keep_s=None if keep is None else round(keep),
            bytes_per_s=limit, local=local, confirm=confirmed,
        )  # fmt: skip
    emit_one(saved.raw, saved.name, backup_text.settings(_record(saved)))
    _write_notes(saved)
    for warning in (warning for warning in _warnings(saved) if warning not in danger):
        note(clean(f"warning: {warning}"))
    if current().output == "table":
        renewal = _kit_renewal_advice(saved, encrypt_to, keys, ca) if to or credentials else None
        for advice in _advice(saved, encrypt_to, renewal, plain=plain):
            note(advice)


def _recipient(recipients: Sequence[str]) -> str | None:
    if not recipients:
        return None
    if len(set(recipients)) > 1:
        raise Invalid(
            "a backup has one recipient; give --encrypt-to once, and add another backup for a second key"
        )
    if re.search("(?i)AGE-SECRET-KEY-|PRIVATE KEY", recipients[0]):  # it must not leave this machine
        raise Invalid(
            "--encrypt-to got a private key; give the public one, which `age-keygen -y FILE` prints"
        )
    return recipients[0]


def _existing(client: Client, name: str) -> BackupInfo | None:
    return next((info for info in client.backups() if info.name == name), None)


def _kit_renewal_advice(saved: BackupInfo, encrypt_to: str | None, keys: Path | None, ca: str | None) -> str:
    options = " --identity KEY-FILE" if encrypt_to else ""
    if keys:
        options += f" --backup {saved.to} --backup-credentials-file FILE"
    if ca:
        options += " --backup-ca-file FILE"
    return RENEW_ADVICE + options


def _advice(saved: BackupInfo, encrypt_to: str | None, renewal: str | None, *, plain: bool) -> Iterator[str]:
    yield f"`atoll backup status {saved.name} --wait` waits until all is copied"
    if encrypt_to:
        yield "keep the private key outside of this cluster: nothing can be restored without it"
    if renewal:
        yield renewal
    if saved.raw["target_versions"]:
        yield VERSIONED_TARGET_ADVICE
    if plain:
        yield "a plain backup leaves out encrypted buckets, and the passwords and keys of accounts"


def _takeover_warning(
    client: Client, old: BackupInfo | None, to: str | None, credentials: dict[str, str] | None
) -> str:
    from tools.restoring.takeover import takeover_warnings

    warnings = takeover_warnings(
        client, old, to, lambda place: open_source(place, credentials, None), has_keys=bool(credentials)
    )
    return "; ".join(filter(None, warnings))


def _warnings(saved: BackupInfo) -> Iterator[str]:
    if of_takeover := saved.raw.get("warning"):
        yield of_takeover
    if saved.raw["same_disk"]:
        yield f"{saved.to} is on the disk of a data directory, and would be lost with it; use another disk"


def _place(client: Client, to: str) -> str:
    """The target as the peers need it. A folder is on this machine if the machine belongs to the cluster."""
    if sys.platform != "linux" or not (to.startswith(("/", "~", "./", "../")) or os.path.isdir(to)):
        return to
    folder, here = os.path.abspath(os.path.expanduser(to)), socket.gethostname()
    nodes = [] if current().endpoint else [node.raw for node in client.nodes()]
    if not any(node.get("zone") == here for node in nodes):
        return folder
    # A machine's name follows its data disks. If those have changed places, this host's name means another machine.
    zones = {node["zone"] for node in nodes if is_own(node["host"])}
    return f"{zones.pop() if len(zones) == 1 else here}:{folder}"


@backup.command("list")
@lists
@connects
def list_backups() -> None:
    """List the backups of the cluster. `atoll backup ls` lists the files in one."""
    with connect() as client:
        infos = client.backups()
    emit((info.raw for info in infos), backup_text.COLUMNS, lambda row: str(row["name"]))
    if not infos and current().output == "table":
        note(NO_BACKUP)


@backup.command()
@click.argument("name", required=False, shell_complete=candidates.backups)
@click.option("--wait", is_flag=True, help="Wait until all changes up to now are backed up.")
@lists
@connects
def status(name: str | None, wait: bool) -> int:
    """Show how current each backup is, and why if it is behind.

    Exit code 0: all backups are complete. 7: an unencrypted backup is current but leaves something out. 10: a backup is
    behind, failing or damaged. 3: there is no backup. --wait gives up if a backup waits for --confirm, or has failed
    for a minute (--patience). Without NAME and --wait, a disk that is rotated out does not count.
    """
    with connect() as client:
        infos, reached = _find_backups(client, name), True
        if wait:
            goals = {info.name: info.as_of for info in infos}

            def has_caught_up(info: BackupInfo) -> bool:
                goals[info.name] = min(goals[info.name], info.as_of)  # the clock may go back
                return info.copied_up_to is not None and info.copied_up_to >= goals[info.name]

            infos = [
                _follow(client, goal, has_caught_up, backup_text.copying, at_target=True) for goal in goals
            ]
            reached = all(map(has_caught_up, infos))
            # While it waited for one, another may have failed.
            now = [info for goal in goals for info in _find_backups(client, goal)]
            infos = [
                old if has_caught_up(old) and old.state == new.state else new
                for old, new in zip(infos, now, strict=True)
            ]
    if current().output == "table":
        for number, info in enumerate(infos):
            write("\n" * (number > 0) + clean(f"{info.name}: {info.message}"))
            for title, text in backup_text.details(_record(info)):
                write(f"  {title:<10}{clean(text)}")
    else:
        emit((info.raw for info in infos), (), lambda row: str(row["name"]))
    _write_notes(infos[-1])
    states = {info.state for info in infos if name or wait or not info.raw.get("away")}
    return (
        DEGRADED
        if not reached or states - {"complete", "partial"}
        else PARTLY
        if "partial" in states
        else DONE
    )


@backup.command()
@excludes("--from", "--endpoint", "--profile", "--credentials-file", "--access-key", "--secret-key-file")
@excludes("--from", "--ca-file", "--patience", _NAMED)
@needs(COMMAND, "--from", _NAMED)
@excludes("--all", "--share")
@needs("--share", "--from")
@needs("--identity", "--from")
@needs("--from-credentials-file", "--from")
@needs("--from-ca-file", "--from")
@needs("--target-at", "--from")
@click.argument("name", required=False, shell_complete=candidates.backups)
@click.option("--all", "everything", is_flag=True, help="Read everything back, not a sample.")
@click.option("--share", type=Share(), help="With --from: read a random sample of this size, as in 10%.")
@reads_target(required=False)
@lists
@connects
def check(name: str | None, everything: bool, share: float | None, place: str | None, **target: Any) -> int:
    """Verify a backup: compare it with the cluster, and read a sample back. The cluster also does this weekly.

    The exit code is 0 if nothing is wrong, and 10 if something was missing or damaged, or if the check cannot finish.
    What the cluster still has is copied again. After Ctrl-C the check continues; `atoll backup status` shows its
    result.

    With --from in place of NAME you need no cluster: the command compares the backup with its own inventory, and
    decrypts and verifies what it reads. It changes nothing. The exit code is 10 if something is missing or damaged,
    and otherwise 7 if something could not be read or verified.

    \b
      atoll backup check offsite
      atoll backup check --from /mnt/usb/atoll --identity backup.key --all
    """
    if place is not None:
        from tools.restoring.offline.verifying import CheckCommand

        with opened(place, **target) as (source, identities):
            return CheckCommand(source, identities).run(1.0 if everything else share)
    assert name is not None

    def has_ended(info: BackupInfo) -> bool:
        state = _record(info)["check"]
        return state is not None and state["ended"] is not None and state["asked"] >= asked

    with connect() as client:
        asked = client.check_backup(name, everything=everything).raw["check"]["asked"]
        result = _follow(client, name, has_ended, backup_text.checking, first_s=PATIENCE_IF_FAILING_S)
    record = _record(result)
    emit_one(result.raw, name, backup_text.findings(record))
    _write_notes(result)
    if not (has_ended(result) and backup_text.has_passed(record)):
        return DEGRADED
    return PARTLY if result.raw["check"]["unread"] else DONE


@backup.command()
@_NAME
@confirms
@connects
def remove(name: str) -> None:
    """Stop a backup. Its data stays at the target; if you add the backup again, it continues from there."""
    with connect() as client:
        (existing,) = _find_backups(client, name)
        confirm(clean(f"Stop copying to {existing.to}?"))
        client.remove_backup(name)
    note(clean(f"backup {name} removed; what is at {existing.to} stays there"))


def _record(info: BackupInfo) -> Backup:
    return cast("Backup", info.raw)


def _write_notes(info: BackupInfo) -> None:
    """Print the notes that concern all backups together."""
    for entry in _record(info)["notes"] if current().output == "table" else ():
        write(clean(f"Note: {entry['message']}"))


def _find_backups(client: Client, name: str | None, at_target: bool = False) -> Sequence[BackupInfo]:
    """The backup with this name, or all of them. Raises NotFound rather than return none."""
    infos = client.backups(at_target=at_target)
    if matching := [info for info in infos if name in (None, info.name)]:
        return matching
    if not infos:
        raise NotFound(NO_BACKUP, code="NoSuchBackup")
    names = ", ".join(info.name for info in infos)
    raise NotFound(f"there is no backup {name!r}, only {names}", code="NoSuchBackup")


def _follow(
    client: Client,
    name: str,
    reached: Callable[[BackupInfo], bool],
    progress: Callable[[Backup], str],
    at_target: bool = False,
    first_s: float = PATIENCE_S,
) -> BackupInfo:
    """Show a backup's progress until it has `reached` the goal, is held, or keeps failing. Until the backup has been
    seen to work, a failure is tolerated for `first_s`.
    """
    given, patience_s = current().patience, first_s
    pauses, last_ok_s = POLL.pauses(), time.monotonic()
    with Waiting() as screen:
        while True:
            (latest,) = _find_backups(client, name, at_target)
            if not latest.raw["problem"]:
                last_ok_s, patience_s = time.monotonic(), PATIENCE_S
            elif time.monotonic() - last_ok_s >= (patience_s if given is None else given):
                return latest
            if reached(latest) or latest.state == "held":
                return latest
            screen.show(f"{name}: {latest.raw['problem'] or progress(_record(latest))}")
            time.sleep(next(pauses))
