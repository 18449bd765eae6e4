"""Passwords: which are allowed, and their hashes (Argon2id with 19 MiB, two passes and one lane, as OWASP advises).

A hash is expensive on purpose: it takes some 25 ms of a core and 19 MiB. So a peer computes at most HASH_THREADS hashes at a
time, in threads of their own, and queues up to MAX_QUEUED more. Further ones are refused with 503, so that sign-ins do
not delay the peer's other work.
"""

import asyncio
import os
import threading
import unicodedata
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Final, Protocol

from atoll.errors import Invalid, Unavailable, invalid_argument

if TYPE_CHECKING:
    from argon2 import PasswordHasher

MEMORY_KIB: Final = 19 * 1024
PASSES: Final = 2
LANES: Final = 1
HASH_THREADS: Final = 2
NICE: Final = 5
"""The niceness of these threads. Where processors are scarce, the event loop runs first."""
MAX_QUEUED: Final = 50
MIN_CHARACTERS: Final = 8
MAX_PASSWORD_BYTES: Final = 1024


class Hasher(Protocol):
    """Hashes passwords and checks them. Both methods raise Unavailable while too many others wait."""

    async def hash(self, password: str) -> str:
        """Return a salted hash of the password, to be stored. Whether the password is allowed is not checked."""

    async def matches(self, hashed: str, password: str) -> bool:
        """With "" as `hashed`, return False after the same time as for a wrong password."""


def _hasher() -> PasswordHasher:
    from argon2 import PasswordHasher  # a peer that checks no password saves its memory

    return PasswordHasher(time_cost=PASSES, memory_cost=MEMORY_KIB, parallelism=LANES)


class Argon2:
    """The `Hasher` that peers use: Argon2id, in a bounded pool of threads."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(
            HASH_THREADS, thread_name_prefix="password", initializer=_lower_priority
        )
        self._waiting = 0
        self._dummy_hash = ""
        """A hash to compare with if the account has none, so that it takes as long."""

    async def hash(self, password: str) -> str:
        return await self._run(lambda: _hasher().hash(normal(password)))

    async def matches(self, hashed: str, password: str) -> bool:
        return await self._run(lambda: self._matches(hashed, normal(password)))

    def _matches(self, hashed: str, password: str) -> bool:
        """Blocks. The first call with "" also computes the dummy hash, and takes twice as long."""
        from argon2.exceptions import InvalidHashError, VerificationError

        if not hashed and not self._dummy_hash:
            self._dummy_hash = _hasher().hash("nobody's")
        try:
            return _hasher().verify(hashed or self._dummy_hash, password) and bool(hashed)
        except VerificationError, InvalidHashError:
            return False

    async def _run[T](self, work: Callable[[], T]) -> T:
        if self._waiting >= HASH_THREADS + MAX_QUEUED:
            raise Unavailable("too many people are signing in; try again in a few seconds", code="SlowDown")
        self._waiting += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        finally:
            self._waiting -= 1


def _lower_priority() -> None:
    """On Linux, each thread has its own niceness."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICE)


def normal(password: str) -> str:
    """Normalise to NFKC, as NIST SP 800-63B advises, so that a password is the same on every keyboard and system."""
    return unicodedata.normalize("NFKC", password)


@cache
def _common() -> frozenset[str]:
    """The most common passwords, in lower case. Loaded on first use."""
    from zxcvbn.frequency_lists import FREQUENCY_LISTS

    return frozenset(FREQUENCY_LISTS["passwords"])


def check_password(password: str) -> str:
    """Return the password unchanged. Raises Invalid if it is too common, too short or too long."""
    if normal(password).lower() in _common():
        raise Invalid("this password is one of the most common; choose another one", code="WeakPassword")
    if len(normal(password)) < MIN_CHARACTERS:
        raise Invalid(f"a password has at least {MIN_CHARACTERS} characters", code="WeakPassword")
    if len(password.encode("utf-8", "surrogatepass")) > MAX_PASSWORD_BYTES:
        raise invalid_argument(f"a password has at most {MAX_PASSWORD_BYTES} bytes")
    return password
