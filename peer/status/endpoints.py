"""Where clients reach the members. A page in a browser needs these addresses to go on at another peer."""

from __future__ import annotations

import ipaddress
from contextlib import suppress
from typing import Final, NamedTuple

from peer.replication.env import Env
from peer.status.cluster import ClusterView
from peer.status.members import Snapshot
from ring.members import Member

KEPT_S: Final = 2.0


class Endpoint(NamedTuple):
    """Where clients reach a member, or the members of one machine. `url`: its HTTP API, in the form of an Origin
    header, because the page compares it with its own origin. `alive`: whether this peer believes one of them alive, or
    only suspects it."""

    id: str
    name: str
    url: str
    s3_url: str
    alive: bool


class Endpoints:
    """The addresses of all members, this peer's own first."""

    def __init__(self, env: Env, cluster: ClusterView) -> None:
        self._env = env
        self._cluster = cluster
        self._known: list[Endpoint] = []
        self._until_s = 0.0

    @property
    def all(self) -> list[Endpoint]:
        """The addresses of all members, dead ones included, this peer's own first. An address that several share is
        listed once, with the name of their zone and the lowest id of a living one. The list is cached for KEPT_S.
        Raises Unavailable before this peer has a ring."""
        if self._env.now() >= self._until_s:
            snapshot = self._cluster.snapshot()
            sharing: dict[str, list[Member]] = {}
            for one in sorted(snapshot.epoch.members, key=lambda member: member.id != snapshot.me):
                sharing.setdefault(_origin(snapshot.addresses(one)["api_url"]), []).append(one)
            self._known = [_endpoint(snapshot, url, members) for url, members in sharing.items()]
            self._until_s = self._env.now() + KEPT_S
        return self._known

    @property
    def origins(self) -> list[str]:
        """The API addresses of all members, in the form of an Origin header. Cached, and raises, as `all`."""
        return [endpoint.url for endpoint in self.all]


def _endpoint(snapshot: Snapshot, url: str, members: list[Member]) -> Endpoint:
    one = min(members, key=lambda member: (not snapshot.is_living(member.id), member.id))
    name = one.name if len(members) == 1 else one.zone
    return Endpoint(one.id, name, url, snapshot.addresses(one)["s3_url"], snapshot.is_living(one.id))


def _origin(url: str) -> str:
    """`url`, which is scheme://host:port, as browsers write it: in lower case, with an IPv6 address in its shortest form,
    and without the scheme's default port."""
    scheme, _, address = url.lower().partition("://")
    host, _, port = address.rpartition(":")
    with suppress(ValueError):  # a name, or an IPv4 address
        host = f"[{ipaddress.IPv6Address(host.strip('[]'))}]"
    is_default = (scheme, port) in (("http", "80"), ("https", "443"))
    return f"{scheme}://{host}" if is_default else f"{scheme}://{host}:{port}"
