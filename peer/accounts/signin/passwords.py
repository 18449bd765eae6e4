"""Passwords: which are allowed, and their hashes (Argon2id with 19 MiB, two passes and one lane, as OWASP advises).

A hash is expensive on purpose: it takes some 25 ms of a core and 19 MiB. So a peer computes at most AT_ONCE hashes at a
time, in threads of their own, and queues up to QUEUED_MOST more. Further ones are refused with 503, so that sign-ins do
not delay the peer's other work.
"""

from __future__ import annotations

import asyncio
import os
import threading
import unicodedata
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import Final, Protocol, TypeVar

from argon2 import PasswordHasher
from argon2.exceptions import InvalidHashError, VerificationError

from peer.errors import Invalid, Unavailable, invalid_argument

MEMORY_KIB: Final = 19 * 1024
PASSES: Final = 2
LANES: Final = 1
AT_ONCE: Final = 2
NICE: Final = 5
"""The niceness of these threads. Where processors are scarce, the event loop runs first."""
QUEUED_MOST: Final = 50
LEAST_CHARACTERS: Final = 8
MOST_BYTES: Final = 1024

T = TypeVar("T")


class Hasher(Protocol):
    """Hashes passwords and checks them. Both methods raise Unavailable while too many others wait."""

    async def hash(self, password: str) -> str:
        """Return a salted hash of the password, to be stored. Whether the password is allowed is not checked."""

    async def matches(self, hashed: str, password: str) -> bool:
        """Whether a password has this hash. With "" as `hashed`, return False after the same time as for a wrong
        password."""


class Argon2:
    """The `Hasher` that peers use: Argon2id, in a bounded pool of threads."""

    def __init__(self) -> None:
        """Set up Argon2id and a pool of AT_ONCE threads with low priority."""
        self._hasher = PasswordHasher(time_cost=PASSES, memory_cost=MEMORY_KIB, parallelism=LANES)
        self._threads = ThreadPoolExecutor(
            AT_ONCE, thread_name_prefix="password", initializer=_lower_priority
        )
        self._waiting = 0
        self._nobodys = ""
        """A hash to compare with if the account has none, so that it takes as long."""

    async def hash(self, password: str) -> str:
        """Return a salted Argon2id hash of the password's `normal` form. Raises Unavailable while too many others wait."""
        return await self._run(lambda: self._hasher.hash(normal(password)))

    async def matches(self, hashed: str, password: str) -> bool:
        """Whether the password has this hash. With "" as `hashed`, return False after as long as for a wrong
        password."""
        return await self._run(lambda: self._matches(hashed, normal(password)))

    def _matches(self, hashed: str, password: str) -> bool:
        """Blocking check; False also for a malformed hash. For "" it checks a dummy hash, to take the usual time. The
        first such call also makes that hash, and takes twice as long."""
        if not hashed and not self._nobodys:
            self._nobodys = self._hasher.hash("nobody's")
        try:
            return self._hasher.verify(hashed or self._nobodys, password) and bool(hashed)
        except (VerificationError, InvalidHashError):
            return False

    async def _run(self, work: Callable[[], T]) -> T:
        """Run `work` in one of the threads. Raises Unavailable if QUEUED_MOST wait already."""
        if self._waiting >= AT_ONCE + QUEUED_MOST:
            raise Unavailable("too many people are signing in; try again in a few seconds", code="SlowDown")
        self._waiting += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        finally:
            self._waiting -= 1


def _lower_priority() -> None:
    """Set the niceness of this thread to NICE, if that is allowed. On Linux, each thread has its own."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICE)


def normal(password: str) -> str:
    """The password in Unicode's form NFKC, as NIST SP 800-63B advises: the same whichever keyboard or system it was typed
    on."""
    return unicodedata.normalize("NFKC", password)


@cache
def _common() -> frozenset[str]:
    """The passwords that people choose most, in lower case. Attackers try them first. The list is loaded at the first
    check."""
    from zxcvbn.frequency_lists import FREQUENCY_LISTS

    return frozenset(FREQUENCY_LISTS["passwords"])


def check_password(password: str) -> str:
    """Return the password unchanged. Raises Invalid if it is too common, too short or too long."""
    if normal(password).lower() in _common():
        raise Invalid("this password is one of the most common; choose another one", code="WeakPassword")
    if len(normal(password)) < LEAST_CHARACTERS:
        raise Invalid(f"a password has at least {LEAST_CHARACTERS} characters", code="WeakPassword")
    if len(password.encode("utf-8", "surrogatepass")) > MOST_BYTES:
        raise invalid_argument(f"a password has at most {MOST_BYTES} bytes")
    return password
