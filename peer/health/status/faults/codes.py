"""The health codes, each with its usual remedy and with how the title of status names it.

This module imports little, because `atoll doctor` shows the usual remedy of a fault whose advice status has put off.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from peer.base.words import names


class Headline(NamedTuple):
    """How the title names a fault.

    Serious and minor faults are ranked apart: any serious fault hides all minor ones, whatever their ranks. Among faults of
    one kind, the lower `rank` comes first.

    `phrase` follows "Working, but ". In it, {disk}, {machine} or {place} stand for the peers concerned, and {is} and {has}
    agree with their number. Without a phrase, the title shows the fault's own statement.
    """

    is_serious: bool
    rank: int
    phrase: str = ""
    explained: bool = False
    """Whether the fault's explanation follows the phrase."""


def _serious(rank: int, phrase: str = "", *, explained: bool = False) -> Headline:
    return Headline(True, rank, phrase, explained)


def _minor(rank: int, phrase: str = "", *, explained: bool = False) -> Headline:
    return Headline(False, rank, phrase, explained)


class HealthCode(NamedTuple):
    remedy: str = ""
    """Used unless a fault has advice; {peers} stands for the peers concerned. "" if the fault heals by itself."""
    headline: Headline = _minor(1_000)
    per_machine: bool = False
    """Whether equal faults of all peers of a machine are merged into one."""


