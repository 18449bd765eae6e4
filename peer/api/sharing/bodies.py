"""The JSON bodies of /v1/shares, and which of their fields may be combined."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType

from peer.base.shapes import Count, Time, about
from peer.errors import invalid_argument

RECEIVE_MOST: Final = 10**15


def is_folder(key: str) -> bool:
    return not key or key.endswith("/")


class NewShare(Struct):
    bucket: str
    key: str | None = None
    """Share this object, which must exist."""
    prefix: str | None = None
    """Or all objects whose keys begin so, also later ones; empty for the whole bucket."""
    version: str | None = None
    """With a key: this version, instead of whatever the object is at the time."""
    expires: Annotated[str, about(format="date-time")] | None = None
    """The end of the link; by default seven days from now. A link that an access key makes ends with that key."""
    forever: bool = False
    """The link does not expire."""
    password: Annotated[str, about(minLength=8)] | None = None
    """Must be given to open the link, as the password of HTTP Basic."""
    downloads: Annotated[int, about(minimum=1, maximum=1_000_000)] | None = None
    """So many downloads at most, exactly, through all peers."""
    user: str | None = None
    """Instead of a link: share with the user who has exactly this name or e-mail address."""
    group: str | None = None
    """Or with this group: NAME in your tenant, or TENANT/NAME."""
    edit: bool = False
    """The user or group may also store, rename and delete. The bucket must keep versions."""
    receive: Annotated[int, about(minimum=1, maximum=RECEIVE_MOST)] | None = None
    """The link shows nothing, and takes files into the folder `prefix`: so many bytes and 10,000 files at most."""

    @property
    def is_for_people(self) -> bool:
        return self.user is not None or self.group is not None

    def _check_people(self) -> None:
        if self.user is not None and self.group is not None:
            raise invalid_argument("a share is for one user or one group; make one for each")
        if (self.version, self.password, self.downloads) != (None, None, None):
            raise invalid_argument(
                "only a link has a version, a password or a limit of downloads; leave these out to share with people"
            )
        if not is_folder(self.prefix or ""):
            raise invalid_argument("a folder that is shared with people ends with a slash")
        if self.key is not None and self.key.endswith("/"):
            # Its editor could lead another share to that folder (`announce_moves`).
            raise invalid_argument("a key that ends with a slash is a folder; give it as prefix")

    def _check_receiving(self, size: int) -> None:
        if not 1 <= size <= RECEIVE_MOST:
            raise invalid_argument("a link can receive from 1 byte to 1 PB")
        if self.prefix is None or not is_folder(self.prefix):
            raise invalid_argument("a link receives into a folder; give a prefix that ends with a slash")
        if self.is_for_people or self.downloads is not None:
            raise invalid_argument("a link that receives has no user, group or downloads; leave these out")

    def __post_init__(self) -> None:
        if self.receive is not None:
            self._check_receiving(self.receive)
        if self.is_for_people:
            self._check_people()
        elif self.edit:
            raise invalid_argument("a link cannot allow editing; name a user or a group")
        if (self.key is None) == (self.prefix is None):
            raise invalid_argument("a share names a bucket, and in it a key or a prefix")
        if self.version is not None and self.key is None:
            raise invalid_argument("a version belongs to a key; a prefix has none")
        if self.forever and self.expires is not None:
            raise invalid_argument("a link either expires or lasts forever")
        if self.downloads is not None and self.downloads < 1:
            raise invalid_argument("a link allows at least one download")
        if self.password == "":
            raise invalid_argument("the password is empty; leave it out for a link without one")


class ShareChange(Struct):
    expires: Annotated[str, about(format="date-time")] | UnsetType | None = UNSET
    """The end of the link; null for never. With an access key, it ends with that key at the latest."""
    password: Annotated[str, about(minLength=8)] | UnsetType | None = UNSET
    """Null for none. Whoever has entered the former one is asked again."""
    edit: bool | UnsetType = UNSET
    """For a share with people: whether they may change files."""

    def __post_init__(self) -> None:
        if self.expires is UNSET and self.password is UNSET and self.edit is UNSET:
            raise invalid_argument("give what to change: expires, password or edit")
        if self.password == "":
            raise invalid_argument("the password is empty; give null for a link without one")


class SharedWith(Struct):
    """A user, or a group as TENANT/NAME."""

    user: str | UnsetType = UNSET
    group: str | UnsetType = UNSET


class Share(Struct, kw_only=True):
    """A share link, or a share with people."""

    id: str
    """Names the link, and does not open it."""
    url: str
    """Whoever has this address can open it. Empty for a share with people, for the link of another user, and for one
    that your access key has not made, if that has policies."""
    user: str | UnsetType = UNSET
    """Who made it, if not you."""
    bucket: str
    key: str | UnsetType = UNSET
    prefix: str | UnsetType = UNSET
    version: str | None
    created: Time
    expires: Time | None
    expired: bool | UnsetType = UNSET
    """By the cluster's clock."""
    password: bool
    """Whether one is needed."""
    downloads: int | None
    """The most there may be; null for any number."""
    used: int | None
    """Downloads so far. Without a limit, the count may be a few seconds behind."""
    files_gone: bool | UnsetType = UNSET
    """It has ended, because its files were deleted, or went where it could not follow. It works again if their
    delete markers are removed while nothing newer is at its name. A copy of an old version counts as newer.
    Also set if its bucket was removed, even if that is restored, or is another tenant's."""
    to: SharedWith | UnsetType = UNSET
    """For a share with people, unless you have received it as a member of a group."""
    edit: bool | UnsetType = UNSET
    """For a share with people: whether they may change files."""
    title: str | UnsetType = UNSET
    """That of the bucket, if you have received all of it."""
    receive: Count | UnsetType = UNSET
    """For a link that receives files: the most bytes."""
    received: Count | UnsetType = UNSET
    """With `receive`: the bytes that have arrived, also if they were deleted since."""
    new: str | UnsetType = UNSET
    """A mark for seeShares, while you have not looked at a share that you received, or at your link's latest files."""
    partial: bool | UnsetType = UNSET
    """Its folder may lack files, because a move or deletion has begun and is not done."""


class Shares(Struct):
    """The links."""

    shares: list[Share]
