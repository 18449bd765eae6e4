"""Limits on guessing passwords and codes. Tries are counted in registers, so a limit holds for all peers together.

THROTTLE-1  A try is counted before it is checked. So with a limit of N, exactly N tries are checked, through however many
    peers.
THROTTLE-2  A user is not locked out by tries from other networks. After `tries` wrong passwords of one network at one
    account within an hour, only further tries of this network at this account are refused.
THROTTLE-3  Many wrong tries, PRESSURE times `tries`, at one account from all networks, or of one network at all accounts,
    are *pressure*. Then the right password is not enough from a network from which the user has never signed in: a code
    by mail is needed as well (`peer.identity.accounts.signin.flow`).
THROTTLE-4  Right passwords that come at once do not use up the limit. While it is reached only by tries that are still being
    checked, a further try waits for their results.
THROTTLE-5  Both steps of a sign-in through a provider make a peer call that provider. A network has STEPS times `tries` of
    them an hour. Those of a sign-in that succeeds are given back.

All people behind one address count as one network. If one of them guesses at the account of another, both have to wait
for the rest of the hour there. The owner of the account can sign in from elsewhere, or ask for a new password by mail.
"""

import asyncio
import hashlib
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Denied, Unavailable
from peer.base.times import SECOND_US
from peer.identity.accounts.records import Tries, User
from peer.identity.accounts.tables import Tables
from peer.replication.env import Env

WINDOW_S: Final = 3600
ENDLESS: Final = 1 << 31
PRESSURE: Final = 10
"""Pressure begins at this many times the tries that one network has at one account (THROTTLE-3)."""
STEPS: Final = 100
"""Large, because the sign-ins of a whole office may be under way at once (THROTTLE-5)."""
RETRY: Final = Backoff(0.05, 0.5, jitter=(0.5, 1.5))
WAIT_S: Final = 10.0
"""How long a try waits for the results of others (THROTTLE-4). Those of a peer that has died never come."""
MAX_WAITING: Final = 200
NETWORKS: Final = "networks"
"""In `User.more`: hashes of the networks from which the user has signed in, the latest one last."""
MAX_NETWORKS: Final = 20
SIGNED_IN: Final = "signed in"
"""In `User.more`: when the user signed in last."""
SIGNED_IN_S: Final = 60
"""A sign-in from a known network is not stored if the last one was this short a time ago."""


