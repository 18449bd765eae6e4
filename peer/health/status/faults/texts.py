"""The wording of every health code: its messages, its remedy, and how the headline of `atoll status` names it.

Most codes are constants in capitals. Calling one with a message builds a fault, a `Reason`. The functions that follow a
code word its messages from what the rules (`verdict.rules`, `reasons`) have found. To add a health code, add a rule there,
and a `_code` with its message function here.

The codes are declared with the most urgent first, and their remedies are shown in that order. The headline has its own
ranking, `Headline`. A message begins with its subject, and whatever follows its first colon is an explanation.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from shlex import quote
from typing import TYPE_CHECKING, Final, NamedTuple, Unpack

from peer.base.remedies import SERVICE_CONFIG
from peer.base.reports.cluster_status import RECHECKING
from peer.base.reports.node_status import DOWN_WORDS
from peer.base.reports.steps import Step
from peer.base.times import iso_time
from peer.base.words import counted, listed, names, with_hardware, with_verb
from peer.health.status.faults.advice import Advice, advice, step

if TYPE_CHECKING:
    from peer.base.reports.records import DatabaseDisk, Reason, SlowDisk, Standstill
    from peer.base.reports.report import Fault


class Headline(NamedTuple):
    """How the headline names a fault. Serious faults come first, and then those of the lower `rank`.

    In `phrase`, {disk}, {machine} or {place} stand for the peers concerned, and {is} and {has} agree with their number.
    Without a phrase, the headline shows the message up to its first colon.
    """

    is_serious: bool
    rank: int
    phrase: str = ""
    explained: bool = False
    """Whether the explanation from the message follows the phrase."""


class HealthCode(NamedTuple):
    name: str
    remedy: str
    """Used unless a message brings its own; {peers} stands for the peers concerned. "" if the fault heals by itself."""
    headline: Headline | None
    """None if the headline has its own wording for this code, or does not name it."""
    per_machine: bool
    """Whether equal messages about all peers of a machine are merged into one."""

    def __call__(self, message: str, /, **fields: Unpack[Advice]) -> Reason:
        return {"code": self.name, "message": message, **fields}


CODES: Final[dict[str, HealthCode]] = {}


def _code(
    name: str, remedy: str = "", headline: Headline | None = None, *, per_machine: bool = False
) -> HealthCode:
    CODES[name] = HealthCode(name, remedy, headline, per_machine)
    return CODES[name]


def _serious(rank: int, phrase: str = "", *, explained: bool = False) -> Headline:
    return Headline(True, rank, phrase, explained)


def _minor(rank: int, phrase: str = "", *, explained: bool = False) -> Headline:
    return Headline(False, rank, phrase, explained)


def _about(peer: str, code: HealthCode, problem: str) -> Reason:
    return code(f"{peer}: {problem}", node=peer)


NO_DETAILS: Final = "no details yet"
"""Stands in for the cause of a fault that gossip has reported before the peer itself."""

# --- data that cannot be reached

NO_QUORUM = _code("no_quorum", "Start the peers that are down. They find each other, even at new addresses.")
START_HINT: Final = (
    "start the peers that are down: they find each other, even at new addresses. If they are running, restart this one"
    " with --join HOST:PEERPORT of one of them"
)
RECOVER_HINT: Final = "If no majority can be restored, continue without the lost peers: `atoll recover epoch`"


def no_quorum(partitions: int, *, with_start_hint: bool, emptied: Sequence[str], rolled_back: bool) -> Reason:
    """`emptied` names the missing peers that have lost their data. `rolled_back` says that some of them were started
    from an old copy of it."""
    message = f"{counted(partitions, 'partition has lost its', 'partitions have lost their')} majority"
    if with_start_hint:
        message += f"; {START_HINT}"
    if emptied:  # recovery gives up what only the missing peers have, so it is not suggested sooner
        if rolled_back:
            problem = "cannot join again without one"  # follows "... lost their majority."
        else:
            problem = "have lost their databases" if len(emptied) > 1 else "has lost its database"
        message += f". {' and '.join(emptied)} {problem}. {RECOVER_HINT}"
    return NO_QUORUM(message)


FRAGMENTS_UNREADABLE = _code(
    "fragments_unreadable", "Start the peers that are down. Do not remove them: their fragments are needed."
)


def fragments_unreadable(partitions: int, needed: int, width: int) -> Reason:
    return FRAGMENTS_UNREADABLE(
        f"the large objects of {counted(partitions, 'partition')} cannot be read:"
        f" fewer than {needed} of their {width} fragments are on peers that answer"
    )


OBJECTS_DAMAGED = _code(
    "objects_damaged", "Run `atoll repair damaged`. It lists the objects, and says how to restore them."
)


STARTING: Final = "starting"
"""The `case` of the comparisons that every peer makes after its start."""


def objects_damaged(count: int) -> Reason:
    return OBJECTS_DAMAGED(
        f"{counted(count, 'object')} cannot be read: no peer has all of the bytes", **advice(_list_damaged())
    )


def _list_damaged() -> Step:
    purpose = "list the damaged files, and restore them with the command that this prints"
    return step("run", purpose=purpose, command="atoll repair damaged")


def objects_being_rechecked(count: int) -> Reason:
    purpose = "Atoll has checked the damaged files again, for which all peers must answer"
    message = f"{counted(count, 'object')} may be damaged: the last check was before a peer restarted"
    steps = step("wait", purpose=purpose), _list_damaged() | {"otherwise": "that takes too long"}
    return OBJECTS_DAMAGED(message, **advice(*steps)) | {"case": RECHECKING}


LINK_DOWN = _code("link_down", "Check cables, routes and firewalls between the machines.", _serious(60))


def link_down(
    source: str,
    target: str,
    unreached: str,
    addresses: Sequence[str],
    source_addresses: Sequence[str],
    *,
    with_steps: bool,
) -> Reason:
    """`source` and `target` name two machines or peers; they are equal if the cut is between peers of one machine.
    `unreached` names the members that get no traffic. There are `source_addresses` if the cut is mutual."""
    message = f"{source} cannot reach {unreached}"
    if source_addresses:
        message = f"{source} and {target} cannot reach each other"
    if not with_steps:
        ports = _must_be_open([*source_addresses, *addresses])
        return LINK_DOWN(
            message, remedy=f"Check cables, routes and firewalls between {source} and {target}: {ports}."
        )
    steps = [step("connect", machine=target, purpose=_must_be_open(addresses))]
    if source != target:
        steps.append(step("connect", machine=source, otherwise="that does not help"))
    if source_addresses:
        steps[-1]["purpose"] = _must_be_open(source_addresses)
    return LINK_DOWN(message, **advice(*steps))


def _must_be_open(addresses: Sequence[str]) -> str:
    return f"{names(sorted(addresses))} must be open for TCP and UDP"


def link_narrow(first: str, second: str, *, with_steps: bool) -> Reason:
    """`first` and `second` name two machines or peers, of which the first is more likely at fault."""
    message = "large packets are lost between {} and {}".format(*sorted((first, second)))
    steps = [step("check_mtu", machine=first, purpose="small packets pass, so it is probably too large")]
    if second != first:
        steps.append(step("check_mtu", machine=second, otherwise="that does not help"))
    if not with_steps:
        return LINK_DOWN(message, remedy=advice(*steps)["remedy"])
    return LINK_DOWN(message, **advice(*steps))


CUT_OFF = _code("cut_off", "Until the network is repaired, send clients to machines that reach the others.")


def cut_off(peers: str, machines: Sequence[str]) -> Reason:
    message = f"requests that are sent to {peers} can fail: too few peers are in reach there"
    if not machines:
        return CUT_OFF(message)
    steps = [step("connect", machine=machine) for machine in machines]
    steps[-1]["purpose"] = "meanwhile send clients to machines that reach the others"
    return CUT_OFF(message, **advice(*steps))


# --- peers and disks that have failed

CANNOT_RESTART = _code(
    "cannot_restart",
    "Install Atoll anew for {peers}, with a Python that works. Only then restart it.",
    _serious(170, "Atoll could not start again on {machine}"),
    per_machine=True,
)


def cannot_restart(peer: str, cause: str, setup_machine: str | None) -> Reason:
    """`setup_machine` names the peer's machine if `atoll setup` has installed Atoll there."""
    reason = _about(peer, CANNOT_RESTART, f"Atoll could not start again: {cause}")
    if setup_machine is not None:
        reason["remedy"] = (
            f"Before {setup_machine} or its Atoll restarts, run there in a clone of Atoll:"
            " `sudo make install`, then `sudo atoll setup`."
        )
    return reason


