"""When to send a request again, to which peer, and when to give up. A state machine: no I/O, no sleeping.

    pick() -> peer   send there, then one of
        answered()                 done
        failed(failure, ...)       -> seconds to wait before the next pick(), or raises the final error

The rules:

* A request that never left (no connection, as nothing listens there) may always go to the next peer at once.
* After an answer that says "try again" (503) the request is sent again, after a jittered pause that doubles.
* After a lost answer it is unknown whether a write was applied, unless its body was cut off, which no peer applies.
  Unconditional writes of objects are sent again, because peers recognize them by their id. Conditional writes are not: a
  second attempt could be refused because of the first one. They raise UnknownOutcome, and the caller has to look.
* If a write may have been applied, only a success ends that doubt. A refusal of the retry does not undo the first
  attempt, and may even be caused by it. So it is reported as UnknownOutcome.
* Every peer is tried once before any pause, except those that other peers believe dead or suspect.
* A request is retried for at most `patience_s` after its first failure. That time begins again after an attempt that
  transferred bytes, at most MAX_RESTARTS times. If no peer accepts connections, it is QUIET_PATIENCE_S.
* A peer that says "try again" has often tried for up to 5 s itself. That time counts as well, and no further attempt
  begins that would exceed the patience if it took as long.
"""

import enum
import errno
from collections.abc import Callable, Collection
from random import Random
from typing import Self

from atoll.base.backoff import Backoff
from atoll.client.protocol.peers import PeerBook
from atoll.client.protocol.wire import WRONG_PORT, Repeat, Request
from atoll.errors import AtollError, NoPeerAnswers, Unavailable, UnknownOutcome

PATIENCE_S = 5.0
"""How long requests are retried by default. A peer tries for as long before it answers 503, and restarts in less time."""
PEER_PATIENCE_S = 5.0
"""The longest time for which a peer looks for a majority. If its answer took longer, the rest was the transfer of the
body."""
QUIET_PATIENCE_S = 1.0
"""The patience while no peer accepts connections, because waiting rarely helps then."""
SILENT_S = 5.0
SHORTEST_LIMIT_S = 2.0
"""Untried peers are tried even after the patience has ended, until three times the patience, or three times this if it is
longer."""
MAX_RESTARTS = 8
MOST_GIVEN_UP = 2
"""A request is given up at a silent peer only if it has lost fewer answers than this. After that, changing the peer has not
helped."""
RETRY = Backoff(0.05, 2.0, jitter=(0.5, 1.0))
_NOT_AGAIN = (Repeat.ONCE, Repeat.NEVER)


class Fate(enum.Enum):
    """How far an attempt came before it failed."""

    NOT_SENT = "no connection, so the peer has not seen the request"
    LOST = "the request was sent, but the answer did not arrive or was cut off"
    ANSWERED = "the peer answered with an error after which a retry may help"


class AttemptError(Exception):
    """An attempt that failed with `cause`. Only the client's own code sees this error.

    `moved`: the attempt transferred enough bytes to count as progress. `pause_s`: the peer's Retry-After.
    """

    whole = True
    """Whether the peer may have received the whole body of the request. No peer applies a body that was cut off."""

    def __init__(self, fate: Fate, cause: Exception, *, moved: bool = False, pause_s: float = 0.0) -> None:
        """The message is that of `cause`, or the name of its type if it has none."""
        super().__init__(str(cause) or type(cause).__name__)
        self.fate = fate
        self.cause = cause
        self.moved = moved
        """Whether the attempt transferred enough bytes of an object to count as progress."""
        self.pause_s = pause_s
        """The pause the peer asked for."""


