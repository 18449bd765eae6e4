"""The state and the decisions that both clients share: credentials, known peers, and what an answer means. No I/O."""

import random
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from atoll.base.etag import DEFAULT_CHUNK_BYTES, EtagHasher
from atoll.client.content.bodies import AsyncSource, Bytes, Progress, Source
from atoll.client.forks import in_child
from atoll.client.model import ClusterInfo
from atoll.client.protocol.attempts import PATIENCE_S, AttemptError, Attempts, Fate
from atoll.client.protocol.calls import Call
from atoll.client.protocol.peers import PeerBook
from atoll.client.protocol.pulse import Pulse, Waiting
from atoll.client.protocol.wire import PROXY, Request, error_of, retry_after_s
from atoll.errors import AtollError, Invalid, Unavailable

OWNER_LOOKUP_BYTES = 1024 * 1024
"""Larger objects are sent to one of their owners, and read from one. For smaller ones, asking for the owners takes longer
than it saves."""
LEARN_EVERY_S = 30.0
"""How often the client asks for the peers of the cluster."""
LEARN_AGAIN_S = 5.0
"""How soon it asks again after a question that failed. Until then the client uses the peers that it knows."""
LOOK_AGAIN_S = 1.0
"""After a failed request the client asks at once, unless the last answer is younger than this."""
TELL_EVERY_S = 2.0
"""Shortest time between two messages to `on_trouble`."""
TELL_AGAIN_S = 30.0
"""The same, if nothing has changed."""
SIDE_PATIENCE_S = 0.1
"""The patience of requests that only make other requests faster. It is enough to try each peer once."""
CONNECT_S, LONE_CONNECT_S = 1.0, 3.0
"""Deadlines for making a connection: if there are other peers to try, and if there are none."""
PROGRESS_BYTES = 1024 * 1024
"""An attempt that transferred at least this much before it failed counts as progress: its request gets new patience."""