NOT_APPLIED = _code(
    "not_applied",
    "Correct the file of `--apply` for {peers}. Atoll reads it again within a minute.",
    _serious(175, "the file of --apply on {machine} needs a correction"),
    per_machine=True,
)


def not_applied(peer: str, problem: str) -> Reason:
    return _about(peer, NOT_APPLIED, problem)


REQUESTS_FAILING = _code(
    "requests_failing",
    "Read the log of {peers}, then restart it. If requests fail again, downgrade Atoll.",
    _serious(80, "requests keep failing on {machine}", explained=True),
)


def requests_fail(peer: str, operations: Sequence[str], fault: Fault | None) -> Reason:
    cause = f": {_place_of(fault)}" if fault else ""
    return _about(
        peer, REQUESTS_FAILING, f"requests keep failing by internal errors ({listed(operations)}){cause}"
    )


def requests_hang(peer: str) -> Reason:
    return _about(peer, REQUESTS_FAILING, "large requests hang, because all its buffers stay in use")


def requests_refused(
    peer: str, operations: Sequence[str], pools: Sequence[str], fault: Fault | None
) -> Reason:
    """The cause is in `pools`, the buffer pools that are used up, or else in `fault`, the latest exception."""
    cause = (
        f"its software fails: {_place_of(fault)}"
        if fault and not pools
        else f"it has no free {listed(pools)} buffers"
    )
    return _about(peer, REQUESTS_FAILING, f"requests keep being refused ({listed(operations)}), and {cause}")


def _place_of(fault: Fault) -> str:
    return f"{fault['error']} at {fault['at']}"


_code(
    "disk_not_mounted", "Mount the disk. Atoll notices it by itself.", _serious(30, "{disk} {is} not mounted")
)
_code(
    "disk_waiting",
    "See Atoll's log for the command that takes the disk into use.",
    _serious(40, "{disk} {is} out of use", explained=True),
)
_code(
    "disk_failed",
    "Check the disk and mount it anew, or mount an empty one in its place.",
    _serious(20, "{disk} {has} failed"),
)


