"""`atoll backup restore`: brings everything, a bucket, a folder or an object back from a backup's target."""

import os
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from atoll.errors import AtollError, Invalid, NotFound, Unavailable
from tools.clikit import recovery_kit as kits
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.config_file import ONLY_AS_FLAG
from tools.clikit.moments import PastTime
from tools.clikit.output import clean
from tools.clikit.parallel import terminable
from tools.clikit.recovery_kit import Kit, KitTarget
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import connect, note, split_target, store_credentials

if TYPE_CHECKING:
    from peer.services.backup.target.ciphers import Cipher
    from tools.restoring.choosing.choice import Verdict
    from tools.restoring.choosing.comparing import Opener
    from tools.restoring.choosing.scanning import Selection
    from tools.restoring.reading.source import Source


def reads_target[F: Callable[..., Any]](*, required: bool) -> Callable[[F], F]:
    """Add the options that name a target and open it; `opened` takes their values."""
    options = (
        click.option(
            "--from", "place", metavar="KIT|URL|FOLDER", required=required,
            help="The recovery kit (`-` reads stdin), or the --to of `atoll backup add`.",
        ),
        click.option(
            "--from-credentials-file", "keys", type=click.Path(path_type=Path), metavar="FILE",
            help="The store's access_key and secret_key, and perhaps its region, as JSON.",
        ),
        click.option("--from-ca-file", "ca", metavar="FILE", help="Certificate authorities to trust there, as PEM."),
        click.option(
            "--identity", metavar="FILE", help="The backup's private key, or a kit with it. It stays on this machine."
        ),
        click.option(
            "--target-at", type=PastTime(),
            help="If the backup was tampered with: read it as it was at this time, from the other store's versions.",
        ),
    )  # fmt: skip

    def add(command: F) -> F:
        for option in reversed(options):
            command = option(command)
        return command

    return add


@contextmanager
def opened(
    place: str,
    keys: Path | None,
    ca: str | None,
    identity: str | None,
    target_at: datetime | None,
    named: tuple[str, str] | None = None,
    at: datetime | None = None,
    *,
    files: bool = True,
    undeletes: bool = False,
    compares: bool = False,
) -> Iterator[tuple[Source, Cipher | None]]:
    """Open the backup that the options of `reads_target` name.

    `named`, `at`, `files` and `undeletes` form the `Selection` that decides among a kit's backups. With `compares`, and a
    kit as --identity, it reports what the kit's backups have that `place` lacks.
    """
    from tools.restoring.choosing.choice import Verdict
    from tools.restoring.choosing.comparing import compare
    from tools.restoring.choosing.scanning import Selection
    from tools.restoring.formatting import datetime_to_us

    bucket, key = named or (None, "")
    wanted, verdict = (
        Selection(bucket, key, datetime_to_us(at) if at else None, files, undeletes),
        Verdict([], []),
    )
    others: list[KitTarget] = []
    credentials, text = store_credentials(keys, ca), None if identity is None else kits.read_input(identity)
    if is_kit := _is_kit(place):
        kit = _with_given_keys(kits.read(place), credentials, text)
        name, verdict = choose_target(kit, target_at, wanted)
        target = kit.backups[name]
        place, credentials, text = target.place, target.credentials, _private_key(kit, target)
    elif text and kits.is_kit(text):
        kit = kits.parse(text, "--identity")
        others = list(kit.backups.values()) if compares else []
        credentials, text = _access_from(kit, place, credentials)
    try:
        with _opened(place, credentials, text, target_at) as (source, identities):
            if others:
                source.open(identities)
                verdict = compare(source, others, opener_with(kit), target_at, wanted).verdict
            _apply_verdict(source, verdict, only_warns=bool(others and named))
            yield source, identities
    except NotFound:
        if is_kit and place.startswith("/") and not os.path.isdir(f"{place}/.atoll"):
            note("if the backup's disk is mounted elsewhere here, give --from FOLDER --identity KIT")
        raise


def _with_given_keys(kit: Kit, credentials: dict[str, str] | None, private_key: str | None) -> Kit:
    kit.backup_keys += [private_key] if private_key else []
    for target in kit.backups.values():
        if credentials and not target.machine:
            target.credentials = (target.credentials or {}) | credentials
    return kit


def _access_from(
    kit: Kit, place: str, credentials: dict[str, str] | None
) -> tuple[dict[str, str] | None, str | None]:
    """The credentials and private key for a place. If the kit does not name it, a backup may have been moved there."""
    for target in kit.backups.values():
        if target.place == place.rstrip("/"):
            return (target.credentials or {}) | (credentials or {}), _private_key(kit, target)
    lines = [key for key in kit.backup_keys if "-----BEGIN " not in key]
    return credentials, "\n".join(lines) or "".join(kit.backup_keys)


