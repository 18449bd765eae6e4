"""The JSON bodies of /v1/shares, and which of their fields may be combined."""

from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType

from atoll.errors import invalid_argument
from peer.base.shapes import Count, Time, about

MAX_RECEIVE_BYTES: Final = 10**15


def is_folder(key: str) -> bool:
    return not key or key.endswith("/")


class NewShare(Struct):
    bucket: str
    key: str | None = None
    """Share this object, which must exist."""
    prefix: str | None = None
    """Instead of `key`: share all objects whose names begin with this text, including later ones. Empty for the whole
    bucket."""
    version: str | None = None
    """With `key`: share this version, instead of whichever is current when the link is opened."""
    expires: Annotated[str, about(format="date-time")] | None = None
    """When the link expires; by default in seven days. A link that an access key creates ends with that key."""
    forever: bool = False
    """If true, the link does not expire."""
    password: Annotated[str, about(minLength=8)] | None = None
    """A password that visitors must give to open the link, as the password of HTTP Basic."""
    downloads: Annotated[int, about(minimum=1, maximum=1_000_000)] | None = None
    """The maximum number of downloads, counted exactly across all peers."""
    user: str | None = None
    """Instead of a link: share with the user who has exactly this name or e-mail address."""
    group: str | None = None
    """Instead of a link: share with this group, as NAME in your tenant or as TENANT/NAME."""
    edit: bool = False
    """The user or group may also store, rename and delete. The bucket must keep versions."""
    receive: Annotated[int, about(minimum=1, maximum=MAX_RECEIVE_BYTES)] | None = None
    """Make a link that shows nothing, and receives files into the folder `prefix`: at most this many bytes, and 10,000
    files."""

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
            # Otherwise the recipient could redirect another share to that folder (`announce_moves`).
            raise invalid_argument("a key that ends with a slash is a folder; give it as prefix")

    def _check_receiving(self, size: int) -> None:
        if not 1 <= size <= MAX_RECEIVE_BYTES:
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
    """When the link expires; null for never. If you use an access key, the link ends with that key at the latest."""
    password: Annotated[str, about(minLength=8)] | UnsetType | None = UNSET
    """The new password; null for none. Visitors who have entered the former one are asked again."""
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
    """Identifies the link or share. The id does not open it."""
    url: str
    """The address that opens the link, for anybody who has it. Empty for a share with people and for the link of another
    user. An access key with policies gets only the addresses of links that it has made."""
    user: str | UnsetType = UNSET
    """The user who made the link or share, if that was not you."""
    bucket: str
    key: str | UnsetType = UNSET
    prefix: str | UnsetType = UNSET
    version: str | None
    created: Time
    expires: Time | None
    expired: bool | UnsetType = UNSET
    """Whether the link or share has expired, by the cluster's clock."""
    password: bool
    """Whether a password is needed."""
    downloads: int | None
    """The maximum number of downloads; null for no limit."""
    used: int | None
    """Downloads so far. Without a limit, the count may be a few seconds behind."""
    files_gone: bool | UnsetType = UNSET
    """Set if the link or share has ended because its files were deleted, or moved where it could not follow. Removing their
    delete markers makes it work again, unless something newer has its name; a copy of an old version counts as newer. Also
    set if its bucket was removed (even if that was restored later), or now belongs to another tenant."""
    other_tenant: bool | UnsetType = UNSET
    """With `files_gone`: nothing was deleted, but you or the bucket have moved to another tenant."""
    to: SharedWith | UnsetType = UNSET
    """The recipient of a share with people. Absent if you have received the share as a member of a group."""
    edit: bool | UnsetType = UNSET
    """For a share with people: whether they may change files."""
    title: str | UnsetType = UNSET
    """The title of the bucket, if the whole bucket is shared with you."""
    receive: Count | UnsetType = UNSET
    """For a link that receives files: the maximum number of bytes."""
    received: Count | UnsetType = UNSET
    """With `receive`: the bytes that have arrived, even if they were deleted since."""
    new: str | UnsetType = UNSET
    """Present until you have looked at a share that you received, or at the latest files that your link received. Send the
    value to seeShares to clear it."""
    partial: bool | UnsetType = UNSET
    """Set if the shared folder may lack files, because a move or a deletion has begun and is not finished."""


class Shares(Struct):
    """A list of links and shares."""

    shares: list[Share]