def unusable_disk(code: str, machine: str, path: str, problem: str, hardware: str, remedy: str) -> Reason:
    """For the three codes above. `problem` and `remedy` are worded by the machine's supervisor."""
    reason = CODES[code](with_hardware(f"{path} on {machine}: {problem}", hardware), machine=machine)
    if remedy:
        reason["remedy"] = f"For {path} on {machine}: {remedy[0].lower()}{remedy[1:]}"
    return reason


PEER_DOWN = _code(
    "peer_down",
    'Start {peers} again. If that cannot be done, see "A dead peer" in docs/troubleshoot.md.',
    _serious(10, "{place} {is} down"),
)
ADDRESS_PREFIX: Final = "; its last known address is"


class Absence(NamedTuple):
    """What is known of a peer, or a whole machine, that is down."""

    name: str
    disk: tuple[str, str] | None
    """Path and machine."""
    state: str
    """Its state in gossip. That is "unknown" if the `observer` has not heard of it since starting."""
    observer: str | None
    """The name of the peer that writes the message."""
    is_joining: bool
    silent_for: str
    outlook: str | None
    """How long it has been dead and when it will be removed, as in "(1 min); it is removed in 14 min"."""
    exit_problem: str
    lost_database: bool
    address: str


def peer_down(absence: Absence) -> Reason:
    subject = absence.name + (" ({} on {})".format(*absence.disk) if absence.disk else "")
    if absence.state != "unknown":
        state = f"is {DOWN_WORDS.get(absence.state, absence.state)}"
    elif absence.is_joining:
        state = "is joining, but has not been seen yet"
    else:
        state = f"has not been seen since {absence.observer or 'this peer'} started"
    since = f"({absence.silent_for})" if absence.silent_for else ""
    message = f"{subject} {state} {since if absence.outlook is None else absence.outlook}".rstrip()
    if absence.exit_problem:
        message += f"; it exited with: {absence.exit_problem}"
    if absence.lost_database:
        message += "; it has lost its database, and has asked to join again"
    if absence.address:
        message += f"{ADDRESS_PREFIX} {absence.address}"
    return PEER_DOWN(message)


def if_starting(absence: Absence) -> str:
    """Precedes the remedy for a peer that is down."""
    return f"Wait if {absence.name} is starting. " if absence.state == "unknown" else ""


def removal_outlook(peer: str, outlook: str) -> str:
    """Follows the message about a member's unusable disk. `outlook` is as in `Absence`."""
    return f"; {peer} is dead {outlook}"


ROLLED_BACK = _code(
    "rolled_back",
    "Keep {peers} running. It joins again once a majority of the others answers, and copies what it lacks.",
    _serious(50),
)


def rolled_back(peers: Sequence[str]) -> Reason:
    return ROLLED_BACK(
        f"{with_verb(peers, 'was', 'were')} rolled back: started from a snapshot or an old copy of the data",
        remedy=remedy(ROLLED_BACK.name, peers),
    )


DIVERGED: Final = "diverged"


def diverged(peers: Sequence[str]) -> Reason:
    return ROLLED_BACK(
        f"{with_verb(peers, 'does', 'do')} not join again: an old copy of a disk was started in this cluster",
        remedy=f"Do not empty or replace {names(peers)}. Save the files with the `atoll recover export` in the log there.",
        case=DIVERGED,
    )


ENCRYPTION_KEY = _code(
    "encryption_key",
    "Restart Atoll on {peers} with the master key (--encryption-key-file).",
    _serious(70, "the master key is missing on {machine}"),
    per_machine=True,
)
KEY_LOST_FOR_ALL: Final = "all_files"
KEY_LOST_FOR_ENCRYPTED: Final = "encrypted_files"
"""Values of a fault's field `case`, which tells clients what cannot be read because no peer has the master key."""


def key_problem(unreadable: str | None, missing_key: str | None) -> str:
    if unreadable:
        return f"its master keys cannot be read: {unreadable}"
    return f"it does not have the master key {missing_key}, and answers 503 for encrypted buckets; see --encryption-key-file"


def unusable_key(peer: str, problem: str) -> Reason:
    return _about(peer, ENCRYPTION_KEY, problem)


def missing_key(
    name: str, problem: str | None, *, has_other_key: bool, holders: Sequence[str], affects_all: bool
) -> Reason:
    """For a key that some bucket needs. `holders` still have it."""
    cause = problem or f"it was given {'another key' if has_other_key else 'none'}"
    lacks, effect = f"{name} lacks the master key ({cause})", "encrypted buckets cannot be read or written"
    if holders:
        return ENCRYPTION_KEY(f"{lacks}, so {effect} there; {with_verb(holders, 'has', 'have')} the key")
    if affects_all:
        return ENCRYPTION_KEY(f"{lacks}, so no file can be read or written", case=KEY_LOST_FOR_ALL)
    return ENCRYPTION_KEY(f"{lacks}, so {effect}", case=KEY_LOST_FOR_ENCRYPTED)


def supply_key(name: str, *, offer_restore: bool, is_served: bool) -> Advice:
    restore = [step("restore", otherwise="every copy of the master key is lost")] if offer_restore else []
    todo = advice(step("give_key", machine=name), *restore)  # its sentence says to restart `atoll serve`
    return todo if is_served else todo | {"remedy": todo["remedy"].replace("`atoll serve`", "`atoll peer`")}


DISK_FULL = _code(
    "disk_full",
    "Free space on {peers} (old versions too), add a disk, or raise --capacity.",
    _serious(120, "{disk} {is} full"),
    per_machine=True,
)


NO_DELETIONS = "even deletions fail until you free a few MiB outside Atoll, or delete snapshots"
FREE_INODES = "it has no free inodes: move many files of other programs away; delete none of Atoll's"


