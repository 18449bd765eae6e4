"""What an operator can do about each health code. docs/troubleshoot.md says more.

The answer to `GET /v1/cluster` includes these remedies (`peer.status.verdict.answers`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from peer.base.words import names

SERVICE_CONFIG: Final = "/etc/atoll/atoll.toml"
TWO_MACHINES: Final = "with two machines, keep both running: if one stops, storage can go offline"
COMPARING: Final = "both disks are needed to answer, until they have compared their data"
PUBLIC_KEY: Final = "`age-keygen -o new.key` prints a PUBLIC-KEY; keep new.key elsewhere, for restores."

EXPIRED: Final = "its TLS certificate has expired"
RENEWAL: Final = "replace the files of --tls-cert and --tls-key; no restart is needed"
SERVICE_RENEWAL: Final = (
    f"overwrite the files that `tls-cert` and `tls-key` name in {SERVICE_CONFIG}, not the originals that setup has"
    " copied; no restart is needed"
)
REINSTALL: Final = (
    "Before {machine} or its Atoll restarts, run there in a clone of Atoll:"
    " `sudo make install`, then `sudo atoll setup`."
)
REMEDIES: Final[Mapping[str, str]] = {
    "no_quorum": "Start the peers that are down. They find each other, even at new addresses.",
    "fragments_unreadable": "Start the peers that are down. Do not remove them: their fragments are needed.",
    "objects_damaged": "Run `atoll repair damaged`. It lists the objects, and says how to restore them.",
    "link_down": "Check cables, routes and firewalls between the machines.",
    "cut_off": "Until the network is repaired, send clients to machines that reach the others.",
    "cannot_restart": "Install Atoll anew for {peers}, with a Python that works. Only then restart it.",
    "requests_failing": "Read the log of {peers}, then restart it. If requests fail again, downgrade Atoll.",
    "disk_not_mounted": "Mount the disk. Atoll notices it by itself.",
    "disk_waiting": "See Atoll's log for the command that takes the disk into use.",
    "disk_failed": "Check the disk and mount it anew, or mount an empty one in its place.",
    "peer_down": 'Start {peers} again. If that cannot be done, see "A dead peer" in docs/troubleshoot.md.',
    "rolled_back": "Keep {peers} running. It joins again once a majority of the others answers, and copies what it lacks.",
    "encryption_key": "Restart Atoll on {peers} with the master key (--encryption-key-file).",
    "disk_full": "Free space on {peers} (old versions too), add a disk, or raise --capacity.",
    "disk_read_only": "Check the disk of {peers} and its mount. Writes resume by themselves.",
    "chunks_missing": "Start the peers that are down. They may have the missing data.",
    "recovering": "Start the surviving peers that are down.",
    "old_version": "Start {peers} with the version of the others.",
    "too_few_peers": "Add a disk, a machine or a peer.",
    "seats_vacant": "Add a disk or a machine, or choose a code that fits: `atoll ring set-code auto`.",
    "software_failing": "Restart {peers}. If it fails again, downgrade Atoll and report the traceback in its log.",
    "silent": "If this lasts, check the process, disk and network of {peers}.",
    "restore_stopped": "Repeat the `atoll backup restore`. Or use a bucket as it is: `atoll bucket set NAME --open`.",
    "restoring": "Keep `atoll backup restore` running. It opens each bucket when that is complete.",
    "backup_failing": "`atoll backup status` shows what the target answers.",
    "backup_held": "Restore what the cluster has lost, then run `atoll backup add NAME --confirm`.",
    "backup_damaged": "Check the target, then run `atoll backup check NAME --all`.",
    "backup_late": "See in `atoll backup status` what it waits for. Raise its --limit, or speed up the link.",
    "backup_same_disk": "Add a backup on another disk, then remove this one.",
    "tls_certificate": "Renew the certificate of {peers}, or correct its files.",
    "disk_unreliable": "Replace the disk of {peers}. If the new one does the same, check cables and memory.",
    "backup_filling": "Free space on the backup's disk, but delete none of its files; or add a backup on a larger one.",
    "backup_certificate": "Renew the store's certificate, or give a new CA file: `atoll backup add NAME --to-ca-file FILE`.",
    "cluster_key": "Run `atoll ring rotate-key` again, unless it is still running.",
    "target_refusing": "Test the webhook with `atoll target test`. Events wait for it for three days.",
    "clock_skew": "Synchronise the clock of {peers} by NTP.",
    "link_lossy": "Check cables, switch ports and load between the machines.",
    "disk_slow": "Check the disk of {peers}, and what else uses it.",
    "loop_blocked": "Check whether {peers} is overloaded, suspended or out of memory.",
    "codec_slow": "Install the package pyeclib or the system's ISA-L for {peers}, and restart. The log has the cause.",
    "database_damaged": "Start the peers that are down; {peers} then rejoins by itself. If this recurs, replace the disk.",
    "not_ready": "Wait, or ask another peer with --endpoint.",
    "leaving": "Keep {peers} running until `atoll status` no longer says that it is leaving.",
    "copies_waiting": "Add a disk. Or free space, then raise the copies with `atoll ring set-replicas`.",
    "no_machine_may_fail": "Do not stop any machine now. Add machines until there are three.",
    "no_failures_tolerated": "Do not stop any peer now. Start those that are down, or add peers.",
}
"""Remedies by health code, the most urgent first. A fault whose code is missing here heals by itself."""


def remedy(code: str, peers: Collection[str] = ()) -> str:
    """The remedy for a health code, which may name `peers`. "" for a code that is unknown, or whose fault heals by
    itself."""
    return REMEDIES.get(code, "").format(peers=names(peers) or "that peer")
