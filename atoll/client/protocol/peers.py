"""The peers that a client knows, and which of them to ask next. No I/O; the caller provides the clock.

Configured endpoints are never forgotten. The client learns other peers from GET /v1/cluster, and each answer replaces
those of the last one. After a failure a peer is passed over for a time that doubles (0.5 to 30 s). If no better peer is
left, it is asked all the same.
"""

import re
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from random import Random
from urllib.parse import urlsplit

from atoll.base.addresses import host_of, is_loopback, redacted
from atoll.base.backoff import Backoff
from atoll.client.forks import in_child
from atoll.client.model import NodeInfo
from atoll.errors import Invalid

MAX_PEERS = 1000
"""The most peers that a client remembers, so that a wrong answer cannot fill its memory."""
FIRST_PAUSE_S = 0.5
COSTLY = 5.0
"""After a failed attempt its peer is passed over for at least this many times the duration of the attempt."""
LONGEST_PAUSE_S = 30.0
HOST_CHARACTERS = 253
_LABEL = re.compile(r"\w([\w-]{0,61}\w)?")


def _is_host(text: str) -> bool:
    """Whether this can be a host name or an IP address. Non-ASCII letters are allowed, because resolvers encode them."""
    if ":" in text:
        with suppress(ValueError):
            return bool(ip_address(text))
        return False
    labels = text.removesuffix(".").split(".")
    return len(text) <= HOST_CHARACTERS and all(_LABEL.fullmatch(label) for label in labels)


def normal_url(url: str) -> str:
    """Normalise an endpoint to `http://host:port` or `https://host:port`. The scheme defaults to https, except on
    loopback: the first request carries the secret, before a port with TLS could refuse it. The port defaults to 80 or
    443. Raises Invalid if it is malformed, or has credentials, a path, a query or a fragment."""
    wrong = Invalid(
        f"{redacted(url)!r} is not an endpoint: that is one address, like http://127.0.0.1:7401",
        code="InvalidEndpoint",
    )
    try:
        default = "http" if is_loopback(host_of(f"//{url}")) else "https"
        parts = urlsplit(url if "://" in url else f"{default}://{url}")
        host, port = parts.hostname or "", parts.port
    except ValueError:
        raise wrong from None
    if parts.scheme not in ("http", "https") or not _is_host(host) or port == 0:
        raise wrong
    if parts.username or parts.password or parts.path not in ("", "/") or parts.query or parts.fragment:
        raise Invalid(
            f"{redacted(url)!r}: an endpoint is only scheme, host and port, as in http://127.0.0.1:7401",
            code="InvalidEndpoint",
        )
    shown = f"[{host}]" if ":" in host else host
    return f"{parts.scheme}://{shown}:{port or (443 if parts.scheme == 'https' else 80)}"


@dataclass(slots=True)
class _Peer:
    url: str
    configured: bool
    usable: bool = True
    silent: bool = False
    failures: int = 0
    not_before: float = 0.0
    in_flight: int = 0
    turn: int = 0