def disk_full(peer: str, cause: str | None) -> Reason:
    return DISK_FULL(f"{peer} is short of space: {cause or NO_DETAILS}; free space there", node=peer)


def served_disk_full(machine: str, path: str, cause: str | None) -> Reason:
    _, says_so, rest = (cause or "").partition(" is full")
    return DISK_FULL(f"{path} on {machine} is full" + (rest if says_so else f": {cause or NO_DETAILS}"))


DISK_READ_ONLY = _code(
    "disk_read_only",
    "Check the disk of {peers} and its mount. Writes resume by themselves.",
    _serious(100, "{disk} {is} read-only"),
)


def disk_read_only(peer: str, cause: str) -> Reason:
    effect = "it serves reads, and takes writes again when the disk does"
    return _about(peer, DISK_READ_ONLY, f"disk read-only ({cause or NO_DETAILS}); {effect}")


def served_disk_read_only(machine: str, path: str, hardware: str, cause: str) -> Reason:
    message = f"{path} on {machine} is read-only" + (f" ({cause})" if cause else "")
    return DISK_READ_ONLY(with_hardware(message, hardware))


CHUNKS_MISSING = _code(
    "chunks_missing",
    "Start the peers that are down. They may have the missing data.",
    _minor(20, "some data cannot be found"),
)
IF_IT_STAYS: Final = (
    'If this stays although all peers answer, see "A file cannot be read" in docs/troubleshoot.md.'
)


def chunks_missing(count: int) -> Reason:
    return CHUNKS_MISSING(f"{counted(count, 'chunk')} could not be fetched from any owner when last tried")


def data_not_found(*, all_are_up: bool) -> Reason:
    reason = CHUNKS_MISSING("some data is on no peer that answers")
    return reason | {"remedy": IF_IT_STAYS} if all_are_up else reason


RECOVERING = _code(
    "recovering", "Start the surviving peers that are down.", _serious(180, "{place} {is} recovering")
)


def recovering(peer: str) -> Reason:
    return RECOVERING(
        f"{peer} answers no requests until it has merged the data of all other surviving peers;"
        " start those that are down, or declare them lost, too (`atoll recover epoch`)",
        node=peer,
    )


OLD_VERSION = _code(
    "old_version",
    'Stop Atoll on {peers}, and upgrade it there: see "From an older version" in docs/upgrade.md.',
    _serious(160, "Atoll is too old on {machine}"),
    per_machine=True,
)


def old_version(peer: str, version: str) -> Reason:
    return OLD_VERSION(f"{peer} runs version {version}, which is too old for this cluster", node=peer)


WRITES_WAIT = _code(
    "writes_wait",
    "Start all peers, so that the change of the ring can end, or cancel it with `atoll ring abort`.",
    _serious(161, "Writes wait for a change of the ring"),
)


def writes_wait() -> Reason:
    return WRITES_WAIT(
        "writes fail until the change of the ring has ended, because this version needs a newer storage format, and the"
        " ring cannot take that on meanwhile"
    )


TOO_FEW_PEERS = _code("too_few_peers", "Add a disk, a machine or a peer.")


def too_few_peers(missing: int) -> Reason:
    return TOO_FEW_PEERS(f"{counted(missing, 'more peer is', 'more peers are')} needed for full replication")


# Here a code is an erasure code. Each of its `width` fragments needs a peer of its own, the holder of that "seat".
SEATS_VACANT = _code(
    "seats_vacant",
    "Add a disk or a machine, or choose an erasure code that fits: `atoll ring set-code auto`.",
)


def seats_vacant(
    code: str, width: int, holders: int, add_disks: Step | None, *, another_fits: bool
) -> Reason:
    message = (
        f"the erasure code {code} needs {width} peers, but only {holders}"
        f" hold fragments: {counted(width - holders, 'more is', 'more are')} needed"
    )
    recode = step(
        "run",
        purpose="choose an erasure code that fits" if another_fits else "go back to copies",
        command=f"atoll ring set-code {'auto' if another_fits else 'off'}",
        otherwise="you cannot add a disk",
    )
    if add_disks:
        return SEATS_VACANT(message, **advice(add_disks, recode))
    if another_fits:
        return SEATS_VACANT(message)
    return SEATS_VACANT(message, remedy=f"Add {counted(width - holders, 'disk')}. {advice(recode)['remedy']}")


SOFTWARE_FAILING = _code(
    "software_failing",
    "Restart {peers}. If it fails again, downgrade Atoll and report the traceback in its log.",
    _minor(30, "Atoll has hit a bug on {machine}"),
)


def software_failing(peer: str, latest: Fault, other_places: int) -> Reason:
    times = "once" if latest["count"] == 1 else f"{latest['count']} times"
    elsewhere = f", and at {counted(other_places, 'other place')}" if other_places else ""
    failure = f"{_place_of(latest)}, {times} since {iso_time(latest['since_us'])[:19]}Z{elsewhere}"
    return _about(peer, SOFTWARE_FAILING, f"its software fails: {failure}; its log has the traceback")


SILENT = _code(
    "silent",
    "If this lasts, check the process, disk and network of {peers}.",
    _minor(10, "{place} {is} not answering"),
    per_machine=True,
)


def silent(peer: str) -> Reason:
    return SILENT(f"{peer} did not answer just now", node=peer)


# --- restores and backups. The module `backups` words the messages. A backup's target is where it is stored.