CODES: Final[Mapping[str, HealthCode]] = {
    # --- data that cannot be reached
    "no_quorum": HealthCode("Start the peers that are down. They find each other, even at new addresses."),
    "fragments_unreadable": HealthCode(
        "Start the peers that are down. Do not remove them: their fragments are needed."
    ),
    "objects_damaged": HealthCode(
        "Run `atoll repair damaged`. It lists the objects, and says how to restore them."
    ),
    "link_down": HealthCode("Check cables, routes and firewalls between the machines.", _serious(60)),
    "cut_off": HealthCode("Until the network is repaired, send clients to machines that reach the others."),
    # --- peers and disks that have failed
    "cannot_restart": HealthCode(
        "Install Atoll anew for {peers}, with a Python that works. Only then restart it.",
        _serious(170, "Atoll could not start again on {machine}"),
        per_machine=True,
    ),
    "not_applied": HealthCode(
        "Correct the file of `--apply` for {peers}. Atoll reads it again within a minute.",
        _serious(175, "the file of --apply on {machine} needs a correction"),
        per_machine=True,
    ),
    "requests_failing": HealthCode(
        "Read the log of {peers}, then restart it. If requests fail again, downgrade Atoll.",
        _serious(80, "requests keep failing on {machine}", explained=True),
    ),
    "disk_not_mounted": HealthCode(
        "Mount the disk. Atoll notices it by itself.", _serious(30, "{disk} {is} not mounted")
    ),
    "disk_waiting": HealthCode(
        "See Atoll's log for the command that takes the disk into use.",
        _serious(40, "{disk} {is} out of use", explained=True),
    ),
    "disk_failed": HealthCode(
        "Check the disk and mount it anew, or mount an empty one in its place.",
        _serious(20, "{disk} {has} failed"),
    ),
    "peer_down": HealthCode(
        'Start {peers} again. If that cannot be done, see "A dead peer" in docs/troubleshoot.md.',
        _serious(10, "{place} {is} down"),
    ),
    "rolled_back": HealthCode(
        "Keep {peers} running. It joins again once a majority of the others answers, and copies what it lacks.",
        _serious(50),
    ),
    "encryption_key": HealthCode(
        "Restart Atoll on {peers} with the master key (--encryption-key-file).",
        _serious(70, "the master key is missing on {machine}"),
        per_machine=True,
    ),
    "disk_full": HealthCode(
        "Free space on {peers} (old versions too), add a disk, or raise --capacity.",
        _serious(120, "{disk} {is} full"),
        per_machine=True,
    ),
    "disk_read_only": HealthCode(
        "Check the disk of {peers} and its mount. Writes resume by themselves.",
        _serious(100, "{disk} {is} read-only"),
    ),
    "chunks_missing": HealthCode(
        "Start the peers that are down. They may have the missing data.",
        _minor(20, "some data cannot be found"),
    ),
    "recovering": HealthCode(
        "Start the surviving peers that are down.", _serious(180, "{place} {is} recovering")
    ),
    "old_version": HealthCode(
        'Stop Atoll on {peers}, and upgrade it there: see "From an older version" in docs/upgrade.md.',
        _serious(160, "Atoll is too old on {machine}"),
        per_machine=True,
    ),
    "writes_wait": HealthCode(
        "Start all peers, so that the change of the ring can end, or cancel it with `atoll ring abort`.",
        _serious(161, "writes wait for a change of the ring"),
    ),
    "too_few_peers": HealthCode("Add a disk, a machine or a peer."),
    "seats_vacant": HealthCode(
        "Add a disk or a machine, or choose an erasure code that fits: `atoll ring set-code auto`."
    ),
    "software_failing": HealthCode(
        "Restart {peers}. If it fails again, downgrade Atoll and report the traceback in its log.",
        _minor(30, "Atoll has hit a bug on {machine}"),
    ),
    "silent": HealthCode(
        "If this lasts, check the process, disk and network of {peers}.",
        _minor(10, "{place} {is} not answering"),
        per_machine=True,
    ),
    # --- restores and backups. A backup's target is where it is stored.
    "restore_stopped": HealthCode(
        "Repeat the `atoll backup restore`. Or use a bucket as it is: `atoll bucket set NAME --open`."
    ),
    "restoring": HealthCode(
        "Keep `atoll backup restore` running. It opens each bucket when that is complete."
    ),
    "backup_failing": HealthCode("`atoll backup status` shows what the target answers.", _serious(190)),
    "backup_held": HealthCode(
        "Restore what the cluster has lost, then run `atoll backup add NAME --confirm`.", _serious(200)
    ),
    "backup_damaged": HealthCode(
        "Check the target, then run `atoll backup check NAME --all`.", _serious(210)
    ),
    "backup_late": HealthCode(
        "See in `atoll backup status` what it waits for. Raise its --limit, or speed up the link.",
        _serious(220),
    ),
    "backup_copying": HealthCode(
        "If a copy of the backup broke off, keep its former disk: only that may have deleted and replaced files."
    ),
    "backup_same_disk": HealthCode("Add a backup on another disk, then remove this one."),
    # --- faults that do little harm yet
    "tls_certificate": HealthCode(
        "Renew the certificate of {peers}, or correct its files.",
        _minor(40, "the TLS certificate of {machine} needs attention", explained=True),
        per_machine=True,
    ),
    "database_disk_filling": HealthCode(
        "Free space there, or give a larger --rows.", _minor(45, "{disk} {is} filling up")
    ),
    "disk_unreliable": HealthCode(
        "Replace the disk of {peers}. If the new one does the same, check cables and memory.",
        _minor(50, "damage keeps appearing on {disk}"),
    ),
    "backup_filling": HealthCode(
        "Free space on the backup's disk, but delete none of its files; or add a backup on a larger one.",
        _minor(60),
    ),
    "backup_certificate": HealthCode(
        "Renew the store's certificate, or give a new CA file: `atoll backup add NAME --to-ca-file FILE`.",
        _minor(70),
    ),
    "cluster_key": HealthCode("Run `atoll ring rotate-key` again, unless it is still running."),
    "target_refusing": HealthCode(
        "Test the webhook with `atoll target test`. Events wait for it for three days.",
        _minor(120, "a webhook is failing"),
    ),
    "clock_skew": HealthCode(
        "Synchronise the clock of {peers} by NTP.",
        _minor(90, "the clock of {machine} may be wrong", explained=True),
        per_machine=True,
    ),
    "link_lossy": HealthCode("Check cables, switch ports and load between the machines."),
    "disk_slow": HealthCode(
        "Check the disk of {peers}, and what else uses it.", _minor(80, "{disk} {is} slow")
    ),
    "loop_blocked": HealthCode(
        "Check whether {peers} is overloaded, suspended or out of memory.",
        _minor(100, "Atoll stood still on {machine}"),
    ),
    "codec_slow": HealthCode(
        "Install the package pyeclib or the system's ISA-L for {peers}, and restart. The log has the cause.",
        _minor(110, "erasure coding is slow on {machine}"),
        per_machine=True,
    ),
    # --- states that usually pass
    "database_damaged": HealthCode(
        "Start the peers that are down; {peers} then rejoins by itself. If this recurs, replace the disk.",
        _serious(130, "the database of {place} is damaged"),
    ),
    "not_ready": HealthCode("Wait, or ask another peer with --endpoint."),
    "leaving": HealthCode("Keep {peers} running until `atoll status` no longer says that it is leaving."),
    # --- too little redundancy
    "copies_waiting": HealthCode(
        "Add a disk. Or free space, then raise the copies with `atoll ring set-replicas`."
    ),
    "no_machine_may_fail": HealthCode("Do not stop any machine now. Add machines until there are three."),
    "no_failures_tolerated": HealthCode("Do not stop any peer now. Start those that are down, or add peers."),
    # --- work that Atoll does by itself
    "ring_changing": HealthCode(),
    "chunks_moving": HealthCode(),
    "fragments_moving": HealthCode(),
    "catching_up": HealthCode(per_machine=True),
    "chunks_damaged": HealthCode(headline=_serious(140, "{disk} {has} damaged data")),
    "rows_damaged": HealthCode(headline=_serious(150, "{disk} {has} damaged metadata")),
    "changes_missed": HealthCode(),
    "hints_dropped": HealthCode(),
}
"""The most urgent first: status shows the remedies in this order."""
REMEDIES: Final[Mapping[str, str]] = {name: code.remedy for name, code in CODES.items() if code.remedy}

DATABASE_MISSING: Final = _serious(35, "the database of {disk} cannot be found")
"""The headline of `disk_not_mounted`, if the missing disk is that of the database."""
DISK_HANGING: Final = _serious(110, "{disk} {is} hanging")
"""The headline of `disk_slow`, if the disk does not answer at all."""


def usual_remedy(code: str, peers: Collection[str] = ()) -> str:
    """The remedy for a health code; "" if the code is unknown, or its fault heals by itself."""
    return REMEDIES.get(code, "").format(peers=names(peers) or "that peer")
