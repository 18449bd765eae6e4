"""Targets: the webhooks that operators allow. The rules of buckets refer to them by name (`peer.objects.notifications`).

Each target is one record, stored under its name. So a target that is deleted and created again under the same name gets the
events of the same buckets.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from atoll.errors import Conflict, NotFound, invalid_argument
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.tables import Page, Table
from peer.network.outgoing.guard import check_target
from peer.network.outgoing.webhook import Webhooks, new_secret
from peer.objects.notifications import TARGET, Rule
from peer.replication.replica import Replica

SPACE: Final = 15
FRESH_S: Final = 2.0
"""How long a target that was read is used for sending before it is read again."""
KNOWN_MOST: Final = 1000


class Target(NamedTuple):
    """A webhook."""

    name: str
    url: str
    sealed: bytes
    """The secret that signs what it gets, sealed."""
    local: bool
    """Whether it may have a loopback or link-local address (`peer.network.outgoing.guard`)."""
    tenant: bytes | None
    """The tenant whose buckets may use it; None: the buckets of every tenant may."""
    created_us: int
    more: dict[str, Any] | None = None

    def serves(self, tenant: bytes) -> bool:
        """Whether buckets of this tenant may use it."""
        return self.tenant is None or self.tenant == tenant


class Targets:
    """Reads and changes the targets; one for each peer."""

    def __init__(self, replica: Replica, sealer: Sealer, webhooks: Webhooks) -> None:
        """`sealer` encrypts the targets' secrets for storage. `webhooks` sends the requests and resolves host names."""
        self._env = replica.env
        self._table = Table(replica, SPACE, Target, None)
        self._sealer = sealer
        self._webhooks = webhooks
        self._known: dict[str, tuple[float, Target]] = {}

    async def create(
        self, name: str, url: str, *, local: bool = False, tenant: bytes | None = None
    ) -> tuple[Target, str]:
        """Create a target. Return it and its secret, which is never shown again. Raises Invalid for a malformed name or
        as `check_target`, Conflict if the name is taken, Unavailable, and 501 below format level 3. `local` allows a
        URL with a loopback or link-local address. `tenant`: the id of the only tenant that may use it; None: all may."""
        if TARGET.fullmatch(name) is None:
            raise invalid_argument(
                f"{name[:80]!r} is not a valid target name; use up to 63 lower-case letters, digits and dashes"
            )
        await check_target(url, local, self._webhooks.resolver())
        secret = new_secret()
        target = Target(
            name,
            url,
            self._sealer.seal(secret.encode(), sealed_about(name)),
            local,
            tenant,
            self._env.wall_us(),
        )
        taken = Conflict(
            f"there is a target {name!r} already; delete it first", code="TargetExists", status=409
        )
        await self._table.change(name.encode(), lambda now: target if now in (None, target) else taken)
        return target, secret

    async def find(self, name: str) -> Target:
        """Return a target. Raises NotFound, Unavailable."""
        target = await self._table.get(name.encode())
        if target is None:
            raise NotFound(f"there is no target {name[:80]!r}", code="NoSuchTarget")
        return target

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[Target]:
        """Return a page of the targets, in no particular order. `start`: the `next` of the page before. A page may be
        short or empty although more follow. Raises Unavailable."""
        return await self._table.page(b"", start, limit)

    async def delete(self, name: str) -> None:
        """Delete a target. Senders may still use it for a moment (`known`). Then they drop the events that wait for it,
        unless it was created again. Raises NotFound, Unavailable."""
        await self.find(name)
        await self._table.delete(name.encode())

    async def check(self, rules: Sequence[Rule], tenant: bytes) -> None:
        """Raises Invalid if a rule names a target that does not exist, or that the buckets of this tenant may not use.
        Raises Unavailable if a target cannot be read."""
        for name in {rule.target for rule in rules}:
            target = await self._table.get(name.encode())
            if target is None or not target.serves(tenant):
                raise invalid_argument(
                    f"there is no target {name[:80]!r} for this bucket; operators create targets (`atoll target create`)"
                )

    async def known(self, name: str) -> Target | None:
        """Return a target as it was at most FRESH_S ago; None if there is none. Raises Unavailable.

        A missing target is always looked up again. It may have been created a moment ago, and events without a target are
        dropped.
        """
        until_s, known = self._known.get(name, (0.0, None))
        if known is not None and self._env.now() < until_s:
            return known
        target = await self._table.get(name.encode())
        if len(self._known) >= KNOWN_MOST:
            self._known.clear()
        if target is not None:
            self._known[name] = self._env.now() + FRESH_S, target
        return target

    async def send(self, target: Target, id: str, body: bytes) -> str:
        """Sign and send a body once, with `id` as its `webhook-id`. Return "" if the target accepted it, otherwise the
        problem. Raises Corrupt if the target's secret cannot be unsealed."""
        secret = self._sealer.open(target.sealed, sealed_about(target.name)).decode()
        time_s = self._env.wall_us() // 1_000_000
        return await self._webhooks.send(target.url, secret, id, time_s, body, local=target.local)


def sealed_about(name: str) -> bytes:
    """Return the context that the secret of a target is sealed with, so that it opens for this target only."""
    return b"target " + name.encode()