RESTORE_STOPPED = _code(
    "restore_stopped",
    "Repeat the `atoll backup restore`. Or use a bucket as it is: `atoll bucket set NAME --open`.",
)
RESTORING = _code(
    "restoring", "Keep `atoll backup restore` running. It opens each bucket when that is complete."
)


def unfinished_restore(percent: int, closed_buckets: int, *, is_running: bool) -> Reason:
    closed = f"{counted(closed_buckets, 'bucket')} closed" if closed_buckets else "no bucket closed"
    if is_running:
        return RESTORING(f"a restore is {percent} % done, with {closed}")
    stopped = RESTORE_STOPPED(f"a restore has stopped, with {closed}")
    return stopped if closed_buckets else stopped | {"remedy": "Repeat the `atoll backup restore`."}


_code("backup_failing", "`atoll backup status` shows what the target answers.", _serious(190))
_code(
    "backup_held",
    "Restore what the cluster has lost, then run `atoll backup add NAME --confirm`.",
    _serious(200),
)
_code("backup_damaged", "Check the target, then run `atoll backup check NAME --all`.", _serious(210))
_code(
    "backup_late",
    "See in `atoll backup status` what it waits for. Raise its --limit, or speed up the link.",
    _serious(220),
)
_code(
    "backup_copying",
    "If a copy of the backup broke off, keep its former disk: only that may have deleted and replaced files.",
)
_code("backup_same_disk", "Add a backup on another disk, then remove this one.")

# --- faults that do little harm yet

TLS_CERTIFICATE = _code(
    "tls_certificate",
    "Renew the certificate of {peers}, or correct its files.",
    _minor(40, "the TLS certificate of {machine} needs attention", explained=True),
    per_machine=True,
)
_EXPIRED: Final = "its TLS certificate has expired on"


def certificate_unusable(peer: str, problem: str, last_day: str, *, has_expired: bool) -> Reason:
    until = f"{_EXPIRED} {last_day}" if has_expired else f"the old one expires on {last_day}"
    return _about(peer, TLS_CERTIFICATE, f"its new TLS certificate cannot be used: {problem}; {until}")


def certificate_expired(peer: str, last_day: str) -> Reason:
    problem = f"{_EXPIRED} {last_day}, and clients refuse it; replace the files of --tls-cert and --tls-key"
    return _about(peer, TLS_CERTIFICATE, problem)


def certificate_lacks_address(peer: str, address: str) -> Reason:
    problem = f"its TLS certificate is not for its new address {address}, so clients refuse it there"
    return _about(peer, TLS_CERTIFICATE, problem)


def certificate_expires(peer: str, last_day: str, left_s: float) -> Reason:
    problem = f"its TLS certificate expires on {last_day}, in {left_s / 86_400:.1f} days; have it renewed"
    return _about(peer, TLS_CERTIFICATE, problem)


def renew_certificate(machine: str, *, by_setup: bool) -> Advice:
    how = "replace the files of --tls-cert and --tls-key"
    if by_setup:
        how = (
            f"overwrite the files that `tls-cert` and `tls-key` name in {SERVICE_CONFIG},"
            " not the originals that setup has copied"
        )
    return advice(step("renew", machine=machine, purpose=f"{how}; no restart is needed"))


DATABASE_DISK_FILLING = _code(
    "database_disk_filling",
    "Free space there, or give a larger --rows.",
    _minor(45, "{disk} {is} filling up"),
)


def database_disk_short(disk: str, report: DatabaseDisk) -> Reason:
    if report["full"]:
        return DISK_FULL(f"{disk} is full: it holds databases, whose peers take no new data", subject=disk)
    percent = f"{100 * report['used_part']:.0f} %"
    state = f"has used {percent} of its inodes" if report.get("by_inodes") else f"is {percent} full"
    return DATABASE_DISK_FILLING(f"{disk} {state}: it holds databases", subject=disk)


def move_databases(machine: str, *, is_service: bool) -> Step:
    how = "run this" if is_service else "restart `atoll serve` with these options"
    purpose = f"mount a larger SSD at DIR on {machine}, `touch DIR/mirrored` if it is a mirror, and {how}"
    command = "sudo atoll setup --rows DIR" if is_service else "--rows DIR --yes"
    return step("run", machine=machine, purpose=purpose, command=command, otherwise="that is not enough")


DISK_UNRELIABLE = _code(
    "disk_unreliable",
    "Replace the disk of {peers}. If the new one does the same, check cables and memory.",
    _minor(50, "damage keeps appearing on {disk}"),
)


def disk_unreliable(peer: str, times: int, days: int) -> Reason:
    return _about(peer, DISK_UNRELIABLE, f"damage was found at least {times} times in {days} days")


_code(
    "backup_filling",
    "Free space on the backup's disk, but delete none of its files; or add a backup on a larger one.",
    _minor(60),
)
_code(
    "backup_certificate",
    "Renew the store's certificate, or give a new CA file: `atoll backup add NAME --to-ca-file FILE`.",
    _minor(70),
)
CLUSTER_KEY = _code("cluster_key", "Run `atoll ring rotate-key` again, unless it is still running.")


def cluster_key_not_replaced() -> Reason:
    return CLUSTER_KEY(
        "the replacement of the cluster key is not finished: the old key still opens stored secrets"
    )


# In the next code, a target is a webhook that receives notifications.
TARGET_REFUSING = _code(
    "target_refusing",
    "Test the webhook with `atoll target test`. Events wait for it for three days.",
    _minor(120, "a webhook is failing"),
)