class Throttles:
    def __init__(self, env: Env, tables: Tables, tries: int) -> None:
        """`tries`: wrong passwords that one network may try at one account within an hour."""
        self._env = env
        self._table = tables.tries
        self._tries = tries
        self._waiting = 0

    async def take(self, kind: str, subject: bytes, limit: int, window_s: int = WINDOW_S) -> None:
        """Count a try for (kind, subject), in a window that starts at the first. Raises Denied (429) after `limit` tries."""
        now_us = self._env.wall_us()

        def update(known: Tries | None) -> Tries | Denied:
            count, until_us = _current(known, now_us, window_s)
            if count >= limit:
                minutes = math.ceil((until_us - now_us) / (60 * SECOND_US))
                return Denied(
                    f"there were too many tries; wait {minutes} min", code="TooManyTries", status=429
                )
            return Tries(count + 1, until_us)

        await self._table.change(_key(kind, subject), update)

    async def block(self, kind: str, subject: bytes, for_s: int) -> None:
        """Let `take` refuse every try for this long."""
        blocked = Tries(ENDLESS, self._env.wall_us() + for_s * SECOND_US)
        await self._table.change(_key(kind, subject), lambda _: blocked)

    async def count(self, kind: str, subject: bytes) -> int:
        """How many tries `take` has counted in the running hour; 0 once that hour is over."""
        return _current(await self._table.get(_key(kind, subject)), self._env.wall_us())[0]

    async def clear(self, kind: str, subject: bytes) -> None:
        await self._table.delete(_key(kind, subject))

    async def _refund(self, kind: str, subject: bytes, tries: int) -> None:
        def update(known: Tries | None) -> Tries | None:
            return (
                known._replace(number=known.number - tries)
                if known is not None and known.number > tries
                else None
            )

        with suppress(AtollError):
            await self._table.change(_key(kind, subject), update)

    @asynccontextmanager
    async def trying(self, kind: str, subject: bytes, limit: int) -> AsyncIterator[None]:
        """Like `take`, but refund this try if the block succeeds or raises Unavailable."""
        await self.take(kind, subject, limit)
        try:
            yield
        except Unavailable:
            await self._refund(kind, subject, 1)
            raise
        await self._refund(kind, subject, 1)

    # --- providers (THROTTLE-5)

    async def take_step(self, network: str) -> None:
        await self.take("provider", network.encode(), self._tries * STEPS)

    async def give_steps_back(self, network: str) -> None:
        await self._refund("provider", network.encode(), 2)

    # --- passwords

    async def guess(
        self, kind: str, subject: bytes, limit: int, check: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Run a password check under `take`. Success resets the count, and Unavailable refunds the try."""
        wrong = f"{kind} wrong"
        await self._admit(kind, wrong, subject, limit)
        try:
            right = await check()
        except Unavailable:
            await self._refund(kind, subject, 1)
            raise
        if right:
            await self.clear(
                wrong, subject
            )  # first, so that no wrong try looks as if it were still being checked
            await self.clear(kind, subject)
        else:
            await self.take(wrong, subject, ENDLESS)
        return right

    async def _admit(self, kind: str, wrong: str, subject: bytes, limit: int) -> None:
        """As `take`, but try again for up to WAIT_S while fewer than `limit` tries are counted as `wrong`."""
        until_s, pauses = self._env.now() + WAIT_S, RETRY.pauses(self._env.rng.random)
        while True:
            try:
                return await self.take(kind, subject, limit)
            except Denied:
                if self._env.now() >= until_s or await self.count(wrong, subject) >= limit:
                    raise
            if self._waiting >= MAX_WAITING:
                raise Unavailable(
                    "too many people are signing in; try again in a few seconds", code="SlowDown"
                )
            self._waiting += 1
            try:
                await self._env.sleep(next(pauses))
            finally:
                self._waiting -= 1

    async def proves(self, account: bytes, network: str, check: Callable[[], Awaitable[bool]]) -> bool:
        """`guess` for a try of this network at the password of an account. A wrong one also counts towards pressure."""
        if await self.guess("own", account + network.encode(), self._tries, check):
            return True
        await asyncio.gather(
            self.take("account", account, ENDLESS), self.take("network", network.encode(), ENDLESS)
        )
        return False

    async def is_pressed(self, account: bytes, network: str) -> bool:
        """Whether the account or the network is under pressure (THROTTLE-3)."""
        counts = self.count("account", account), self.count("network", network.encode())
        return max(await asyncio.gather(*counts)) >= self._tries * PRESSURE


def _current(known: Tries | None, now_us: int, window_s: int = WINDOW_S) -> tuple[int, int]:
    """The current window's count and end. Starts a new window if there is none, or it has expired."""
    if known is None or now_us >= known.until_us:
        return 0, now_us + window_s * SECOND_US
    return known.number, known.until_us


def _key(kind: str, subject: bytes) -> bytes:
    return hashlib.sha256(kind.encode() + b"\0" + subject).digest()[:16]


def knows(user: User, network: str) -> bool:
    """Whether a network is among the MAX_NETWORKS that a user's record remembers from sign-ins."""
    return _mark(user, network) in (user.more or {}).get(NETWORKS, ())


def signed_in_us(user: User) -> int:
    """When a user signed in last, accurate to SIGNED_IN_S, in µs since 1970; 0: never, or before this was noted."""
    return int((user.more or {}).get(SIGNED_IN, 0))


def with_sign_in(user: User, network: str, now_us: int) -> User:
    """The user's record with a sign-in from this network at this time. Only the latest MAX_NETWORKS networks are kept."""
    known = [mark for mark in (user.more or {}).get(NETWORKS, ()) if mark != _mark(user, network)]
    kept = [*known, _mark(user, network)][-MAX_NETWORKS:]
    return user._replace(more={**(user.more or {}), NETWORKS: kept, SIGNED_IN: now_us})


def _mark(user: User, network: str) -> bytes:
    return hashlib.sha256(user.id + network.encode()).digest()[:8]
