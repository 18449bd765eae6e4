"""What a cluster should hold and allow, written from the manual. It imports nothing of the product.

Users, tenants, groups and buckets have a number beside their name, because a namesake is somebody else.
"""

import itertools
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

BUCKETS = ("one", "two", "three")
KEYS = ("apple/xenon", "apple", "apple/", "applebox", "berry/xenon")
FOLDERS = ("apple/", "berry/", "")
RULED = "apple/"
"""The folder that policies and lifecycle rules name."""
USERS = ("ann", "ben", "cat")
OPERATORS = 0
LOCK_DAYS = 4

Action = Literal["read", "list", "read_old", "list_old", "write", "delete", "purge", "label", "manage"]
READS = ("read", "list", "read_old", "list_old")
new_id = itertools.count(1).__next__


class Content(NamedTuple):
    """No two contents of a run have one size, so a listing tells them apart."""

    size: int
    needs_key: bool = False

    @property
    def body(self) -> bytes:
        return ((b"body%dx" % self.size).ljust(1024) * (self.size // 1024 + 1))[: self.size]

    @property
    def label(self) -> str:
        return f"label{self.size}x"


MARKER = Content(0)
"""Of a folder."""


@dataclass(eq=False)
class Version:
    content: Content | None
    """None for a delete marker."""
    day: int
    id: str | None = None
    """None until the cluster has listed it."""
    tagged: bool = False
    public: bool = False
    held: bool = False
    retained_until: int = 0
    renamed: bool = False
    restored: int = 0
    """The day on which it came from a backup."""
    returned: int = 0
    """The day on which a removal made it current, under a rule that expires it."""
    file: int = 0
    """The number of its file or folder, once that is shared. Only an overwrite or a restore passes it on."""
    implied: bool | None = False
    """Whether it is a marker that sharing has stored. None if a command brought it, and it may be either."""
    arrived: int = field(default_factory=new_id)
    """Tells whether its file is older than a share. An overwrite inherits it."""
    place: int = field(default_factory=new_id)
    """Orders the versions of a key. Unlike `arrived`, it comes back from a backup."""
    continues: int = 0
    """The place of the version that a restore has copied, or that a save has deleted first."""

    @property
    def marks_shared_folder(self) -> bool:
        return self.content == MARKER and bool(self.file)


@dataclass(eq=False)
class Bucket:
    name: str
    tenant: int
    id: int = field(default_factory=new_id)
    keys: dict[str, list[Version]] = field(default_factory=dict)
    """Oldest first."""
    versioning: str = "off"
    lock: Literal["off", "on", "default"] = "off"
    lifecycle: Literal["none", "expire", "expire_old"] = "none"
    policy: Literal["none", "public", "guest_user", "deny_read", "deny_delete"] = "none"
    principal: tuple[int, int] | None = None
    """The tenant and user of the policy `guest_user`."""
    blocks_public: bool = False
    encrypted: bool = False
    website: bool = False
    quota: int = 0

    def current(self, key: str) -> Version | None:
        versions = self.keys.get(key)
        return versions[-1] if versions and versions[-1].content else None

    def objects(self, name: str = "") -> dict[str, Version]:
        """The current objects in a folder, or the one with this key."""
        return {
            key: self.current(key) for key in sorted(self.keys) if covers(name, key) and self.current(key)
        }

    def has_files(self, folder: str) -> bool:
        return any(not one.implied for one in self.objects(folder).values())

    def may_be_empty(self, folder: str) -> bool:
        return all(one.implied is not False for one in self.objects(folder).values())

    def deletion_before(self, key: str, place: int) -> int:
        """Versions are of one file if they have the same."""
        for one in reversed(self.keys[key]):
            if one.place <= place:
                if not one.content:
                    return one.place
                place = one.continues or place
        return 0

    def versions(self) -> list[tuple[str, Version]]:
        return [(key, one) for key in sorted(self.keys) for one in self.keys[key] if one.content]

    def add(self, key: str, version: Version, *, keeps_null: bool = False) -> None:
        versions = self.keys.setdefault(key, [])
        if version.content and self.current(key):
            version.file = self.current(key).file or version.file
            version.arrived = self.current(key).arrived
        if self.versioning == "off" or (self.versioning == "suspended" and not keeps_null):
            version.id = "null"
            versions[:] = [one for one in versions if one.id != "null"]
        if version.content and self.lock == "default" and not version.implied:
            version.retained_until = version.day + LOCK_DAYS
        if version.content or self.versioning != "off":
            versions.append(version)


@dataclass(eq=False)
class User:
    name: str
    tenant: int
    id: int = field(default_factory=new_id)
    enabled: bool = True
    policy: Literal["none", "readonly", "undeleting"] = "none"
    group: int | None = None
    """A group has the policy `readwrite`."""


class Grant(NamedTuple):
    bucket: str
    folder: str
    write: bool


@dataclass(eq=False)
class Sender:
    """An access key, or a guest."""

    user: User | None
    credentials: tuple[str, ...] = ()
    grant: Grant | None = None
    revoked: bool = False
    parent: Sender | None = None
    """Of a temporary key, which works only on its `day`."""
    day: int = 0


@dataclass(eq=False)
class Share:
    """A share with people, or a link."""

    id: str
    maker: User
    bucket: int
    name: str
    to: int | None = None
    """A user or a group; None for a link."""
    called: str = "link"
    path: str = ""
    made_with: tuple[str, ...] = ()
    """The credentials of the access key that made it."""
    edit: bool = False
    receives: bool = False
    until: int | None = None
    revoked: bool = False
    ended: bool = False
    file: int = 0
    """The `Version.file` to which it belongs; 0 while it is new at its name, or if it is of a whole bucket."""
    files: set[tuple[str, Content]] = field(default_factory=set)
    """What its name held, old versions too, until it ended. A folder with anything else must not revive it."""
    made: int = field(default_factory=new_id)
    """Compare `Version.arrived`."""
    kept: set[str] = field(default_factory=set)
    """The keys that its folder had together with its marker, and has had ever since."""
    is_new: bool = True
    """Until it has its first file."""
    undecided: list[tuple[int, str]] = field(default_factory=list)
    """After a move that was done in part: the buckets and names at which it may be. It may also end."""


class Upload(NamedTuple):
    id: str
    etag: str
    way: str
    who: Sender
    bucket: Bucket
    key: str
    content: Content
    by_share: bool


def is_folder(name: str) -> bool:
    return not name or name.endswith("/")


def covers(name: str, key: str) -> bool:
    return key.startswith(name) if is_folder(name) else key == name


@dataclass
class Reference:
    day: int = 0
    tenants: dict[str, int] = field(default_factory=lambda: {"operators": OPERATORS})
    disabled_tenants: set[int] = field(default_factory=set)
    tenant_quotas: dict[int, int] = field(default_factory=dict)
    groups: dict[int, int] = field(default_factory=dict)
    """Tenant -> its group."""
    senders: dict[str, Sender] = field(default_factory=dict)
    clerks: dict[int, Sender] = field(default_factory=dict)
    """For each tenant a user whom no step restricts. The test reads the cluster's state as them."""
    buckets: dict[str, Bucket] = field(default_factory=dict)
    shares: list[Share] = field(default_factory=list)
    upload: Upload | None = None

    def tenant_name(self, tenant: int) -> str:
        return next(name for name, id in self.tenants.items() if id == tenant)

    def bucket_of(self, share: Share) -> Bucket | None:
        return next((one for one in self.buckets.values() if one.id == share.bucket), None)

    # --- who may do what

    def allows(
        self, sender: Sender, action: Action, bucket: Bucket, key: str = "", *, s3: bool = False
    ) -> bool:
        """For a listing, `key` is the prefix."""
        user = sender.user
        if _denies(bucket, action, key) or (user and not self._may_try(sender, action, bucket, key)):
            return False
        if user and user.tenant == bucket.tenant:
            return True
        if s3 and _invites(bucket, user, action, key):
            return True
        given = [one for one in self.shares if user and one.to and one.to in (user.id, user.group)]
        return any(self.opens(share, action, bucket, key) for share in given)

    def lists_shared_files(self, sender: Sender, bucket: Bucket, folder: str) -> bool:
        """Over S3, the folder of a shared file can be listed."""
        user = sender.user
        if not user or not self._may_try(sender, "list", bucket, folder):
            return False
        return any(
            self.allows(Sender(one.maker), "list", bucket, folder)
            for one in self.open_shares(bucket)
            if one.to and one.to in (user.id, user.group) and one.name[: one.name.rfind("/") + 1] == folder
        )

    def works(self, sender: Sender) -> bool:
        user = sender.user
        if sender.parent:
            return sender.day == self.day and self.works(sender.parent)
        return bool(user and user.enabled and user.tenant not in self.disabled_tenants and not sender.revoked)

    def owns(self, sender: Sender, bucket: Bucket) -> bool:
        """Whether this is an unrestricted key of the bucket's tenant."""
        user = sender.user
        return (
            self.works(sender) and user.tenant == bucket.tenant and user.policy == "none" and not sender.grant
        )

    def _may_try(self, sender: Sender, action: Action, bucket: Bucket, key: str) -> bool:
        user, grant = sender.user, sender.grant
        if grant and not (
            grant.bucket == bucket.name and key.startswith(grant.folder) and action != "manage"
        ):
            return False
        if action not in READS and (
            (grant and not grant.write) or (user.policy == "readonly" and not user.group)
        ):
            return False
        return self.works(sender) and not (user.policy == "undeleting" and action in ("delete", "purge"))

    def lasts(self, share: Share) -> bool:
        bucket = self.bucket_of(share)
        is_over = share.revoked or (share.until is not None and share.until <= self.day)
        return bool(
            bucket and not is_over and share.maker.tenant == bucket.tenant and self.works(Sender(share.maker))
        )

    def open_shares(self, bucket: Bucket) -> list[Share]:
        return [one for one in self.shares if one.bucket == bucket.id and self.lasts(one) and not one.ended]

    def opens(self, share: Share, action: Action, bucket: Bucket, key: str) -> bool:
        actions = ["write"] if share.receives else ["read", "list"]
        actions += ["write", "delete"] if share.edit and bucket.versioning == "enabled" else []
        is_given = share in self.open_shares(bucket) and covers(share.name, key) and action in actions
        return is_given and self.allows(Sender(share.maker), action, bucket, key)

    def readers(self, bucket: Bucket, key: str) -> set[object]:
        """Who besides the operators' tenant can read the object of this name."""
        senders = [one for one in self.senders.values() if not one.user or one.user.tenant != OPERATORS]
        people = {
            one.user and one.user.name for one in senders if self.allows(one, "read", bucket, key, s3=True)
        }
        return people | {one.id for one in self.shares if not one.to and self.opens(one, "read", bucket, key)}

    # --- what is kept

    def contents(self) -> set[Content]:
        return {one.content for bucket in self.buckets.values() for _, one in bucket.versions()}

    def current_contents(self) -> set[Content]:
        return {one.content for bucket in self.buckets.values() for one in bucket.objects().values()}

    def is_locked(self, version: Version) -> bool:
        return version.held or version.retained_until > self.day

    def has_quota(self, bucket: Bucket) -> bool:
        return bool(bucket.quota or self.tenant_quotas.get(bucket.tenant))

    def has_room(self, bucket: Bucket) -> bool:
        """Quotas count objects here."""
        of_tenant = sum(len(one.versions()) for one in self.buckets.values() if one.tenant == bucket.tenant)
        limits = (len(bucket.versions()), bucket.quota), (of_tenant, self.tenant_quotas.get(bucket.tenant))
        return all(not limit or used < limit for used, limit in limits)

    def delete(self, bucket: Bucket, key: str) -> None:
        bucket.add(key, Version(None, self.day))

    def copy(self, version: Version, target: Bucket, key: str, *, keeps_null: bool = False) -> None:
        target.add(key, Version(version.content, self.day, tagged=version.tagged), keeps_null=keeps_null)

    def rename(self, bucket: Bucket, key: str, target: Bucket, to_key: str) -> None:
        old = bucket.keys[key].pop()
        target.add(
            to_key, Version(old.content, self.day, tagged=old.tagged, implied=old.implied), keeps_null=True
        )
        bucket.add(key, Version(None, self.day, renamed=True), keeps_null=True)

    def remove(self, bucket: Bucket, key: str, version: Version) -> None:
        versions = bucket.keys[key]
        if (
            version is versions[-1]
            and len(versions) > 1
            and bucket.lifecycle == "expire"
            and covers(RULED, key)
        ):
            versions[-2].returned = self.day
        versions.remove(version)

    def apply_lifecycle(self) -> None:
        """Rules are of one day, and time passes by three at once. So all is due that is not of today."""
        for bucket in self.buckets.values():
            for key in [key for key in bucket.keys if covers(RULED, key)]:
                versions = bucket.keys[key]
                since = max(versions[-1].day, versions[-1].restored, versions[-1].returned) if versions else 0
                if bucket.lifecycle == "expire" and bucket.current(key) and since < self.day:
                    if not versions[-1].marks_shared_folder:
                        self.delete(bucket, key)
                elif bucket.lifecycle == "expire" and len(versions) == 1 and versions[0].day < self.day:
                    versions.clear()  # a delete marker that hides nothing
                if bucket.lifecycle == "expire_old":
                    for old, successor in list(itertools.pairwise(versions)):
                        if max(successor.day, old.restored) < self.day and not self.is_locked(old):
                            versions.remove(old)

    def retire(self, name: str) -> None:
        """Keep a key that must work no more, so that it is still tried."""
        self.senders["former"] = self.senders.pop(name)
        self.senders["former"].revoked = True


def _denies(bucket: Bucket, action: Action, key: str) -> bool:
    denied = {"deny_read": ("read", "read_old"), "deny_delete": ("delete", "purge")}
    return action in denied.get(bucket.policy, ()) and covers(RULED, key)


def _invites(bucket: Bucket, user: User | None, action: Action, key: str) -> bool:
    """What the bucket's policy and the object's ACL allow to outsiders."""
    if action != "read":
        return False
    if (
        bucket.policy == "guest_user"
        and user
        and bucket.principal == (user.tenant, user.id)
        and covers(RULED, key)
    ):
        return True
    version = bucket.current(key)
    is_public = (bucket.policy == "public" and covers(RULED, key)) or bool(version and version.public)
    return is_public and not bucket.blocks_public