def target_refusing(target: str, since_us: int, problem: str, waiting: int, oldest_us: int) -> Reason:
    message = f"the target {target} has accepted no notification since {iso_time(since_us)[:19]}Z ({problem})"
    if waiting:
        message += f"; {counted(waiting, 'event')} to send, the oldest of {iso_time(oldest_us)[:19]}Z"
    todo = f"Repair the webhook, and test it with `atoll target test {target}`. Events wait for it for three days."
    return TARGET_REFUSING(message, remedy=todo)


def events_dropped(target: str, count: int) -> Reason:
    return TARGET_REFUSING(
        f"the target {target} has missed {counted(count, 'event')} for good: it took them too slowly",
        remedy=f"Have the program behind {target} list its buckets to catch up. This warning ends after a day.",
    )


CLOCK_SKEW = _code(
    "clock_skew",
    "Synchronise the clock of {peers} by NTP.",
    _minor(90, "the clock of {machine} may be wrong", explained=True),
    per_machine=True,
)


def clock_differs(peer: str, skew: str, suspects: str | None) -> Reason:
    """`suspects` names the clocks to check if it is not known which one is wrong."""
    if suspects is None:
        return _about(peer, CLOCK_SKEW, f"its clock is {skew}; synchronise it by NTP")
    reason = _about(peer, CLOCK_SKEW, f"its clock is {skew}, or theirs are wrong")
    return reason | {"remedy": f"Check the clocks of {suspects}, and synchronise them by NTP."}


def clock_set_back(peer: str, machine: str, duration: str, left_s: float) -> Reason:
    problem = (
        f"its clock is {duration} behind a time that it has shown before; for {_hours(left_s)} more, new objects and"
        " their retention are dated from that time; if the machine was off for long, extend that retention"
    )
    return _check_the_date(peer, machine, problem)


def clock_leapt(peer: str, machine: str, duration: str, left_s: float | None) -> Reason:
    when = "once another machine agrees" if left_s is None else f"after {_hours(left_s)} more of running"
    problem = f"its clock has leapt {duration} ahead, or it was off for that long"
    return _check_the_date(peer, machine, f"{problem}; lifecycle rules, locks and pruning follow it {when}")


def _hours(seconds: float) -> str:
    return f"{max(seconds / 3600, 1):.0f} h"


def _check_the_date(peer: str, machine: str, problem: str) -> Reason:
    todo = f"Check the date on {machine}. If it is wrong, set it now; if it is right, just wait."
    return _about(peer, CLOCK_SKEW, problem) | {"remedy": todo}


LINK_LOSSY = _code("link_lossy", "Check cables, switch ports and load between the machines.")


def link_lossy(source: str, target: str, percent: int) -> Reason:
    return LINK_LOSSY(
        f"about {percent} % of the packets from {source} to {target} are lost",
        remedy=f"Check cables, switch ports and load between {names(sorted({source, target}))}.",
    )


DISK_SLOW = _code(
    "disk_slow", "Check the disk of {peers}, and what else uses it.", _minor(80, "{disk} {is} slow")
)
DATABASE_MISSING: Final = _serious(35, "the database of {disk} cannot be found")
DISK_HANGING: Final = _serious(110, "{disk} {is} hanging")
"""The headline for a slow disk that does not answer at all."""


def disk_slow(peer: str, slow: SlowDisk | None) -> Reason:
    if not slow:
        return _about(peer, DISK_SLOW, f"disk slow ({NO_DETAILS})")
    disk = f"disk of {slow['disk']}" if slow.get("disk") else "disk"
    if silent_s := slow.get("silent_s"):
        return _about(peer, DISK_SLOW, f"{disk} has not answered for {silent_s:g} s; writes wait")
    return _about(peer, DISK_SLOW, f"{disk} slow ({slow['operation']} {slow['took_s']:g} s)")


def served_disk_hangs(machine: str, path: str, hardware: str) -> Reason:
    return DISK_SLOW(with_hardware(f"{path} on {machine} does not answer", hardware))


LOOP_BLOCKED = _code(
    "loop_blocked",
    "Check whether {peers} is overloaded, suspended or out of memory.",
    _minor(100, "Atoll stood still on {machine}"),
)


def loop_blocked(peer: str, pause: Standstill) -> Reason:
    event = "stopped" if pause["stopped"] else "event loop blocked"
    when = f", {pause['ago_s']:.0f} s ago" if pause["ago_s"] >= 1 else ""
    return _about(peer, LOOP_BLOCKED, f"{event} for {pause['lasted_s']:g} s{when}")


CODEC_SLOW = _code(
    "codec_slow",
    "Install the package pyeclib or the system's ISA-L for {peers}, and restart. The log has the cause.",
    _minor(110, "erasure coding is slow on {machine}"),
    per_machine=True,
)


def codec_slow(peer: str) -> Reason:
    return CODEC_SLOW(
        f"{peer} computes fragments in plain Python, some 30 times slower: it cannot use ISA-L", node=peer
    )


# --- states that usually pass

DATABASE_DAMAGED = _code(
    "database_damaged",
    "Start the peers that are down; {peers} then rejoins by itself. If this recurs, replace the disk.",
    _serious(130, "the database of {place} is damaged"),
)


def database_damaged(peer: str, cause: str) -> Reason:
    outlook = "it serves what can still be read, and rejoins under a new id as soon as the other peers can do without it"
    return _about(peer, DATABASE_DAMAGED, f"its database is damaged ({cause}); {outlook}")