def _apply_verdict(source: Source, verdict: Verdict, *, only_warns: bool) -> None:
    """`only_warns` turns caveats into warnings, because the user has asked for particular files of this place."""
    from tools.restoring.wording import caveat_text

    if only_warns:
        verdict = verdict._replace(caveats=[], notes=verdict.caveats + verdict.notes)
    source.caveats = verdict.caveats
    for caveat in verdict.notes:
        note(clean(f"warning: {caveat_text(caveat)}"))


def _is_kit(place: str) -> bool:
    path = os.path.expanduser(place)
    return place == "-" or (os.path.exists(path) and not os.path.isdir(path))


def _private_key(kit: Kit, target: KitTarget) -> str | None:
    """Never None for an encrypted backup, or a plain one could be put in its place."""
    if not (key := kit.private_key_for(target)) and target.encrypt_to:
        raise Invalid(f"this kit lacks the private key for {target.place}; give it as --identity")
    return key


def opener_with(*kits_with_keys: Kit | None) -> Opener:
    """Return an `open_source` for backups that are only compared. If their names are hidden, that needs a kit's key."""
    from peer.services.backup.target.ciphers import for_identities

    ciphers = [for_identities(key) for kit in kits_with_keys if kit for key in kit.backup_keys]

    def open_with_keys(place: str, credentials: dict[str, str] | None, target_at: datetime | None) -> Source:
        source = open_source(place, credentials, target_at)
        source.spare_keys = ciphers
        return source

    return open_with_keys


def opened_target(
    kit: Kit, target: KitTarget, target_at: datetime | None
) -> AbstractContextManager[tuple[Source, Cipher | None]]:
    return _opened(target.place, target.credentials, _private_key(kit, target), target_at)


def choose_target(kit: Kit, target_at: datetime | None, wanted: Selection) -> tuple[str, Verdict]:
    """The name of the kit's backup to read, and what that leaves out."""
    from tools.restoring.choosing.choice import Verdict, choose_backup
    from tools.restoring.choosing.comparing import BackupComparer

    if not kit.backups:
        raise Invalid(
            f"this {kit.atoll} names no backup; give the kit that was written when the backup was added"
        )
    if len(kit.backups) == 1:
        return next(iter(kit.backups)), Verdict([], [])
    places, names = BackupComparer(opener_with(kit), target_at, wanted), {}
    for name, target in kit.backups.items():
        try:
            with opened_target(kit, target, target_at) as (source, identities):
                source.open(identities)
                places.add(source, target.place)
            names[target.place] = name
        except AtollError as error:
            note(f"the backup {name} cannot be read: {error}")
            if isinstance(error, Unavailable):
                places.unreadable.append(target.place)
            else:  # its names may be readable, as without its private key
                places.scan_target(target)
    if not (candidates := [candidate for candidate in places.candidates if candidate.place in names]):
        return next(iter(kit.backups)), Verdict([], [])
    best, caveats = choose_backup(candidates, wanted.bucket, places.candidates)
    note(f"of the kit's backups, only {names[best.place]} is read, at {best.place}")
    verdict = places.verdict_for(best)
    return names[best.place], verdict._replace(caveats=caveats + verdict.caveats)


@contextmanager
def _opened(
    place: str, credentials: dict[str, str] | None, private_key: str | None, target_at: datetime | None
) -> Iterator[tuple[Source, Cipher | None]]:
    from peer.services.backup.target.ciphers import for_identities

    identities = None if private_key is None else for_identities(private_key)
    with terminable(), closing(open_source(place, credentials, target_at)) as source:
        yield source, identities


def _only_if_typed(context: click.Context, option: click.Parameter, value: object) -> object:
    """A value in the environment or a config file is meant for other commands, and must not give away or delete files."""
    return value if context.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE else None