class Core:
    """The state of one client. `pin` keeps it to the given endpoints. `patience_s`: how long requests are retried."""

    def __init__(
        self,
        endpoints: str | Sequence[str],
        access_key: str | None,
        secret_key: str | None,
        *,
        pin: bool,
        token: str | None = None,
        patience_s: float = PATIENCE_S,
        clock: Callable[[], float] = time.monotonic,
        rng: random.Random | None = None,
    ) -> None:
        """Raises Invalid for a missing or malformed endpoint, a negative patience, half of a key pair, a key together
        with a token, or credentials that are not printable ASCII."""
        urls = [endpoints] if isinstance(endpoints, str) else list(endpoints)
        if not patience_s >= 0:  # also refuses nan, with which retries would never end
            raise Invalid(f"patience_s is {patience_s}; give seconds, 0 or more")
        if bool(access_key) != bool(secret_key):
            raise Invalid("an access key and its secret key belong together; give both or neither")
        if access_key and token:
            raise Invalid("give either an access key or the token of a session, not both")
        self.act_with(f"{access_key}:{secret_key}" if access_key else token)
        self._rng = rng or random.Random()
        self.book = PeerBook(urls, pinned=pin, clock=clock, rng=self._rng)
        self.pulse = Pulse(self.book, clock)
        self.chunk_bytes = DEFAULT_CHUNK_BYTES
        self.replicas = 0
        self._patience_s = patience_s
        self._clock = clock
        self._requests = 0
        self.on_trouble: Callable[[str], None] = lambda _: None
        self._last_message_s = -TELL_EVERY_S
        self._last_told: tuple[object, ...] = ()
        self._learned = False
        self._learn_at = 0.0
        self.find_endpoints: Callable[[], Sequence[str]] | None = None
        """Returns the endpoints to begin with, and may block. Set for a client of a profile, until it knows the cluster."""
        self._has_searched = False
        # otherwise all forked processes would choose the same peers at the same times
        in_child(self, lambda core: core._rng.seed())

    def act_with(self, credentials: str | None) -> None:
        """Use these credentials for all requests from now on: ACCESS:SECRET, or the token of a session; None for none.
        Raises Invalid if they are not printable ASCII."""
        self._authorization = f"Bearer {credentials}" if credentials else None
        if self._authorization and not (self._authorization.isascii() and self._authorization.isprintable()):
            raise Invalid("the keys contain characters that cannot be sent; keys are printable ASCII")

    # peers

    def should_learn(self, *, transfer: bool) -> bool:
        """Count a request, and return whether to refresh the list of peers before it.

        That is so if a refresh is due (`time_to_learn`), with two exceptions for requests that transfer no object
        (`transfer` False). The client's first request skips it, so that a short command sends only one request. A
        pinned client skips it, because it needs only the chunk size, for transfers. A client that has yet to
        `find_endpoints` never skips it, but the refresh of its first request ends with that search.
        """
        self._requests += 1
        if not transfer and self.find_endpoints is None and (self._requests < 2 or self.book.pinned):
            return False
        return self.time_to_learn()

    def learns_before(self, call: Call[Any]) -> bool:
        """Whether a refresh may precede this call. The calls of a refresh itself have a patience of their own."""
        return call.learns or (self.find_endpoints is not None and call.request.patience_s is None)

    def waits_to_learn(self, *, transfer: bool) -> bool:
        """Whether a request must wait for a refresh that another one has begun."""
        return not self._learned and (transfer or self.awaits_first_search)

    @property
    def awaits_first_search(self) -> bool:
        return self.find_endpoints is not None and not self._has_searched

    def begin_at(self, endpoints: Sequence[str]) -> None:
        """Take over the result of `find_endpoints`."""
        self.book.begin_at(endpoints)
        self._has_searched = True

    def time_to_learn(self) -> bool:
        """Whether it is time to ask for the peers of the cluster again."""
        return self._clock() >= self._learn_at

    def failed(self, failure: AttemptError, request: Request, body: Meter[Any] | None) -> bool:
        """Note on `failure` how much of `body` was sent (`moved`, `whole`). Returns whether to refresh the list of
        peers now.

        If the connection was lost or the request has a `body`, `look_again` decides that and makes the refresh due.
        Otherwise the result is False.
        """
        # If a proxy answered instead of a peer, the bytes of the body did not arrive: that is no progress.
        lost = failure.fate is Fate.LOST and not isinstance(failure.cause, AtollError)
        failure.moved = lost and body is not None and body.hasher.size >= PROGRESS_BYTES
        failure.whole = body is None or body.whole
        return (lost or body is not None) and self.look_again(request)

    def look_again(self, request: Request) -> bool:
        """Make a refresh of the list of peers due now, because an attempt of `request` has failed. Returns True.

        Returns False and changes nothing in three cases: the client is pinned; the list is younger than LOOK_AGAIN_S;
        or `request` has a patience of its own, as the client's lookups of peers and owners do.
        """
        if (
            self.book.pinned
            or request.patience_s is not None
            or self._clock() < self._learn_at - LEARN_EVERY_S + LOOK_AGAIN_S
        ):
            return False
        self._learn_at = 0.0
        return True

    def tell(self, request: Request, attempts: Attempts, pause_s: float) -> None:
        """Tell the user (`on_trouble`) why a request is retried, if it has to pause (`pause_s`) or is in doubt. At most
        one message every TELL_EVERY_S, and none for a request with a patience of its own, such as the client's lookups
        of peers and owners."""
        now = self._clock()
        if (
            request.patience_s is None
            and ((pause_s and not attempts.ends_soon) or attempts.in_doubt)
            and now - self._last_message_s >= TELL_EVERY_S
        ):
            problem = attempts.last_problem.replace(f"{request.what}: ", "")
            told = request.what, attempts.last_kind
            if told != self._last_told or now - self._last_message_s >= TELL_AGAIN_S:
                self._last_message_s, self._last_told = now, told
                self.on_trouble(f"{request.what}: {problem}; trying again")

    def learn(self, cluster: ClusterInfo) -> None:
        """Take over the chunk size, the number of replicas and, unless pinned, the peers from an answer about the
        cluster. A client outside the peers' VPN learns none. The next refresh is due after LEARN_EVERY_S."""
        self.book.learn(() if cluster.raw.get("outside_vpn") else cluster.nodes)
        self.chunk_bytes = cluster.chunk_bytes or self.chunk_bytes
        self.replicas = cluster.replicas
        self._learned = True
        self.find_endpoints = None
        self._learn_at = self._clock() + LEARN_EVERY_S

    def learned_nothing(self) -> None:
        """Note that a refresh of the list of peers has failed. The next one is due after LEARN_AGAIN_S."""
        self._learn_at = self._clock() + LEARN_AGAIN_S

    def wants_owners(self, size: int | None, prefer_owner: bool | None) -> bool:
        """Whether to ask which peers own a key, to send the request to one of them. `prefer_owner` decides if it is
        given, else whether `size` is known and above OWNER_LOOKUP_BYTES. Always False if the client is pinned, does not
        know the cluster yet, or knows no more peers than `replicas`."""
        if self.book.pinned or not self._learned or len(self.book.urls()) <= max(self.replicas, 1):
            return False
        return prefer_owner if prefer_owner is not None else (size or 0) > OWNER_LOOKUP_BYTES

    # requests

    def attempts(self, request: Request, preferred: Collection[str] = ()) -> Attempts:
        """The retry state of a new request. Among healthy peers, the `preferred` ones are tried first."""
        return Attempts(
            self.book,
            request,
            clock=self._clock,
            rng=self._rng,
            patience_s=self._patience_s,
            preferred=preferred,
        )

    def waiting(self, url: str, attempts: Attempts, body: Meter[Any] | None = None) -> Waiting:
        """Start watching the present attempt, in case the peer at `url` falls silent (`Pulse.begin`). The attempt may
        be given up only if `attempts` allows it and `body` can be sent again. Call `end` of the result afterwards."""
        return self.pulse.begin(
            url, lambda: attempts.may_give_up and (body is None or body.can_repeat()), attempts.begins
        )

    def connect_s(self) -> float:
        """How many seconds to wait for a connection: fewer if there is another peer to try."""
        return CONNECT_S if len(self.book.urls()) > 1 else LONE_CONNECT_S

    def headers(self, request: Request) -> dict[str, str]:
        """The headers of a request, with the client's credentials."""
        headers = {"Accept-Encoding": "identity", "User-Agent": "atoll", **request.headers}
        if self._authorization is not None:
            headers["Authorization"] = self._authorization
        return headers

    def judge[T](
        self, call: Call[T], status: int, headers: Mapping[str, str], body: bytes, attempts: Attempts
    ) -> T:
        """Parse the answer to `call`, and return its result. For an error answer, raises AttemptError if a retry may
        help, else the answer's AtollError. A 5xx without JSON is a proxy's error, even if its status is in `call.ok`.

        If an earlier attempt may have been applied (`attempts.in_doubt`), the refusal `call.done_if` counts as success.
        An answer that `call.ok` accepts ends that doubt, and `call.on_doubt` is called.
        """
        in_doubt = attempts.in_doubt
        if status in call.ok and (status < 500 or body.startswith(b"{")):  # a 503 without JSON is a proxy's
            attempts.end_doubt()
            if in_doubt and call.on_doubt is not None:
                call.on_doubt()
            return call.parse(status, headers, body)
        error = error_of(status, headers, body, call.request.what)
        if in_doubt and call.done_if is not None and isinstance(error, call.done_if):
            return call.parse(status, headers, body)
        raise retryable(error, headers) or error


