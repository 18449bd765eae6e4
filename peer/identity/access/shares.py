"""What a share with people allows. `Judge` asks here if a bucket's rules do not admit a sender of another tenant.

PEOPLE-2  A share gives no more than its maker may do at that time, as a member of the bucket's tenant.
PEOPLE-3  A share only adds. A Deny of the bucket's policy binds, as do the recipient's own grants and policies.
PEOPLE-4  A viewer reads and lists current versions. An editor also stores and deletes, while the bucket keeps versions.
    Neither removes or changes a version, so they destroy nothing. Over WebDAV an editor may finish its own upload
    (PLACEHOLDER-1, DAVTIME-1).
PEOPLE-5  A recipient learns no name and no total from outside its shares. Without a share, the API finds no bucket.
PEOPLE-6  What a recipient stores counts for the share's maker (`callers.payer`).
PEOPLE-7  An editor leads a link or share only within one folder that it may edit, and never a share that it has received.
    Otherwise it could keep a name after the share that gave it that name is revoked.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from peer.identity.access.actions import Action
from peer.identity.access.facts import ACL_KEY, Ask, Facts
from peer.identity.access.rules import SAME
from peer.identity.accounts.principal import Principal
from peer.objects.heads import ENABLED, Bucket

BUCKET_PROBES: Final = (Action.HeadBucket, Action.GetBucketLocation, Action.GetBucketVersioning)
"""What clients ask before they begin. Any share in the bucket allows it, as any grant does."""
READING: Final = (
    *(Action.GetObject, Action.GetObjectAttributes, Action.GetObjectTagging),
    *(Action.GetObjectRetention, Action.GetObjectLegalHold),
)
WRITING: Final = (Action.PutObject, Action.DeleteObject)
MULTIPART: Final = (
    Action.AbortMultipartUpload,
    Action.ListMultipartUploadParts,
    Action.ListBucketMultipartUploads,
)
LISTING: Final = (Action.ListBucket, Action.ListBucketMultipartUploads)
"""A listing's prefix may also be a shared file, which hides longer keys with that prefix (`Judged.lone_keys`). Over S3
it may be the file's folder, too, which rclone lists before it reads. That shows only the shared files."""


class Share(NamedTuple):
    """A share that is in force."""

    key: bytes
    is_prefix: bool
    edit: bool
    maker: Principal

    def allows(self, ask: Ask, bucket: Bucket) -> bool:
        """Whether the request stays within the share (PEOPLE-4). `Judge` checks versions and ownership of uploads."""
        action, params = ask.action, ask.params
        if action in BUCKET_PROBES:
            return True
        name = (params.prefix or b"") if action in LISTING else ask.key
        lists_folder = action is Action.ListBucket and ask.facts.is_s3 and params.delimiter == b"/"
        if lists_folder and not self.is_prefix and name == self.key[: self.key.rfind(b"/") + 1]:
            return True
        if not (name.startswith(self.key) if self.is_prefix else name == self.key):
            return False
        if action in READING or action is Action.ListBucket:
            return True
        if action in MULTIPART:
            return self.edit
        if not (self.edit and action in WRITING and bucket.versioning == ENABLED):
            return False
        return (ask.version is None or params.renames) and all(_is_plain(ask, part) for part in params.also)


type SharesOf = Callable[[Principal, Bucket, Facts], Awaitable[Sequence[Share]]]
"""Finds the shares that a sender has in a bucket (`received`)."""
type FindShares = Callable[[Ask, Bucket], Awaitable[list[Share]]]
"""Finds those of them that a request stays within."""


def _is_plain(ask: Ask, part: Action) -> bool:
    """Whether this part of a put neither locks nor publishes the object. Many clients always send a private ACL."""
    if part is Action.PutObjectAcl:
        return ask.facts.fact(ACL_KEY) in ("private", *SAME)
    return part is Action.PutObjectTagging
