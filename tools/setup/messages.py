"""Turns the decisions of `rules` and `kit_rules` into error messages, warnings and advice."""

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path

from atoll.errors import AtollError, Conflict, Invalid, Unavailable
from tools.clikit.recovery_kit import Kit
from tools.clikit.setup_state import SetupState
from tools.setup import system
from tools.setup.facts import Facts
from tools.setup.kit_rules import KitAdvice, MissingSecret, SecretKind
from tools.setup.rules import Refusal

INVITE_COMMAND = "ssh root@{} atoll setup --invite | sudo atoll setup DISK... --from -"
MOVE_FILES_ASIDE = "systemctl stop atoll; mv /etc/atoll /etc/atoll.old; mv /var/lib/atoll /var/lib/atoll.old"
RESTORE_COMMAND = "sudo atoll setup DISK... --from KIT --no-drill"
DRILL = (
    "This is a drill: it gets none of the real cluster's later changes. If that is ever lost, restore anew on empty"
    f" disks: {RESTORE_COMMAND}\nTo keep this cluster instead, if the old one is gone for good: sudo atoll setup --from KIT"
    " --no-drill"
)
NOT_COMPARED = (
    "this drill is not compared with the real cluster's backup, and does not take it over. If that has later changes"
    f" which you trust, restore anew on empty disks: {RESTORE_COMMAND}"
)
INCOMPLETE = (
    "the restore into this cluster was incomplete, and setup does not repeat it. Files may be missing, because the"
    " backup was damaged, unreadable, partial or outdated. `atoll backup check --from KIT --all` names damaged"
    " files, and `atoll backup restore BUCKET --from ...` gets files from another copy"
)
# Completes the row "may fail" of setup's summary, for a machine with two disks that mirror each other.
MIRROR_MAY_LOSE = (
    "1 disk; if the machine starts without it, Atoll waits for a command that `atoll status` prints"
)
RESTORE_REFUSED = "RestoreRefused"
"""The code of an error that running setup again cannot fix."""
PASTED = "-"
"""Used as the path of a kit that was read from standard input."""
_START_OVER = f"If all its disks are lost for good, put its files aside first: {MOVE_FILES_ASIDE}"
_REFUSALS: Mapping[Refusal, tuple[type[AtollError], str]] = {
    Refusal.DISK_OF_OTHER_CLUSTER: (
        Conflict,
        "{disk} belongs to another cluster than this {kit_or_invitation}; give that cluster's, or use empty disks. A drill"
        " has a kit of its own",
    ),
    Refusal.KEYS_OF_OTHER_CLUSTER: (Conflict, "{etc} has the keys of another cluster. " + _START_OVER),
    Refusal.NO_DISKS_GIVEN: (
        Invalid,
        "give a directory on each disk, as in: sudo atoll setup /mnt/disk1 /mnt/disk2",
    ),
    Refusal.DISKS_MISSING: (
        Conflict,
        "this machine belongs to a cluster, but none of its disks is there. Mount them, or join with new"
        f" ones: {INVITE_COMMAND.format('OTHER-MACHINE')}\n{_START_OVER}",
    ),
    Refusal.UNFINISHED_KIT_MISSING: (  # a backup that the unfinished run has added is unreadable without the kit
        Invalid,
        "the last setup is unfinished, and needs its kit, {kit_path}; give it as --from."
        " If it is lost, remove {etc}/setup.json, and a backup that was added with it",
    ),
    Refusal.NOT_AN_ADDRESS: (
        Invalid,
        "--advertise takes an IP address without port or prefix, such as 10.8.0.1; a name or URL for people is --name",
    ),
    Refusal.ADDRESS_UNREACHABLE: (
        Invalid,
        "other machines cannot connect to {place}; give this machine's address on the VPN as --advertise",
    ),
    Refusal.ADDRESS_MISSING: (
        Invalid,
        "this machine does not have the address {place}; start its VPN, or give one that `ip address` shows",
    ),
    Refusal.ADDRESS_NOT_SERVED: (
        Invalid,
        "the service does not listen at {place}; give another --advertise, or set `host` in {etc}/atoll.toml:"
        ' "0.0.0.0" is all addresses of IPv4, and "::" all of IPv6',
    ),
    Refusal.VPN_MISSING: (
        Invalid,
        "the other machines reach this one over a VPN, at {place}, but it lacks that address; start the VPN, or give"
        " its new address as --advertise",
    ),
    Refusal.NOT_A_ZONE: (  # "ann" is an example of a name
        Invalid,
        "--zone takes a name of up to 63 letters, digits, dots and hyphens, such as ann",
    ),
    Refusal.ZONE_NEEDS_CLUSTER: (
        Unavailable,
        "the zone changes only while the cluster answers here; run setup without --zone first",
    ),
    Refusal.ZONE_HAS_BACKUP: (
        Conflict,
        "a backup goes to a folder in the zone {place}, and would fail. Keep the zones as they are, or first back up"
        " to an S3 bucket with --backup, and end the other with `atoll backup remove`",
    ),
    Refusal.NOT_RESTORED: (  # these flags were given for a cluster that does not come from a restore
        Invalid,
        "--at, --target-at and --drill need a kit and empty disks; see `atoll backup restore`",
    ),
    Refusal.OTHER_TIME_RESTORED: (
        Conflict,
        "the state of {time} is restored here; leave the time out."
        f" For another one, begin again with empty disks, after: {MOVE_FILES_ASIDE}",
    ),
    Refusal.TOO_LATE_FOR_DRILL: (
        Conflict,
        f"this was begun with --no-drill. For a drill, use empty disks, after: {MOVE_FILES_ASIDE}",
    ),
    Refusal.DRILL_NEEDS_KIT: (
        Invalid,
        "this is a drill; also give its kit as --from, which names the restored backup",
    ),
    Refusal.DRILL_NOT_ANSWERING: (
        Unavailable,
        "the drill does not answer here yet; run setup without --no-drill first",
    ),
    Refusal.BACKUP_NOT_MOUNTED: (
        Invalid,
        "no backup disk is mounted at {place}; mount it, or an empty one in its place, and run this again."
        " If that folder is meant to be on the system's disk, first end its backup with `atoll backup remove`",
    ),
    Refusal.OTHER_BACKUP_THERE: (
        Conflict,
        "{place} holds another backup than the one that this cluster writes there, so it is left alone; mount the right"
        " disk, or an empty one. Disks in rotation each need a mount point of their own",
    ),
    Refusal.MASTER_KEY_UNREADABLE: (
        Invalid,
        "the master key's file is unreadable or malformed, or its command fails; mend that first",
    ),
    Refusal.MASTER_KEY_MISSING: (
        Invalid,
        "the master key is missing; give the recovery kit or an invitation as --from",
    ),
    Refusal.DISKS_LOCKED: (
        Invalid,
        "no key of this machine or of the kit opens the disks' cluster key; give a newer kit or an invitation as --from",
    ),
    Refusal.MASTER_KEY_OUTDATED: (
        Invalid,
        "the cluster has a newer master key; give its newest kit, or a new invitation, as --from",
    ),
    Refusal.ENCRYPTION_IS_FIXED: (
        Invalid,
        'setup chooses encryption only once; see "Encryption at rest" in docs/security.md',
    ),
    Refusal.CLUSTER_NOT_ANSWERING: (
        Unavailable,
        "the cluster does not answer here yet; run setup without --backup first",
    ),
    Refusal.STORE_UNCLEAR: (Invalid, "say with --backup which store the credentials are for"),
    Refusal.BACKUP_NOT_IN_KIT: (
        Invalid,
        "--backup is not in this kit; finish this setup without it, and then add it",
    ),
    Refusal.NO_BACKUP_IN_KIT: (
        Invalid,
        "the disks are empty, and this kit names no backup; mount the old disks, or give a newer kit",
    ),
}