class Attempts:
    """The retry state of one request. It is retried for `patience_s`, unless it has a patience of its own. Among
    healthy peers, the `preferred` ones are tried first."""

    def __init__(
        self,
        book: PeerBook,
        request: Request,
        *,
        clock: Callable[[], float],
        rng: Random,
        patience_s: float = PATIENCE_S,
        preferred: Collection[str] = (),
    ) -> None:
        """`book` has the peers to choose from, `clock` returns seconds, and `rng` jitters the pauses."""
        self._book = book
        self._request = request
        self._clock = clock
        self._rng = rng
        self._patience_s = request.patience_s if request.patience_s is not None else patience_s
        self._preferred = (request.peer,) if request.peer else preferred
        self._peer: str | None = None
        self._began = 0.0  # start of the present attempt
        self._refused_s = 0.0  # how long the last answer "try again" took
        self._tried: set[str] = set()  # peers tried since the last pause
        self._since: float | None = None  # the first failure, from which the patience counts
        self._rounds = 0
        self._restarts = 0
        self._fates: dict[str, Fate] = {}  # how the last attempt at each peer ended
        self._lost = 0  # number of lost answers
        self._doubt = request.in_doubt  # an earlier attempt may have been applied
        self._last: tuple[str, AttemptError] | None = None  # the failure to report, and its peer
        self.last_problem = ""
        self.last_kind: tuple[object, ...] = ()
        """The same for two failures that differ only in details, such as the id of the request."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        """End the last attempt, unless that was done already."""
        if self._peer is not None:
            self.ended_by(error)

    @property
    def in_doubt(self) -> bool:
        """Whether this is a write that an earlier attempt may have applied: its answer was lost, or was UnknownOutcome.
        Can be True only for requests with Repeat.SAME_RESULT."""
        return self._doubt

    @property
    def may_give_up(self) -> bool:
        """Whether the present attempt may be given up if its peer is silent: the request may be repeated, and has lost
        fewer than MOST_GIVEN_UP answers (PULSE-2)."""
        return self._request.repeat not in _NOT_AGAIN and self._lost < MOST_GIVEN_UP

    def pick(self) -> str:
        """Choose the peer for the next attempt, and begin that attempt."""
        assert self._peer is None, "the last attempt is not over"
        hopeless = set(self._book.urls()) - self._book.promising()
        self._peer = self._book.pick(self._preferred, self._tried | hopeless)
        self._began = self._clock()
        return self._peer

    def begins(self) -> None:
        """Restart the clock of the present attempt: until now it waited for a free connection of this client."""
        self._began = self._clock()

    def answered(self) -> None:
        """End the attempt with a final answer, which may be an error."""
        self._over(worked=True)

    def end_doubt(self) -> None:
        """Note that the present attempt got an answer that the call expects, so that earlier ones no longer matter."""
        self._doubt = False

    def raise_if_in_doubt(self, error: Exception) -> None:
        """Called with the error that ends the request. If that is an AtollError other than UnknownOutcome, and the
        request is `in_doubt`, raise UnknownOutcome in its place."""
        if self._doubt and isinstance(error, AtollError) and not isinstance(error, UnknownOutcome):
            raise still_unknown(self._request.what, error)

    def abandoned(self) -> None:
        """End the attempt because the caller gave up (cancelled, or an error of its own). The peer is not blamed. Takes no
        lock."""
        peer, self._peer = self._peer, None
        if peer is not None:
            self._book.abandoned(peer)

    def ended_by(self, error: BaseException | None) -> None:
        """End the attempt that no retry follows; None for a success. An AtollError is a final answer
        (`raise_if_in_doubt`); with any other error, the attempt is `abandoned`."""
        if error is None:
            self.answered()
        elif isinstance(error, AtollError):
            self.answered()
            self.raise_if_in_doubt(error)
        else:
            self.abandoned()

    def failed(self, failure: AttemptError, *, can_repeat: bool = True) -> float:
        """End the attempt with a failure. Returns the seconds to wait before the next `pick`.

        Raises the final error instead in three cases: the patience is used up (`_exhausted`), the body cannot be read
        again (`can_repeat` False), or a request with Repeat.NEVER may have been applied. If any attempt may have
        applied the request, that error is UnknownOutcome, except with Repeat.FREELY.
        """
        peer = self._peer
        assert peer is not None
        overloaded = failure.fate is Fate.ANSWERED
        self._over(worked=None if overloaded else False)
        self._fates[peer] = failure.fate
        self._lost += failure.fate is Fate.LOST
        unknown = isinstance(failure.cause, UnknownOutcome)
        if (failure.fate is Fate.LOST and failure.whole) or unknown:
            if self._request.repeat in _NOT_AGAIN:
                raise self._unknown(peer, failure) from failure.cause
            self._doubt = self._doubt or self._request.repeat is Repeat.SAME_RESULT
        self._tried.add(peer)
        # A certificate may lack a learned address. That must neither end the patience nor hide the real failure.
        is_refused = getattr(failure.cause, "code", None) == "CertificateNotTrusted"
        if self._last is None or not is_refused or self._book.is_configured(peer):
            self._last = peer, failure
        peer, failure = self._last
        self.last_problem = f"{peer}: {failure}"
        self.last_kind = peer, type(failure.cause), getattr(failure.cause, "code", None)
        if not can_repeat or self._exhausted(failure):
            raise self._final(failure) from failure.cause
        return self._pause_s(failure)

    def _over(self, *, worked: bool | None) -> None:
        """End the attempt, and tell the peer book. `worked` True ends the peer's back-off, False starts or lengthens
        it, and None leaves it."""
        assert self._peer is not None
        self._book.done(self._peer, worked=worked, cost_s=self._clock() - self._began)
        self._peer = None

    @property
    def ends_soon(self) -> bool:
        """Whether a peer has answered that it cannot serve now, and the patience is short enough to wait silently."""
        return self._patience_s <= SILENT_S and Fate.ANSWERED in self._fates.values()

    def _quiet(self) -> bool:
        """Whether the latest attempt at every peer tried so far failed before the request was sent (Fate.NOT_SENT)."""
        return all(fate is Fate.NOT_SENT for fate in self._fates.values())

    def _exhausted(self, failure: AttemptError) -> bool:
        """Record a failure in the retry deadline, and return whether to give up. Call it once for each failure.

        The first failure starts the deadline. One that made progress restarts it, at most MAX_RESTARTS times. Peers
        that may be alive and are still untried get their turn even after the deadline, within a limit
        (SHORTEST_LIMIT_S).
        """
        now = self._clock()
        if failure.moved and self._restarts < MAX_RESTARTS:
            self._restarts += 1
            self._since = now
            return False
        if failure.fate is Fate.ANSWERED:
            self._refused_s = min(now - self._began, PEER_PATIENCE_S)
        if self._since is None:
            self._since = now - self._refused_s
        patience = min(self._patience_s, QUIET_PATIENCE_S) if self._quiet() else self._patience_s
        if failure.fate is Fate.NOT_SENT and isinstance(failure.cause, AtollError):
            patience = 0.0  # TLS cannot be set up with this peer, and waiting does not change that
        spent = now - self._since
        # Try every peer that may be alive, even after the patience has ended, but not for ever.
        return spent + self._refused_s >= patience and (
            self._fates.keys() >= self._book.promising()
            or spent >= 3 * max(self._patience_s, SHORTEST_LIMIT_S)
        )

    def _pause_s(self, failure: AttemptError) -> float:
        """Return the seconds until the next attempt: 0 while a peer that may be alive is untried in this round.

        Otherwise begin a new round, and return a jittered back-off that doubles with each round (RETRY),
        or the peer's Retry-After if that is longer. The pause is cut to the patience that is left, if any is.
        """
        if not self._tried.issuperset(self._book.promising()):
            return 0.0
        self._tried.clear()
        pause_s = max(failure.pause_s, RETRY.spread(RETRY.pause_s(self._rounds), self._rng.random))
        self._rounds += 1
        left_s = (self._since or 0.0) + self._patience_s - self._clock()
        return min(pause_s, left_s) if left_s > 0 else pause_s  # a last attempt when patience ends

    def _unknown(self, peer: str, failure: AttemptError) -> AtollError:
        """The error of a request that must not be repeated, after its answer was lost or was UnknownOutcome."""
        return UnknownOutcome(
            f"{self._request.what}: the answer of {peer} was lost ({failure}), "
            "so it is not known whether the write was done; check before you try again"
        )

    def _final(self, failure: AttemptError) -> AtollError:
        """Return the error of a request that is not retried any more.

        It is UnknownOutcome if the request is `in_doubt`, else the AtollError of the last attempt if it has one.
        Otherwise it is NoPeerAnswers if no peer accepts connections (`_quiet`), and Unavailable for any other cause,
        including a lack of file descriptors in this process.
        """
        what = self._request.what
        if self._doubt:
            return UnknownOutcome(
                f"{what}: an answer was lost, and no peer could say since whether it was done ({self.last_problem});"
                " check before you try again"
            )
        if isinstance(failure.cause, AtollError):
            return failure.cause
        peers = self._book.urls()
        if getattr(failure.cause, "errno", None) in (errno.EMFILE, errno.ENFILE):
            return Unavailable(
                f"{what}: this program cannot open more files or connections ({failure}); close unread downloads, or raise"
                " its limit (`ulimit -n`)"
            )
        if self._quiet():
            return NoPeerAnswers(
                f"{what}: no peer answers at {', '.join(peers[:4])}"
                + (f" or {len(peers) - 4} others" if len(peers) > 4 else "")
                + f" ({failure}); start a peer or give the endpoint of one that runs"
            )
        if len(peers) == 1 and isinstance(failure.cause, ConnectionResetError | BrokenPipeError):
            return Unavailable(
                f"{what}: the connection was closed without an answer ({self.last_problem}); {WRONG_PORT}."
                " If it is, try again later"
            )
        return Unavailable(f"{what}: no peer could do this now ({self.last_problem}); try again later")


def still_unknown(what: str, error: AtollError) -> UnknownOutcome:
    """The error of the write `what`, if an earlier attempt may have applied it and the last one failed with `error`.
    Its `__cause__` is `error`."""
    reason = str(error).removeprefix(f"{what}: ")
    unknown = UnknownOutcome(
        f"{what}: an earlier attempt may have been applied, and the last one failed ({reason}); check before you try again"
    )
    unknown.__cause__ = error
    return unknown
