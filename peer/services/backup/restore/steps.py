"""The requests and responses of the restore API, through which `atoll backup restore` sends a backup to the cluster.

The command reads the backup itself, and sends it as a series of `Step` requests. Each has a kind, a list of `Entry` items
from the backup, and parameters (`Note`). The cluster answers with `Outcomes`. Only the cluster uses these
types; the client builds the same JSON by itself.

The docstrings of the classes are published in the OpenAPI document.
"""

from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

from peer.services.backup.takeover import RestoreState
from peer.services.backup.target.snapshots import Snapshot

MAX_ENTRIES: Final = 1000


class Entry(Struct):
    """One item of the backup: a version of an object, a bucket's configuration, or an account record."""

    area: str
    """The object's bucket; or ".buckets" for a bucket's configuration; or ".accounts" for an account record."""
    key: str
    """The object's key, the bucket's name, or the name under which the backup stores the account record."""
    state: dict[str, Any]
    """The JSON that the backup has saved: the object's metadata, the bucket's configuration, or the account record."""
    version: str = ""
    """The id of the object's version."""
    null: bool = False
    """Whether the entry is the null version of S3, which is written while versioning is not enabled."""
    hash: str = ""
    """BLAKE3 of the content, in hex. Without it only the size is checked."""
    size: Annotated[int, Meta(ge=0, le=2**62)] | None = None
    """The size of the content; null if the entry has none."""
    current: bool = False
    """Whether the entry was the newest version of its object."""
    elsewhere: bool = False
    """Whether the entry is restored under another bucket or name than it has in the backup. The object then loses its
    ACL."""


class Note(Struct):
    """The parameters of a step. Each description begins with the kinds of step (see `Step.step`) that use it."""

    backup: Annotated[str, Meta(max_length=100)] = ""
    """For `begin`, `end` and `bucket-done`: the backup's id. A bucket that a full restore has created can be completed by
    another restore only if that one sends the same `backup` and `at_us`."""
    at_us: Annotated[int, Meta(ge=0, le=2**57)] = 0
    """For `begin` and `bucket-done`: the point in time that is restored, or 0 for the newest state."""
    salt: Annotated[str, Meta(max_length=256)] = ""
    """For `begin`: the salt of the hashes in the backup's file names, in hex. It is needed to continue the backup."""
    wants_name_key: bool = False
    """For a dry `end`: whether to answer with `name_key`."""
    encrypted: list[str] = []
    """For `begin`: the names of the backup's encrypted buckets."""
    about: str = ""
    """For `begin`: the address at which the backup is stored, for the audit log."""
    into: str = ""
    """For `readers`, `bucket`, `bucket-done` and `shares`: the destination bucket, or "" if it has the same name as in the
    backup. For `open`: the bucket to open."""
    prefix: str = ""
    """For `readers`, `bucket` and `bucket-done`: the folder or key in the destination bucket, or "" for all of it."""
    everything: bool = False
    """For `bucket`, `bucket-done`, `running` and `stopped`: whether this is a full restore."""
    source: str = ""
    """For `readers`: the folder or key in the backup that is restored as `prefix`."""
    tenant: Annotated[str, Meta(max_length=200)] = ""
    """For `readers`, `bucket` and `bucket-done`: the name of the tenant that gets the objects, or "" for the former."""
    destination: Annotated[str, Meta(max_length=200)] = ""
    """For `version`, `mend` and `bucket-done`: the token `destination` from an earlier outcome. The step fails with
    DestinationChanged if the bucket has since been given to another tenant, or deleted and created again."""
    close: bool = False
    """For `bucket`: create the bucket closed, so that it answers 503 to clients until `bucket-done`. The cluster's storage
    format must have level 14 or higher."""
    claimed_us: Annotated[int, Meta(ge=0, le=2**62)] = 0
    """For `bucket` and `bucket-done`: the time up to which the backup is complete. With `bucket-done` it is stored in
    the bucket; the command sends 0 there if it could not restore all objects. If the next run of a full restore sends the
    stored time with `bucket`, the outcome has `is_complete`, and that run skips the bucket."""
    percent: Annotated[int, Meta(ge=0, le=100)] = 0
    """For `running` and `stopped`: how much is done. A full restore stops with 100 only if another run would gain nothing,
    because the backup itself has lost whatever is still absent."""
    snapshot: Snapshot | None = None
    """For `begin` and `end`: a fingerprint of the backup's files at the start of this run. The restored cluster may later
    continue the backup only if the old cluster has not changed those files since."""