def refusal_error(refusal: Refusal, facts: Facts, state: SetupState, place: str = "") -> AtollError:
    """`place` is the address, zone or backup location that the refusal is about."""
    error_type, template = _REFUSALS[refusal]
    return error_type(
        template.format(
            place=place,
            disk=facts.host.member_dir,
            kit_or_invitation=facts.given_kit.atoll if facts.given_kit else None,  # `atoll` is the kit's type
            etc=system.ETC,
            kit_path=state.work.kit,
            time=state.at or state.target_at or "the newest time",
        )
    )


def shared_folder_warning(name: str, zone: str) -> str:
    return (
        f"any machine of the zone {zone} may write the backup {name}, and fails unless it has the same folder; share"
        " that between them, or back up to an S3 bucket"
    )


def restore_refused_error(reason: str) -> AtollError:
    return Conflict(
        f"{reason}.\nThis setup cannot be finished. Copy out what you have stored here since, and run:"
        f" {MOVE_FILES_ASIDE}\nThen repeat the command with empty disks",
        code=RESTORE_REFUSED,
    )


def pinned_mount_text(mount: Path, *, is_refused: bool) -> str:
    """Say how to move a disk that is mounted directly below /, where the service pins it (keeps it open). A disk that
    setup refuses is not in use yet, so it can simply be mounted elsewhere."""
    suggested = Path("/mnt", "disk" if mount == Path("/mnt") else mount.name)
    problem = (
        f"the disk at {mount} is mounted directly below /, where the service does not notice that it is replaced, and"
        " may not start once it has failed"
    )
    if is_refused:
        return f"{problem}; mount it at {suggested}, and give that path"
    if suggested.is_relative_to(mount):  # the mount is /mnt itself, which a symlink cannot replace
        return (
            f"{problem}; run `systemctl stop atoll` before you unmount it, and start the service afterwards"
        )
    return (
        f"{problem}. To move it: run `systemctl stop atoll`, mount it at {suggested}, also in /etc/fstab, and run"
        f" `rmdir {shlex.quote(str(mount))} && ln -s {shlex.join([str(suggested), str(mount)])} && atoll setup`"
    )