def retryable(error: AtollError, headers: Mapping[str, str]) -> AttemptError | None:
    """The AttemptError for an error answer after which a retry may help; None if the error is final.

    A peer's 429 or 5xx is retried if its `retry` is true. A proxy's 502 to 504 counts as a lost answer, and TlsRequired
    as a request that was not sent.
    """
    # Plain HTTP was sent to a port with TLS: the request was not read, and other peers may still take plain HTTP.
    if error.code == "TlsRequired":
        return AttemptError(Fate.NOT_SENT, error)
    if error.status < 500 and not isinstance(error, Unavailable):
        return None
    if error.code == PROXY:  # the proxy does not know whether a peer applied the request
        return AttemptError(Fate.LOST, error, pause_s=retry_after_s(headers))
    return AttemptError(Fate.ANSWERED, error, pause_s=retry_after_s(headers)) if error.retry else None


class Meter[SourceT: Source | AsyncSource]:
    """Counts and hashes the bytes that are read from a source, beginning anew with each attempt."""

    def __init__(self, source: SourceT, chunk_bytes: int, progress: Progress | None) -> None:
        """`chunk_bytes`: the cluster's chunk size, for the ETag. `progress` gets the size of each block that is read."""
        self._source = source
        self._chunk_bytes = chunk_bytes
        self._progress = progress or (lambda moved: None)
        self.size = source.size
        self.hasher = EtagHasher(chunk_bytes)
        self.ended = False
        """Whether the present attempt has read the source to its end."""

    @property
    def whole(self) -> bool:
        """Whether the peer may have received the whole body in the present attempt."""
        return self.ended if self.size is None else self.hasher.size >= self.size

    def can_repeat(self) -> bool:
        """Whether the source can still be read again from its beginning."""
        return self._source.can_repeat()

    def restart(self) -> None:
        """Begin a new attempt: reset the hash, and take back the progress of the last attempt."""
        if self.hasher.size:
            self._progress(-self.hasher.size)
        self.hasher = EtagHasher(self._chunk_bytes)
        self.ended = False

    def passed(self, block: Bytes) -> None:
        """Count and hash a block that was read, and report it as progress."""
        self.hasher.update(block)
        self._progress(len(block))


class Metered(Meter[Source]):
    """The body of a put for the blocking client."""

    def blocks(self) -> Iterator[Bytes]:
        """Begin a new attempt (`restart`), and yield the source's blocks. Each is counted, hashed and reported as
        progress."""
        self.restart()
        for block in self._source.blocks():
            self.passed(block)
            yield block
        self.ended = True
