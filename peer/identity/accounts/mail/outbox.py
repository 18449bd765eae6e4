"""Sends mails and codes in the background, so that no response waits for them, or reveals them by its timing."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final, Protocol

from atoll.errors import AtollError, Conflict, Invalid
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.records import User
from peer.replication.env import Env

MAX_WAITING: Final = 200
RETRY_DELAYS_S: Final = (5.0, 30.0)
MAIL_NOW_TIMEOUT_S: Final = 10.0
log = logging.getLogger("peer.accounts.mail.outbox")


class MailTransport(Protocol):
    async def send(self, to: str, mail: Mail) -> None:
        """Raises Unavailable, or Invalid if a retry cannot help."""


class Hook(Protocol):
    """Sends codes through a channel that the operators configure, such as SMS."""

    async def send(self, user: User, code: str) -> None:
        """Raises Unavailable."""


class Outbox:
    """One peer's queue of mails and codes. They are lost if the peer stops, the queue is full or all retries fail;
    users then ask for another one."""

    def __init__(self, env: Env, transport: MailTransport | None, hook: Hook | None) -> None:
        self._env = env
        self._transport = transport
        self._hook = hook
        self._waiting = 0

    @property
    def can_mail(self) -> bool:
        return self._transport is not None

    @property
    def has_hook(self) -> bool:
        return self._hook is not None

    def mail(self, to: str, mail: Mail) -> None:
        """Queue a mail. Does nothing without a mail server or an address."""
        if self._transport is not None and to:
            self._enqueue(f"a mail to {to}", partial(self._transport.send, to, mail))

    async def deliver(self, to: str, mail: Mail) -> None:
        """Like `mail`, but wait for the last attempt, so that a task with many mails uses one connection at a time."""
        if self._transport is not None:
            self._waiting += 1
            await self._send(f"a mail to {to}", partial(self._transport.send, to, mail))

    async def mail_now(self, to: str, mail: Mail) -> None:
        """Send without queueing or retrying. Raises Conflict on failure, because clients would retry Unavailable."""
        problem = "this peer has no mail server (--smtp)"
        if self._transport is not None:
            try:
                async with asyncio.timeout(MAIL_NOW_TIMEOUT_S):
                    return await self._transport.send(to, mail)
            except (AtollError, TimeoutError) as error:
                problem = str(error) or f"the mail server did not answer within {MAIL_NOW_TIMEOUT_S:g} s"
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
        if self._waiting >= MAX_WAITING:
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
            for pause_s in (*RETRY_DELAYS_S, None):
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
