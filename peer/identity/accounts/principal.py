"""The sender of a request, and what it may do."""

from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from atoll.errors import Denied
from peer.identity.accounts.records import READ, WRITE, Grant, Issuer, Maker
from peer.objects import callers
from peer.objects.callers import Caller


class NamedPolicy(NamedTuple):
    name: str
    text: str
    """Its JSON; "" if it is missing, which denies everything."""
    via: str = ""
    """Where an inherited policy comes from, such as "group staff"."""


class Layer(NamedTuple):
    """Allows a request if one of its policies allows it and none denies it. An empty layer allows nothing."""

    of: Literal["user", "key", "session"]
    policies: tuple[NamedPolicy, ...]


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
    """Every layer must allow a request. Only the gate evaluates them: `may` and `sees_bucket` do not."""
    temporary: bool = False
    makers: tuple[Maker, ...] = field(default=(), repr=False)
    """The makers that its new keys and links inherit: its own key and that key's makers; () for a key without policies."""
    issuer: Issuer | None = field(default=None, repr=False, compare=False)
    """The access key that sends the request, or with whose sign-in link the session began."""

    def __post_init__(self) -> None:
        if self.operator and (self.limits or self.temporary):
            object.__setattr__(self, "operator", False)  # an operator could lift its own limits

    @property
    def narrowed(self) -> bool:
        """Whether the access key is temporary, or has policy layers beyond its user's. Grants do not count."""
        return self.temporary or any(layer.of != "user" for layer in self.limits)

    def made_with(self, user: bytes) -> bytes:
        """What a new key or link of `user` records as its `Narrowing.made_with`."""
        return self.issuer.key.number if self.issuer and user == self.issuer.user else b""

    def may(self, action: str, bucket: str, key: bytes | None = None) -> bool:
        """Whether the grants allow READ or WRITE on a key or prefix; with None, on the whole bucket. Neither this nor
        `sees_bucket` checks the bucket's tenant or rights."""
        if self.grants is None:
            return True
        return any(_covers(grant, action, bucket, key) for grant in self.grants)

    def sees_bucket(self, bucket: str) -> bool:
        return self.grants is None or any(grant.bucket in ("", bucket) for grant in self.grants)

    def need(self, action: str, bucket: str, key: bytes | None = None) -> None:
        if not self.may(action, bucket, key):
            what = (
                f"bucket {bucket!r}"
                if not key
                else f"{key[:80].decode('utf-8', 'replace')!r} in bucket {bucket!r}"
            )
            refusal = f"access key {self.access_key} may not {action} {what}"
            error = Denied(f"{refusal}; use another key")
            if self.grants and not self.sees_bucket(bucket):  # the name may be mistyped
                error.add_note(
                    f"{refusal}; it is for {', '.join(sorted({one.bucket for one in self.grants}))}"
                )
            raise error

    def need_no_grants(self, bucket: str) -> None:
        """An access key with grants may access objects, but not change the bucket itself."""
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
        if not self.caller.user:
            raise Denied("the root key belongs to no user; sign in as a user", code="NotAUser")
        if self.grants is not None:
            raise Denied(f"access key {self.access_key} may only do what its grants allow; sign in instead")

    def need_account(self) -> None:
        """Guard the user's password, factors and sessions: like `need_user`, but also deny temporary or policy-limited
        keys."""
        self.need_user()
        if (self.limits or self.temporary) and not self.session:
            raise Denied(f"access key {self.access_key} may only do what its policies allow; sign in instead")


def _covers(grant: Grant, action: str, bucket: str, key: bytes | None) -> bool:
    if grant.bucket not in ("", bucket) or not (grant.read if action == READ else grant.write):
        return False
    return not grant.prefix if key is None else key.startswith(grant.prefix.encode())


ROOT: Final = Principal(callers.ROOT, "root", operator=True)
ANONYMOUS: Final = Principal(callers.NOBODY, "a stranger", operator=False, grants=())
__all__ = ["ANONYMOUS", "READ", "ROOT", "WRITE", "Layer", "NamedPolicy", "Principal"]