NOT_READY = _code("not_ready", "Wait, or ask another peer with --endpoint.")


def not_ready(cause: str) -> Reason:
    return NOT_READY(f"this peer is not ready: {cause}")


LEAVING = _code("leaving", "Keep {peers} running until `atoll status` no longer says that it is leaving.")


def leaving(name: str) -> Reason:
    wait = step("wait", purpose=f"status no longer says that {name} is leaving, and keep it running")
    return LEAVING(f"{name} is leaving: it hands over its data, and then stops by itself", **advice(wait))


def wait_for_join(peers: Sequence[str], *, are_seen: bool, may_abort: bool = False) -> Advice:
    """Replaces the advice to add or start something while `peers` are joining."""
    then = "Stop nothing meanwhile" if are_seen else "If this lasts, start it again"
    wait = step("wait", purpose=f"{with_verb(peers, 'has', 'have')} joined. {then}")
    case = "you have put its former disk back instead"
    abort = step("run", purpose="cancel the join", command="atoll ring abort", otherwise=case)
    return advice(wait, abort) if may_abort else advice(wait)


# --- too little redundancy

COPIES_WAITING = _code(
    "copies_waiting", "Add a disk. Or free space, then raise the copies with `atoll ring set-replicas`."
)


def copies_waiting(copies: int, possible: int, steps_for_room: Sequence[Step] | None) -> Reason:
    """`steps_for_room` say how to make room. There are none if the copies fit by now; None means that this is unknown."""
    message = f"everything has {copies} of {possible} copies: more did not fit when the last disk joined"
    command = f"atoll ring set-replicas {possible}"
    if steps_for_room is None:
        return COPIES_WAITING(message, remedy=f"Add a disk. Or free space, then `{command}`.")
    make_copies = step("run", purpose="make the missing copies, which fit now", command=command)
    steps = steps_for_room or [make_copies]
    return COPIES_WAITING(message, **advice(*steps))


NO_MACHINE_MAY_FAIL = _code(
    "no_machine_may_fail", "Do not stop any machine now. Add machines until there are three."
)


def copies_share_machine(needed: Sequence[str], machines: int, shared: int, copies: int) -> Reason:
    because = f"{'with only two machines ' if machines == 2 else ''}{shared} of the {copies} copies lie on one machine"
    return NO_MACHINE_MAY_FAIL(f"{machines_needed(needed, machines)}, because {because}")


def machines_needed(needed: Sequence[str], machines: int) -> str:
    if len(needed) == machines == 2:
        return f"both machines are needed: if {' or '.join(needed)} stops, storage goes offline"
    return f"if {'one of ' if len(needed) > 1 else ''}{names(needed)} stops, storage goes offline"


def undrain(machine: str, argument: str) -> Step:
    return step(
        "run", purpose=f"give {machine} its share again", command=f"atoll node undrain {quote(argument)}"
    )


def fragments_share_machine(
    crowded: Sequence[str], shared: int, code: str, width: int, parity: int
) -> Reason:
    todo = step(
        "run",
        purpose="add a machine, or choose an erasure code that fits",
        command="atoll ring set-code auto",
    )
    return NO_MACHINE_MAY_FAIL(
        f"up to {shared} of the {width} fragments lie on one machine ({names(crowded)}), and {code} survives the loss"
        f" of only {parity}; if that machine fails, some data cannot be read",
        **advice(todo),
    )


def no_machine_until_repaired(*, has_fragments: bool) -> Reason:
    pieces = "fragments" if has_fragments else "copies"
    return NO_MACHINE_MAY_FAIL(
        f"the failure of a machine could stop storage now, because {pieces} on others are missing or out of reach",
        **advice(step("wait", purpose=f"all {pieces} are there again before you stop a machine")),
    )


NO_FAILURES_TOLERATED = _code(
    "no_failures_tolerated", "Do not stop any peer now. Start those that are down, or add peers."
)
MIRROR_COMPARING: Final = "comparing"
"""The value of a fault's field `case` for two mirrored disks that have yet to compare their data."""


def no_failures_tolerated() -> Reason:
    return NO_FAILURES_TOLERATED(
        "no failure is tolerated now: if one more peer fails, some data cannot be reached"
    )


def mirror_comparing() -> Reason:
    return NO_FAILURES_TOLERATED(
        "both disks are needed to answer, until they have compared their data",
        remedy="Wait until the two disks have compared their data.",
        case=MIRROR_COMPARING,
    )


def one_copy(disks: int) -> Reason:
    remedies = {
        1: "Keep a backup, or add more disks. With two, one may fail.",
        2: "Keep a backup, or two copies if they fit: `atoll ring set-replicas 2`.",
    }
    message = f"nothing has a second copy: if {'this' if disks == 1 else 'a'} disk fails, its data is lost"
    return NO_FAILURES_TOLERATED(message, remedy=remedies.get(disks, _THREE_COPIES))


def two_copies(disks: int, *, has_fragments: bool) -> Reason:
    if has_fragments:
        message = "metadata has two copies, and both are needed to answer"
    elif disks == 2:
        message = "either of the two disks holds everything, but both are needed to answer"
    else:
        message = "everything has two copies, and both are needed to answer"
    todo = "Add a third disk. With three copies, one may fail." if disks == 2 else _THREE_COPIES
    return NO_FAILURES_TOLERATED(message, remedy=todo)


_THREE_COPIES: Final = "Keep three copies, so that a disk may fail: `atoll ring set-replicas 3`."


