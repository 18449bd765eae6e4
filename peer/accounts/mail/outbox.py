"""Sends mails and codes in the background, so that no response waits for them, or reveals them by its timing."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final, Protocol

from peer.accounts.mail.texts import Mail
from peer.accounts.records import User
from peer.errors import AtollError, Conflict, Invalid
from peer.replication.env import Env

WAITING_MOST: Final = 200
PAUSES_S: Final = (5.0, 30.0)
"""Delays between retries."""
AT_ONCE_S: Final = 10.0
log = logging.getLogger(__name__)


class Carrier(Protocol):
    async def send(self, to: str, mail: Mail) -> None:
        """Hand a mail for the address `to` to the mail server. Raises Unavailable, Invalid."""


class Hook(Protocol):
    """Sends codes to users in the operators' own way, such as SMS."""

    async def send(self, user: User, code: str) -> None:
        """Hand over a code for delivery to this user. Raises Unavailable."""


class Outbox:
    """One peer's queue of mails and codes. They are lost if the peer stops, the queue is full or all retries fail;
    users then ask for another one."""

    def __init__(self, env: Env, carrier: Carrier | None, hook: Hook | None) -> None:
        self._env = env
        self._carrier = carrier
        self._hook = hook
        self._waiting = 0

    @property
    def mails(self) -> bool:
        """Whether this peer can send mails."""
        return self._carrier is not None

    @property
    def hooks(self) -> bool:
        """Whether this peer has a hook that sends codes, for example by SMS."""
        return self._hook is not None

    def mail(self, to: str, mail: Mail) -> None:
        """Queue a mail. Does nothing without a mail server or an address."""
        if self._carrier is not None and to:
            self._enqueue(f"a mail to {to}", partial(self._carrier.send, to, mail))

    async def deliver(self, to: str, mail: Mail) -> None:
        """As `mail`, but return after the last try. So a task of `begin` with many mails holds one connection."""
        if self._carrier is not None:
            self._waiting += 1
            await self._send(f"a mail to {to}", partial(self._carrier.send, to, mail))

    async def mail_at_once(self, to: str, mail: Mail) -> None:
        """Try once, for an operator who waits. Raises Conflict, because clients would repeat after Unavailable."""
        problem = "this peer has no mail server (--smtp)"
        if self._carrier is not None:
            try:
                async with asyncio.timeout(AT_ONCE_S):
                    return await self._carrier.send(to, mail)
            except (AtollError, TimeoutError) as error:
                problem = str(error) or f"the mail server did not answer within {AT_ONCE_S:g} s"
        raise Conflict(f"the mail was not sent: {problem}", code="NotMailed", status=409)

    def code(self, user: User, code: str) -> None:
        """Queue a code. Does nothing without a hook."""
        if self._hook is not None:
            self._enqueue(f"a code for {user.name}", partial(self._hook.send, user, code))

    def begin(self, what: str, prepare: Callable[[], Awaitable[None]]) -> None:
        """Run `prepare`, which builds and sends a message, in the background and without retries. `what` is for the log."""
        self._start(what, self._prepare(what, prepare))

    def _enqueue(self, what: str, send: Callable[[], Awaitable[None]]) -> None:
        self._start(what, self._send(what, send))

    def _start(self, what: str, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in a task, unless the queue is full. `work` must decrement `_waiting` when it ends."""
        if self._waiting >= WAITING_MOST:
            work.close()
            log.error("%s was not sent, because %d others are waiting", what, self._waiting)
            return
        self._waiting += 1
        self._env.spawn(work, "outbox")

    async def _prepare(self, what: str, prepare: Callable[[], Awaitable[None]]) -> None:
        try:
            await prepare()
        except AtollError as error:
            log.warning("%s was not sent: %s", what, error)
        finally:
            self._waiting -= 1

    async def _send(self, what: str, send: Callable[[], Awaitable[None]]) -> None:
        try:
            for pause_s in (*PAUSES_S, None):
                try:
                    return await send()
                except AtollError as error:
                    if pause_s is None or isinstance(error, Invalid):
                        log.error("%s was not sent: %s", what, error)
                        return
                    log.warning("%s was not sent, trying again in %g s: %s", what, pause_s, error)
                await self._env.sleep(pause_s)
        finally:
            self._waiting -= 1