def newer_backup_error(place: str) -> AtollError:
    """Advise a new restore from the newer backup at `place`. That restore will list the buckets that it lacks."""
    return Conflict(
        f"the backup at {place} has later changes than the one that this drill has read. To get them, restore anew on"
        f" empty disks, with --backup {shlex.quote(place)}; that names any buckets that are then left to restore",
        code="OtherBackupIsNewer",
    )


def takeover_error(cause: AtollError, place: str, state: SetupState) -> AtollError:
    """Explain that the drill cannot take over the backup at `place`, and add the commands that fit the `cause`."""
    restore_command = ["sudo", "atoll", "backup", "restore", "--from", place, "--identity", "KIT"]
    restore_command += ["--at", state.at.isoformat()] if state.at else []
    start_over = (
        f"For a new cluster on this machine: {MOVE_FILES_ASIDE}; then, with empty disks: {RESTORE_COMMAND}"
    )
    if cause.code == "OtherWriter":  # the text of this `cause` says whether repeating the restore would help
        remedies = (
            f"Only if that says to repeat the restore: {shlex.join(restore_command)};"
            f" then run this command again.\n{start_over}"
        )
    elif cause.code == "OtherBackupIsNewer":
        remedies = start_over
    else:
        remedies = "If the backup has moved, add --backup PLACE."
    text = f"this remains a drill: {cause}\n{remedies}\nTo keep this cluster without that backup, add --backup NEW-PLACE."
    return Conflict(text) if isinstance(cause, Conflict) else Invalid(text)


def missing_secret_text(missing: MissingSecret, kit: Kit) -> str:
    """Return the rest of a sentence that begins with "the recovery kit"."""
    match missing.kind:
        case SecretKind.MASTER_KEY:
            return "needs the master key, which this machine lacks; run this on another one"
        case SecretKind.PRIVATE_KEY:
            return f"needs the private key of the backup {missing.backup}; give --from OLD-KIT or --identity backup.key"
        case SecretKind.CREDENTIALS:
            url = kit.backups[missing.backup].to
            return f"needs the credentials for {url}; give it as --backup, with --backup-credentials-file"


_ADVICE: Mapping[KitAdvice, str] = {
    KitAdvice.NEW: "\nThe recovery kit is {}. Without it, a lost system disk or a fire can cost you all data."
    "\nPut it into a password manager, and then delete it from this machine.",
    KitAdvice.NEW_OF_DRILL: "\nThe kit of this drill is {}. It replaces no other kit, but has your real keys, too."
    "\nStore it elsewhere for as long as you keep the drill, and then take it off this machine.",
    KitAdvice.OF_REAL_CLUSTER: "Keep {}: only that sets your real cluster up again. Keep it away from this machine.",
    KitAdvice.NAMES_OTHER_BACKUP: "Also keep {}, away from this machine: it names a backup that the new kit does not.",
    KitAdvice.KEEP: "Keep {}, but not on this machine: move it into a password manager.",
    KitAdvice.REPLACED: "The new kit replaces {}, which you can delete.",
    KitAdvice.INVITATION: "An invitation holds keys, so delete {}.",
}


def advice_lines(advice_by_path: Mapping[str, KitAdvice]) -> Iterator[str]:
    for advice, text in _ADVICE.items():
        if paths := [path for path in advice_by_path if advice_by_path[path] is advice]:
            yield text.format(
                ", ".join("the kit that you gave" if path == PASTED else path for path in paths)
            )
