"""The requests and responses of the restore API, through which `atoll backup restore` sends a backup to the cluster.

The command reads the backup itself, and sends it as a series of `Step` requests. Each has a kind (`Step.step`), a list of
`Entry` items from the backup, and its parameters (`Note`). The response has an `Outcome` for each entry, or a single one
for a step that is not about its entries one by one. With `dry`, a step only reports what it would do. The kinds are:

    begin, end        start and complete a restore of everything, which requires an empty cluster
    account           restores users, access keys, links (URLs that share files) and other account records
    accounts-done     declares that all accounts have been sent
    readers           asks who could read the destination, the bucket or folder that receives the objects
    bucket            creates or checks the destination bucket; a closed one answers 503 to clients
    version, mend     restore versions of objects; `mend` only repairs the bytes of existing ones
    delete            deletes objects that did not exist at the restored time
    bucket-done       gives the bucket its remaining settings, and opens it
    open              opens a closed bucket without finishing it
    shares            asks which links, and which shares with named people, ended when the bucket was removed
    running, stopped  report the progress, for the cluster's status

An outcome is "restored", "there" (there was nothing to do), "missing" (still to be restored), or "left" (left out).

The docstrings below are the published text of the OpenAPI document, and are terse. The comments above them explain each
field in full. A docstring that starts with kinds of steps, such as "begin, end:", describes a field of only those steps.
The "target" is the place where the backup is stored, and a "claim" is a time up to which the backup is complete.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

from peer.backup.takeover import RestoreState
from peer.backup.target.snapshots import Snapshot

MAX_ENTRIES: Final = 1000


class Entry(Struct):
    """One version of a key, as its record in the backup has it."""

    area: str
    """A bucket, or .accounts or .buckets."""
    key: str
    state: dict[str, Any]
    version: str = ""
    null: bool = False
    hash: str = ""
    """BLAKE3 of the content, in hex. Without it only the size is checked."""
    size: Annotated[int, Meta(ge=0, le=2**62)] | None = None
    """Null if it has no content."""
    current: bool = False
    """Whether it was the newest version of its key."""
    # True if the version is restored under another bucket or key than it has in the backup. It then loses its ACL.
    elsewhere: bool = False
    """Whether it had another bucket or key."""


class Note(Struct):
    """What a step needs besides its entries."""

    # The backup's id, from the marker file at its target. If a bucket-done sends the `backup` and `at_us` of an unfinished
    # restore of everything, it asserts that it has restored the bucket just as that restore would, and so may finish it.
    backup: Annotated[str, Meta(max_length=100)] = ""
    """begin, end: the id in the target's marker. bucket-done, with `at_us`: the bucket is as that restore of
    everything would leave it."""
    at_us: Annotated[int, Meta(ge=0, le=2**57)] = 0
    """begin: the time that is restored; 0 for the newest state."""
    # The key of the hashes in the target's file names. The cluster needs it if it is to continue this backup later.
    salt: Annotated[str, Meta(max_length=256)] = ""
    """begin: the target's, in hex."""
    encrypted: list[str] = []
    """begin: the names of the backup's encrypted buckets."""
    about: str = ""
    """begin: the target's address, for the audit log."""
    into: str = ""
    """bucket, bucket-done: the bucket that takes the objects, if it is another."""
    # The prefix of the keys that the destination receives, or "" for all keys. `readers` and bucket-done use it too.
    prefix: str = ""
    """bucket: how the keys begin that it is to take."""
    everything: bool = False
    """bucket, bucket-done: whether all of the backup is being restored."""
    # The key or folder in the backup that is being restored. In the destination, its name becomes `prefix`.
    source: str = ""
    """readers: the key or folder that `prefix` replaces."""
    tenant: Annotated[str, Meta(max_length=200)] = ""
    """readers, bucket, bucket-done: the name of the tenant that gets the objects, if it is not the one that had them."""
    # The token from `Outcome.destination`, sent back so that the objects go only into the bucket that was checked.
    destination: Annotated[str, Meta(max_length=200)] = ""
    """version, bucket-done: that of an earlier outcome. The step is refused with DestinationChanged if the bucket was
    given to another tenant since, or created anew."""
    close: bool = False
    """bucket: if it is created, it answers 503 until its bucket-done. Needs format level 14."""
    # Lets a repeated restore skip finished buckets. bucket-done sends it if all objects up to that claim were restored, and
    # the cluster stores it in the bucket. If a later `bucket` step sends the same value, its outcome has `is_complete`.
    claimed_us: Annotated[int, Meta(ge=0, le=2**62)] = 0
    """The backup's last claim. bucket-done: the bucket lacks nothing of it. bucket: see `is_complete`."""
    # The progress. A final 100 means that another run would gain nothing: all that is still absent is lost in the backup.
    percent: Annotated[int, Meta(ge=0, le=100)] = 0
    """running: how much is done. stopped: 100 if a restore of everything lacks only what is lost for good."""
    # Digests of the target's file names. In a takeover, the restored cluster becomes the backup's writer. That is unsafe if
    # the old cluster has written to the target since this snapshot.
    snapshot: Snapshot | None = None
    """begin, end: what the target held before this run sent anything. A takeover is refused if it has changed since."""