class Step(Struct):
    """A step of a restore."""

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
    """The kind of step:

    - `begin` and `end` start and complete a full restore.
    - `account` restores users, access keys, links and other account records.
    - `accounts-done` declares that all accounts have been sent, so that a later run brings back none that is deleted from
      now on. Its entries are the accounts that the command could not read.
    - `readers` asks who can read the destination. Its first entry is the source bucket, with an empty `state` if the backup
      has lost that. Further entries are links.
    - `bucket` creates the destination bucket, or checks the existing one.
    - `version` restores versions of objects.
    - `mend` rewrites the bytes of versions that exist but are damaged.
    - `delete` deletes objects that did not exist at the restored time, unless they now have another version than the entry.
    - `bucket-done` completes the bucket: it applies the saved settings, and lets clients in.
    - `open` lets clients into a closed bucket without completing it.
    - `shares` asks which links and shares ended when a bucket was removed. Its entry is that bucket.
    - `running` and `stopped` report the command's progress, at least once a minute. The cluster's status shows it."""
    entries: Annotated[list[Entry], Meta(max_length=MAX_ENTRIES)] = []
    dry: bool = False
    """Change nothing, and only report what the step would do."""
    note: Note = field(default_factory=Note)


class Reader(Struct):
    """Somebody who can read the destination."""

    who: str
    is_new: bool
    """Whether this reader may have been unable to read the source."""
    link: str = ""
    """If the reader has access through a link: the link's key in ".accounts". The command can repeat the step with the
    saved link as an entry. If that link already gave this access, the reader no longer counts as new."""


class EndedShare(Struct):
    """A link or share that would still be valid if its bucket had not been removed."""

    maker: str
    """The user who created it."""
    key: str
    is_prefix: bool
    version: str
    to: str
    """The recipient of a share: a user, or group:TENANT/NAME. Empty for a link."""
    edit: bool
    """Whether the recipient could also change the files."""
    left_s: int
    """The seconds until the link or share would expire, or 0 if it never would."""
    downloads: int
    """The remaining downloads, or 0 if they were unlimited."""
    receive: int
    """The bytes that could still be uploaded through the link, or 0 if it accepted no uploads."""
    password: bool
    """Whether the link had a password."""
    is_limited: bool
    """Whether the link was created with a restricted access key, whose policies then limited it, too."""
    lost_files: bool
    """Whether the link or share had already stopped working before the bucket was removed, because its files had been
    deleted."""


class Outcome(Struct):
    """What became of an entry, or of a step as a whole."""

    outcome: Literal["restored", "there", "missing", "left"]
    """The work was done ("restored"), or there was nothing to do ("there"), or it is still to be done ("missing"), as after
    a dry step. "left" means that the entry was left out, because it cannot be restored."""
    why: str = ""
    """A message for the user: why the entry was left out, or a warning."""
    wants_content: bool = False
    """Whether the command must send the entry again, followed by the object's bytes."""
    replaces: bool = False
    """Whether restoring this version displaces anything that the key has now: its object, or only its tags or ACL."""
    readers: list[Reader] | UnsetType = UNSET
    destination: str | UnsetType = UNSET
    """From `readers` and `bucket`, if the bucket exists: a token of its id and its tenant, which later steps send back."""
    is_older: bool | UnsetType = UNSET
    """Narrows `replaces` for a "missing" version: the key's current object was stored later than this version."""
    is_closed: bool | UnsetType = UNSET
    """From `bucket` and `bucket-done`: the bucket answers 503 to clients."""
    is_complete: bool | UnsetType = UNSET
    """From `bucket`: an earlier run of this full restore has completed the bucket, so its objects need not be sent."""
    shares: list[EndedShare] | UnsetType = UNSET
    cluster: str | UnsetType = UNSET
    """From a dry `end`, by which the command asks for the state of the restore: the id of this cluster."""
    restore: RestoreState | UnsetType = UNSET
    """From a dry `end`: how far the full restore of that backup has come, if one was begun."""
    name_key: str | UnsetType = UNSET
    """From a dry `end`, on request, if this cluster has it: the key that hides the names of objects in that backup, in
    hex. With it, the command can tell which files the cluster lacks."""


class Outcomes(Struct):
    """The answer to a step."""

    outcomes: list[Outcome]
    """One outcome for each entry after `account`, `bucket`, `bucket-done`, `version`, `mend` and `delete`. Otherwise
    exactly one."""
