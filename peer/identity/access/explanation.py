"""Builds the simulated requests for `Gate.explain`."""

from typing import Any, ClassVar, Final, NamedTuple

from atoll.errors import invalid_argument
from peer.identity.access.actions import NOT_IN_POLICIES, Action
from peer.identity.access.facts import NO_PARAMS, SIGNED_BY_HEADER, Ask, Facts, Params
from peer.identity.access.layers import StatementRef
from peer.identity.access.policy import ON_OBJECTS
from peer.identity.accounts.principal import Principal

_BY_NAME: Final = {
    action.policy_name(version): (action, version)
    for version in ("null", None)
    for action in Action
    if action not in NOT_IN_POLICIES and not action.rule.alias
}
_LISTINGS: Final = (Action.ListBucket, Action.ListBucketVersions, Action.ListBucketMultipartUploads)


class Explanation(NamedTuple):
    allowed: bool
    reason: str
    statements: tuple[StatementRef, ...] = ()
    """The statement that denies the request, or one of each layer that allows it."""


class SimulatedFacts:
    """The facts of an S3 request without headers, sent over the connection of whoever wants the explanation."""

    is_s3: ClassVar[bool] = True

    def __init__(self, asking: Facts | None) -> None:
        self._asking = asking
        self.received: dict[bytes, Any] = {}

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        of_connection = key in ("aws:sourceip", "aws:securetransport", "s3:tlsversion")
        return (
            self._asking.fact(key)
            if self._asking is not None and of_connection
            else SIGNED_BY_HEADER.get(key)
        )

    def audit(self, kind: str, about: str = "") -> None:
        """A simulated request is not audited."""


def simulated_ask(principal: Principal, name: str, bucket: str, key: bytes, asking: Facts | None) -> Ask:
    """Build a request for the action `name`, with or without `s3:`. The key of a listing is its prefix."""
    names = {known.lower(): known for known in _BY_NAME}
    wanted = "s3:" + name.lower().removeprefix("s3:")
    if wanted not in names:
        from difflib import get_close_matches

        nearest = names[next(iter(get_close_matches(wanted[:80], names, 1)), "s3:getobject")]
        raise invalid_argument(f"no request takes the action {name[:80]!r}; try {nearest}")
    (action, version), params = _BY_NAME[names[wanted]], NO_PARAMS
    if action is Action.ListAllMyBuckets:
        bucket, key = "", b""
    elif not bucket:
        raise invalid_argument(f"{names[wanted]} needs a bucket")
    elif action in _LISTINGS:
        params, key = Params(prefix=key, delimiter=b"/"), b""
    elif bool(key) != (wanted in ON_OBJECTS):
        needs = "a bucket without a key" if key else "a key besides the bucket"
        raise invalid_argument(f"{names[wanted]} needs {needs}")
    return Ask(principal, action, bucket, key, version, SimulatedFacts(asking), params)