@click.command()
@excludes("--damaged", "--at", "--into", "--tenant", "--undelete")
@excludes("--delete", "--into", "--undelete")
@needs("--delete", Case("BUCKET", lambda given: given["wanted"]))
@needs("--delete", "--at")
@needs("--undelete", Case("BUCKET", lambda given: given["wanted"]))
@needs("--into", Case("BUCKET", lambda given: given["wanted"]))
@needs("--tenant", Case("BUCKET", lambda given: given["wanted"]))
@click.argument("wanted", metavar="[BUCKET[/FOLDER or KEY]]", required=False)
@reads_target(required=True)
@click.option("--at", type=PastTime(), help="Restore the state of this time, not the newest.")
@click.option(
    "--undelete", is_flag=True, help="Also give the files that were deleted last their last content."
)
@click.option(
    "--delete",
    is_flag=True,
    callback=_only_if_typed,
    help=f"With --at: then delete the later objects that the backup has. {ONLY_AS_FLAG}",
)
@click.option("--into", metavar="BUCKET[/FOLDER]", help="Restore to another place.")
@click.option(
    "--tenant",
    metavar="NAME",
    callback=_only_if_typed,
    help=f"Give the objects to this tenant, not to the one that had them. {ONLY_AS_FLAG}",
)
@click.option("--damaged", is_flag=True, help="Restore only the objects that `atoll repair damaged` lists.")
@click.option("-n", "--dry-run", is_flag=True, help="List all that would be restored, and change nothing.")
@click.option(
    "--jobs", type=click.IntRange(1, 64), help="Objects in parallel. By default 8, or many small ones."
)
@confirms
@lists
@connects
def restore(
    wanted: str | None, place: str, keys: Path | None, ca: str | None, identity: str | None, at: datetime | None,
    target_at: datetime | None, into: str | None, damaged: bool, dry_run: bool, jobs: int | None,
    tenant: str | None = None, undelete: bool = False, delete: bool | None = False,
) -> int:  # fmt: skip
    """Restore everything into an empty cluster, or one bucket, folder or object into any cluster.

    The command only reads the backup, and verifies every object. It says who can read the destination, and asks before
    it shows files to new readers, replaces a newer object, or replaces any in a bucket without versions. Objects that
    are not in the backup stay. After an interruption, run it again: it sends only what is missing. The exit code is 0
    only if everything was restored.

    A new bucket belongs to the tenant that had the objects. To read another tenant's yourself, give --tenant operators.

    \b
      atoll backup restore --from /mnt/usb/atoll --identity backup.key
      atoll backup restore --damaged --from /mnt/usb/atoll --identity backup.key
      atoll backup restore photos/2026 --at 'yesterday 18:00' --into photos-restored \\
          --from https://s3.example.org/atoll-copy \\
          --from-credentials-file keys.json --identity backup.key
    """
    from tools.restoring.command import RestoreCommand
    from tools.restoring.repairing import repair_damaged
    from tools.restoring.sending.uploading import JOBS

    named = None if wanted is None else split_target(utf8_name(wanted))
    elsewhere = None if into is None else split_target(utf8_name(into))
    with opened(
        place, keys, ca, identity, target_at, named, at, files=not damaged, undeletes=undelete, compares=not damaged
    ) as (source, identities):  # fmt: skip
        if damaged:
            source.open(identities)
            with connect() as client:
                return repair_damaged(source, client, named, jobs or JOBS, dry_run)
        reading = from_options(source, place, keys, ca, identity, target_at)
        adding = _file_options({"--to-credentials-file": keys or "FILE", "--to-ca-file": ca})
        work = RestoreCommand(source, identities, at, adding, reading, undelete=undelete)
        work.prepare(named, elsewhere, utf8_name(tenant or ""))
        with connect() as client:
            return work.run(client, jobs, dry_run, bool(delete))


def from_options(
    source: Source, place: str, keys: Path | None, ca: str | None, identity: str | None, target_at: datetime | None
) -> list[str]:  # fmt: skip
    """Return the options with which a printed command opens the same backup."""
    if _is_kit(place):
        identity = identity or place
    files = _file_options({"--from-credentials-file": keys, "--from-ca-file": ca, "--identity": identity})
    return [
        "--from",
        str(source.address),
        *files,
        *(["--target-at", target_at.isoformat()] if target_at else []),
    ]


def _file_options(files: dict[str, Path | str | None]) -> list[str]:
    """Options for a command that is printed. A pipe is shown as FILE, because it cannot be read again."""
    words = []
    for option, name in files.items():
        if name is not None:
            file = Path(name).expanduser()
            words += [option, str(file) if file.is_file() else "FILE"]
    return words


def utf8_name(name: str) -> str:
    if name != name.encode(errors="replace").decode():
        raise Invalid(f"{clean(name)} is not UTF-8, as the names of all buckets and objects are")
    return name


def open_source(place: str, credentials: dict[str, str] | None, target_at: datetime | None) -> Source:
    from peer.services.backup.target.store import Address, Credentials
    from tools.restoring.formatting import datetime_to_us
    from tools.restoring.reading.source import Source

    has_drive = bool(os.path.splitdrive(place)[0])  # only on Windows
    if not has_drive and not os.path.isdir(place):
        if match := re.fullmatch(r"([^/]+):(/(?!/).*)", place):
            machine, place = match.groups()
            if machine != socket.gethostname():
                raise Invalid(
                    f"a folder is read where this command runs; run this on {machine}, with --from {place}"
                )
        elif re.fullmatch(r"[\w.-]+", place):
            raise Invalid(
                f"there is no folder {place}; --from takes a kit, or a backup's address, which `atoll backup list` shows"
            )
    if has_drive or place.startswith(("~", "./", "../")) or (place and os.path.isdir(place)):
        place = os.path.abspath(os.path.expanduser(place))
    address = Address(folder=place) if os.path.splitdrive(place)[0] else Address.parse(place)
    if not address.folder and "access_key" not in (credentials or ()):
        raise Invalid(f"give the keys for {address.endpoint} with --from-credentials-file FILE")
    return Source(
        address,
        Credentials(**credentials) if credentials else None,
        datetime_to_us(target_at) if target_at else None,
    )