class PeerBook:
    """The peers that one client knows. Thread-safe.

    Each `pick` must be followed by one `done` or `abandoned`, so that the number of requests under way at each peer is
    right. `pinned`: use the given endpoints only.
    """

    def __init__(
        self, endpoints: Sequence[str], *, pinned: bool, clock: Callable[[], float], rng: Random
    ) -> None:
        """Begin with the endpoints, used in a random order. Raises Invalid if there is none, or one is malformed."""
        if not endpoints:
            raise Invalid("a client needs at least one endpoint", code="InvalidEndpoint")
        self._clock = clock
        self._lock = threading.Lock()
        self._turns = 0
        self._abandoned: deque[str] = deque()  # peers of requests that were given up and are still counted
        self.pinned = pinned
        self.answered_last: str | None = None
        self._peers = {url: _Peer(url, configured=True) for url in map(normal_url, endpoints)}
        # A random order, because otherwise all short-lived programs would use the first endpoint of their profile.
        order = list(self._peers.values())
        rng.shuffle(order)
        for turn, peer in enumerate(order, 1 - len(order)):
            peer.turn = turn
        # If all endpoints use TLS, addresses without TLS are never learned: credentials must not be sent unencrypted.
        self._only_tls = all(url.startswith("https:") for url in self._peers)
        in_child(self, PeerBook._begin_anew)

    def _begin_anew(self) -> None:
        """After a fork, make a new lock, and forget the requests of the parent process and which peers were silent."""
        self._lock = threading.Lock()
        self._abandoned.clear()
        for peer in self._peers.values():
            peer.in_flight = 0
            peer.silent = False  # the pulse forgets its probes, so nothing else would reset this

    def begin_at(self, endpoints: Sequence[str]) -> None:
        """Replace the configured endpoints, before any peer was learned."""
        with self._lock:
            urls = map(normal_url, endpoints)
            self._peers = {url: self._peers.get(url) or _Peer(url, configured=True) for url in urls}

    def urls(self) -> list[str]:
        """All known peers, configured ones first."""
        with self._lock:
            return [peer.url for peer in self._peers.values()]

    def is_configured(self, url: str) -> bool:
        """Whether this is one of the given endpoints, and not a learned one."""
        with self._lock:
            return url in self._peers and self._peers[url].configured

    def promising(self) -> set[str]:
        """The peers that are not known to be dead, suspected, gone or silent; all peers if that leaves none."""
        with self._lock:
            usable = {peer.url for peer in self._peers.values() if peer.usable and not peer.silent}
            return usable or set(self._peers)

    def others_answer(self, url: str) -> bool:
        """Whether another peer than this one is believed alive, is not silent, and has not failed lately."""
        now = self._clock()
        with self._lock:
            return any(
                peer.usable and not peer.silent and peer.not_before <= now
                for peer in self._peers.values()
                if peer.url != url
            )

    def silent(self, url: str, is_silent: bool) -> None:
        """Note whether a peer is silent, which means that it answers not even a probe (`pulse`). False also ends its
        back-off."""
        with self._lock:
            peer = self._peers.get(url)
            if peer is not None:
                peer.silent = is_silent
                if not is_silent:
                    peer.failures, peer.not_before = 0, 0.0

    def learn(self, nodes: Iterable[NodeInfo]) -> None:
        """Replace the learned peers by `nodes`, up to MAX_PEERS in all, and note which are alive. Nodes without a valid
        address are skipped. Configured endpoints stay. If they all use TLS, addresses without TLS are ignored. Does
        nothing if pinned."""
        if self.pinned:
            return
        reported: dict[str, bool] = {}
        for node in nodes:
            try:
                url = normal_url(node.api_url)
            except Invalid:
                continue  # a peer whose API address is not known (yet)
            if url.startswith("https:") or not self._only_tls:
                reported[url] = reported.get(url, False) or node.usable
        with self._lock:
            for url in [u for u, p in self._peers.items() if not p.configured and u not in reported]:
                del self._peers[url]
            for url, usable in reported.items():
                if url in self._peers:
                    self._peers[url].usable = usable
                elif len(self._peers) < MAX_PEERS:
                    self._peers[url] = _Peer(url, configured=False, usable=usable)

    def pick(self, preferred: Collection[str] = (), tried: Collection[str] = ()) -> str:
        """Choose the peer to ask next, and count a request there.

        It prefers, in this order, peers that are not in `tried`, not silent, alive without a recent failure, in
        `preferred`, with the fewest requests under way, and unused for longest.
        """
        now = self._clock()

        def rank(peer: _Peer) -> tuple[bool, bool, bool, bool, int, int]:
            """The sort key of a peer; the lowest is chosen."""
            resting = not peer.usable or peer.not_before > now
            preferable = peer.url in preferred
            return (peer.url in tried, peer.silent, resting, not preferable, peer.in_flight, peer.turn)

        with self._lock:
            while self._abandoned:
                self._over(self._abandoned.popleft())
            peer = min(self._peers.values(), key=rank)
            self._turns += 1
            peer.turn = self._turns
            peer.in_flight += 1
            return peer.url

    def abandoned(self, url: str) -> None:
        """Note that the caller has given up a request to `url`. The peer is not blamed, and the next `pick` stops
        counting the request. Takes no lock, because the garbage collector may call this in a thread that holds the lock
        already."""
        self._abandoned.append(url)

    def done(self, url: str, *, worked: bool | None, cost_s: float = 0.0) -> None:
        """Count a request to `url` as ended, and update the peer's back-off.

        `worked` True means that the peer answered, and ends the back-off. False means that the attempt failed after
        `cost_s` seconds, and starts or lengthens it. None says nothing about the peer, and leaves it.
        """
        with self._lock:
            peer = self._over(url)
            if peer is None:
                return  # it has left the cluster meanwhile
            if worked:
                peer.failures, peer.not_before = 0, 0.0
                self.answered_last = url
            elif worked is False:
                pause = Backoff(max(FIRST_PAUSE_S, COSTLY * cost_s), LONGEST_PAUSE_S).pause_s(peer.failures)
                peer.failures += 1
                peer.not_before = self._clock() + pause

    def _over(self, url: str) -> _Peer | None:
        """Count one request fewer at this peer. Returns the peer; None if it is not known any more. The caller holds
        the lock."""
        peer = self._peers.get(url)
        if peer is not None:
            peer.in_flight = max(0, peer.in_flight - 1)
        return peer
