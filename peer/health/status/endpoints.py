"""The addresses at which clients reach the members. The web UI needs them to fail over to another peer."""

import ipaddress
from contextlib import suppress
from typing import Final, NamedTuple

from peer.health.status.cluster import ClusterView
from peer.health.status.members import Snapshot
from peer.replication.env import Env
from ring.members import Member

CACHE_S: Final = 2.0


class Endpoint(NamedTuple):
    """The address of one member, or of several members of a machine that share it."""

    id: str
    name: str
    url: str
    """The HTTP API, written like an Origin header, because the web UI compares it with its own origin."""
    s3_url: str
    alive: bool
    """Whether gossip has not declared all of these members dead."""


class Endpoints:
    def __init__(self, env: Env, cluster: ClusterView) -> None:
        self._env = env
        self._cluster = cluster
        self._cached: list[Endpoint] = []
        self._cached_until_s = 0.0

    @property
    def all(self) -> list[Endpoint]:
        """The endpoints of all members, dead ones included, this peer's own first.

        A shared address is listed once, with the name of the members' zone and the lowest id of a living one. Raises
        Unavailable before this peer has a ring.
        """
        if self._env.now() >= self._cached_until_s:
            snapshot = self._cluster.snapshot()
            members_by_url: dict[str, list[Member]] = {}
            for member in sorted(snapshot.epoch.members, key=lambda other: other.id != snapshot.me):
                members_by_url.setdefault(_origin(snapshot.addresses(member)["api_url"]), []).append(member)
            self._cached = [_endpoint(snapshot, url, members) for url, members in members_by_url.items()]
            self._cached_until_s = self._env.now() + CACHE_S
        return self._cached

    @property
    def origins(self) -> list[str]:
        return [endpoint.url for endpoint in self.all]


def _endpoint(snapshot: Snapshot, url: str, members: list[Member]) -> Endpoint:
    first = min(members, key=lambda member: (not snapshot.is_living(member.id), member.id))
    name = first.name if len(members) == 1 else first.zone
    return Endpoint(first.id, name, url, snapshot.addresses(first)["s3_url"], snapshot.is_living(first.id))


def _origin(url: str) -> str:
    """Write scheme://host:port as browsers do: in lower case, with the shortest IPv6 form, and without a default port."""
    scheme, _, address = url.lower().partition("://")
    host, _, port = address.rpartition(":")
    with suppress(ValueError):  # a name, or an IPv4 address
        host = f"[{ipaddress.IPv6Address(host.strip('[]'))}]"
    is_default = (scheme, port) in (("http", "80"), ("https", "443"))
    return f"{scheme}://{host}" if is_default else f"{scheme}://{host}:{port}"