def databases_share_disk(machine: str, path: str, peers: int, marker_file: str) -> Reason:
    return NO_FAILURES_TOLERATED(
        f"{peers} disks keep their databases in {path} on {machine}; if that one disk fails, objects can be lost",
        machine=machine,
        remedy=f"Put {path} on a mirror. Then run `touch {quote(f'{path}/{marker_file}')}` on {machine},"
        " and restart Atoll there.",
    )


def directories_share_disk(machine: str, paths: Sequence[str]) -> Reason:
    message = f"{names(paths)} on {machine} are on one disk; if it fails, objects can be lost"
    move = step("clone", machine=machine, path=paths[-1])  # copy that directory to a new disk
    return NO_FAILURES_TOLERATED(message, **advice(move)) | {"machine": machine}


# --- work that Atoll does by itself

RING_CHANGING = _code("ring_changing")


def ring_changing(partitions: int, queued: Sequence[str]) -> Reason:
    replicas = counted(partitions, "partition replica")
    message = f"the ring is being changed; new and remaining owners still compare the metadata of {replicas}"
    if queued:
        message += f"; {with_verb(queued, 'waits for its', 'wait for their')} turn to join"
    return RING_CHANGING(message)


def blocked_by(peers: str) -> str:
    """Follows the message about a change of the ring that cannot finish."""
    return f"; this waits for {peers}"


CHUNKS_MOVING = _code("chunks_moving")


def chunks_moving(replicas: int) -> Reason:
    return CHUNKS_MOVING(
        f"new owners still have to fetch the chunks of about {counted(replicas, 'partition replica')}"
    )


def checking_after_start() -> Reason:
    return CHUNKS_MOVING("peers that have just started check that they have all chunks", case=STARTING)


def coded_chunks_moving(most_partitions: int) -> Reason:
    """`most_partitions` is the largest number of partitions that any one peer has still to fetch."""
    return CHUNKS_MOVING(
        f"new owners and holders still have to fetch chunks, each of up to {counted(most_partitions, 'partition')}"
    )


FRAGMENTS_MOVING = _code("fragments_moving")
FRAGMENTS_UNCONFIRMED: Final = "the peers have yet to confirm that all fragments are in their places"


def fragments_to_move(count: int, *, has_code: bool) -> str:
    action = "moved or recoded" if has_code else "turned into copies"
    return f"{counted(count, 'fragment is', 'fragments are')} still to be {action}"


def fragments_only_on(peers: str) -> str:
    return f"fragments that were still to be moved may be only on {peers}"


def fragments_sought_on(peers: str) -> str:
    return f"misplaced fragments are still being looked for on {peers}"


CATCHING_UP = _code("catching_up", per_machine=True)


def catching_up(peer: str) -> Reason:
    return CATCHING_UP(f"{peer} compares its copies with the others, and fetches what it lacks", node=peer)


def checking_objects() -> Reason:
    return CATCHING_UP("after `atoll recover epoch` the peers check whether every object still has its bytes")


# The faults of the next two codes have no field `node` in the API. They carry the peer's name in `subject` instead.
CHUNKS_DAMAGED = _code("chunks_damaged", headline=_serious(140, "{disk} {has} damaged data"))
ROWS_DAMAGED = _code("rows_damaged", headline=_serious(150, "{disk} {has} damaged metadata"))
_FETCHED: Final = "; copies are fetched from the other peers"


def chunks_damaged(peer: str, count: int, *, has_fragments: bool, is_repairable: bool) -> Reason:
    lost, repair = counted(count, "chunk"), _FETCHED
    if has_fragments:
        lost, repair = f"its part of {lost}", "; the other peers restore it"
    return CHUNKS_DAMAGED(f"{peer} has lost {lost}{repair if is_repairable else ''}", subject=peer)


def rows_damaged(peer: str, count: int, *, is_repairable: bool) -> Reason:
    message = f"{peer} has {counted(count, 'damaged row')} of metadata{_FETCHED if is_repairable else ''}"
    return ROWS_DAMAGED(message, subject=peer)


CHANGES_MISSED = _code("changes_missed")


def changes_missed(count: int) -> Reason:
    return CHANGES_MISSED(
        f"{counted(count, 'change has', 'changes have')} not reached every owner yet;"
        " the owners that were away fetch what they missed"
    )


HINTS_DROPPED = _code("hints_dropped")


def hints_dropped() -> Reason:
    return HINTS_DROPPED(
        "a peer may have missed changes that no hint covers; the peers are comparing their copies"
    )


REMEDIES: Final[Mapping[str, str]] = {name: code.remedy for name, code in CODES.items() if code.remedy}


def share_text(part: int, total: int) -> str:
    """Words to put before "files" or "objects". They name no total, because the peers' counts include tombstones."""
    if part >= total:
        return "all"
    percent = min(round(100 * part / total), 99)
    return f"about {percent} % of the" if percent else "under 1 % of the"


def rough_duration(seconds: float) -> str:
    """As in "about 5 min"."""
    if seconds < 2:
        return "a moment"
    for unit, size in (("h", 3600.0), ("min", 60.0)):
        if seconds >= 2 * size:
            return f"about {round(seconds / size)} {unit}"
    return f"about {round(seconds)} s"


def remedy(code: str, peers: Collection[str] = ()) -> str:
    """The usual remedy for a health code; "" if the code is unknown, or its fault heals by itself."""
    return REMEDIES.get(code, "").format(peers=names(peers) or "that peer")
