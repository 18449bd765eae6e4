"""The sender of a request, and what it may do."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from peer.accounts.records import READ, WRITE, Grant, Maker
from peer.errors import Denied
from peer.objects import callers
from peer.objects.callers import Caller


class Named(NamedTuple):
    """A policy of a user, a group or a key."""

    name: str
    text: str
    """Its JSON; "" if it is missing, which denies everything."""
    via: str = ""
    """How the sender has it, if not directly: "group staff"."""


class Layer(NamedTuple):
    """Policies of which one must allow a request, and none may deny it. Without any, nothing is allowed."""

    of: Literal["user", "key", "session"]
    policies: tuple[Named, ...]


@dataclass(frozen=True, slots=True)
class Principal:
    """The root key, or a user with a session or an access key. `grants`: None if the sender is not limited by any."""

    caller: Caller
    name: str
    operator: bool
    grants: tuple[Grant, ...] | None = None
    access_key: str = ""
    """The access key of the request; "" if it has a session."""
    session: bytes = b""
    """The id of the session; b"" for an access key."""
    viewer: bool = False
    """Whether the sender may see the state of the cluster without being an operator."""
    unlock: bool = False
    """Whether the sender may lift legal holds and bypass governance although it has grants."""
    limits: tuple[Layer, ...] = ()
    """Each must allow a request. Only the gate reads them: `may` and `knows` do not."""
    temporary: bool = False
    makers: tuple[Maker, ...] = field(default=(), repr=False)
    """The makers that its new keys and links inherit: its own key and that key's makers; () for a key without policies."""

    def __post_init__(self) -> None:
        if self.operator and (self.limits or self.temporary):
            object.__setattr__(self, "operator", False)  # an operator could lift its own limits

    @property
    def narrowed(self) -> bool:
        """Whether its key may do less than its user, or for a shorter time, by other means than grants."""
        return self.temporary or any(layer.of != "user" for layer in self.limits)

    def may(self, action: str, bucket: str, key: bytes | None = None) -> bool:
        """Whether the grants allow READ or WRITE on a key or prefix; with None, on the whole bucket. Neither this nor
        `knows` checks the bucket's tenant or rights."""
        if self.grants is None:
            return True
        return any(_covers(grant, action, bucket, key) for grant in self.grants)

    def knows(self, bucket: str) -> bool:
        """Whether the grants let the sender learn this bucket's name."""
        return self.grants is None or any(grant.bucket in ("", bucket) for grant in self.grants)

    def need(self, action: str, bucket: str, key: bytes | None = None) -> None:
        """Raise Denied unless `may` allows the action."""
        if not self.may(action, bucket, key):
            what = (
                f"bucket {bucket!r}"
                if not key
                else f"{key[:80].decode('utf-8', 'replace')!r} in bucket {bucket!r}"
            )
            raise Denied(f"access key {self.access_key} may not {action} {what}; use another key")

    def need_whole(self, bucket: str) -> None:
        """Raise Denied for an access key with grants. It may reach objects, but not change the bucket itself."""
        if self.grants is not None:
            raise Denied(
                f"access key {self.access_key} may not change bucket {bucket!r} itself; use a key without grants"
            )

    def need_unlock(self) -> None:
        """Raise Denied unless the sender may lift legal holds and bypass governance, on the keys that it may write."""
        if self.grants is not None and not self.unlock:
            raise Denied(
                f"access key {self.access_key} may not unlock; use one that was created with --unlock"
            )

    @property
    def sees_cluster(self) -> bool:
        return self.operator or self.viewer

    def need_operator(self) -> None:
        if self.operator:
            return
        why = f"{self.name} is none"
        if self.temporary:
            why = "never with a temporary key"
        elif self.narrowed:
            why = "a policy limits this key"
        elif self.limits:
            why = f"a policy limits {self.name}"
        elif self.grants is not None and self.access_key:
            why = "grants limit this key"
        raise Denied(f"only operators may do this, and {why}; ask an operator")

    def need_user(self) -> None:
        """Raise Denied if the sender is no user, as with the root key, or is limited by grants."""
        if not self.caller.user:
            raise Denied("the root key belongs to no user; sign in as a user", code="NotAUser")
        if self.grants is not None:
            raise Denied(f"access key {self.access_key} may only do what its grants allow; sign in instead")

    def need_account(self) -> None:
        """As `need_user`, for the user's password, factors and sessions. Under a policy only a session reaches these."""
        self.need_user()
        if (self.limits or self.temporary) and not self.session:
            raise Denied(f"access key {self.access_key} may only do what its policies allow; sign in instead")


def _covers(grant: Grant, action: str, bucket: str, key: bytes | None) -> bool:
    if grant.bucket not in ("", bucket) or not (grant.read if action == READ else grant.write):
        return False
    return not grant.prefix if key is None else key.startswith(grant.prefix.encode())


ROOT: Final = Principal(callers.ROOT, "root", operator=True)
STRANGER: Final = Principal(callers.NOBODY, "a stranger", operator=False, grants=())
"""The sender of a request without credentials. It has no grants."""
__all__ = ["READ", "ROOT", "STRANGER", "WRITE", "Layer", "Named", "Principal"]