class Step(Struct):
    """A step of a restore."""

    # Details of some kinds:
    # - delete removes an object only if its version is the entry's. Otherwise the outcome is "there".
    # - mend takes the same entries as `version`, but creates no version. It rewrites the bytes of those that exist.
    # - readers takes the source bucket as its first entry, with an empty state if the backup has lost its settings. Further
    #   entries are links as the backup has them.
    # - After accounts-done, repeating the restore does not bring back an account or link that someone has deleted since.
    #   Its entries are the accounts that the command could not read from the backup.
    step: Literal[
        "begin",
        "account",
        "bucket",
        "version",
        "mend",
        "bucket-done",
        "end",
        "readers",
        "shares",
        "running",
        "stopped",
        "accounts-done",
        "open",
        "delete",
    ]
    """delete: deletes each entry's object if it is that version; there: it is not.
    shares: changes nothing; its entry is a bucket.
    mend: as version, but it only stores the bytes of a version that is there anew. readers: changes nothing, and
    has one outcome; its entries are a bucket, with an empty state if that is lost, and links. running, stopped: tell status
    of the restore, at least once a minute. open: opens the closed bucket `into` as it is. accounts-done: a further run
    brings back no account or link that is removed from now on; its entries are those that could not be read."""
    entries: Annotated[list[Entry], Meta(max_length=MAX_ENTRIES)] = []
    dry: bool = False
    """Only say what it would do."""
    note: Note = field(default_factory=Note)


class Reader(Struct):
    """Somebody who can read the destination."""

    who: str
    is_new: bool
    """Whether they may have been unable to read the source."""
    # For a reader who has access through a link: that link's key in the backup. The command can repeat the step with the
    # backed-up link as an entry. If that shows that the link already gave this access, the reader is no longer new.
    link: str = ""
    """A key of .accounts. With its state as a further entry, they may turn out not to be new."""


class EndedShare(Struct):
    """A link or share that ended when its bucket was removed. Numbers say what was left; 0 if there was no limit."""

    maker: str  # the user who created it
    key: str
    is_prefix: bool
    version: str
    to: str
    """A user, or group:TENANT/NAME; empty for a link."""
    edit: bool  # whether the recipient could also change the files
    left_s: int  # the time until it would have expired
    downloads: int  # the remaining downloads
    receive: int  # for a link that accepts uploads: the remaining bytes
    password: bool  # whether it had one
    # True if it was created with a restricted access key, whose policies then limited what it could do.
    is_limited: bool
    """Whether the policies of an access key bound it."""
    # True if it had already stopped working before the bucket was removed, because its files had been deleted.
    lost_files: bool
    """Whether it had ended before, with a deletion of its files."""


class Outcome(Struct):
    """What became of an entry."""

    outcome: Literal["restored", "there", "missing", "left"]
    """missing: it is still to be restored. left: it cannot be."""
    why: str = ""  # a message for the user: why the entry was left out, or a warning
    wants_content: bool = False
    """Send it again with its content."""
    # True if restoring this version displaces what the key has now.
    replaces: bool = False
    """Whether something newer gives way to it."""
    readers: list[Reader] | UnsetType = UNSET
    # A token made of the ids of the destination bucket and its tenant. Later steps send it back as `Note.destination`.
    destination: str | UnsetType = UNSET
    """readers, bucket: stands for the bucket and the tenant that were checked, if the bucket exists."""
    # Only together with `replaces` and the outcome "missing": the version to be restored is older than the key's object.
    is_older: bool | UnsetType = UNSET
    """With `replaces`, while it is missing: the key's object was stored after this version."""
    is_closed: bool | UnsetType = UNSET
    """bucket, bucket-done: it answers 503 to clients."""
    is_complete: bool | UnsetType = UNSET
    """bucket: an earlier run of this unfinished restore of everything has completed it, with the same `claimed_us`."""
    shares: list[EndedShare] | UnsetType = UNSET
    # The last two fields answer the step `end` with `dry` set, by which the command asks for the state of the restore.
    cluster: str | UnsetType = UNSET
    """A dry end: the id of this cluster."""
    restore: RestoreState | UnsetType = UNSET
    """A dry end: the restore of everything from that backup, if one was begun."""


class Outcomes(Struct):
    """The answer to a step."""

    outcomes: list[Outcome]
    """One for each entry."""
