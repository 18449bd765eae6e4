"""Sends mails and codes in the background. So no answer waits for a mail server, and its duration does not reveal whether
a mail was sent."""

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
"""Between the tries to send something."""
AT_ONCE_S: Final = 10.0
log = logging.getLogger(__name__)


class Carrier(Protocol):
    """Sends mails to a mail server."""

    async def send(self, to: str, mail: Mail) -> None:
        """Hand a mail for the address `to` to the mail server. Raises Unavailable, Invalid."""


class Hook(Protocol):
    """Sends codes to users in the operators' own way, such as SMS."""

    async def send(self, user: User, code: str) -> None:
        """Hand over a code for delivery to this user. Raises Unavailable."""


class Outbox:
    """The mails and codes that one peer has to send. They are lost if the peer stops; users then ask for another one."""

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
        """Send a mail in the background. Do nothing without a mail server or an address. The mail is dropped, with an
        error in the log, if WAITING_MOST messages are under way or all tries fail."""
        if self._carrier is not None and to:
            self._keep(f"a mail to {to}", partial(self._carrier.send, to, mail))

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
        """Give a code to the hook in the background. Do nothing without a hook. The code is dropped, with an error in
        the log, if WAITING_MOST messages are under way or all tries fail."""
        if self._hook is not None:
            self._keep(f"a code for {user.name}", partial(self._hook.send, user, code))

    def begin(self, what: str, prepare: Callable[[], Awaitable[None]]) -> None:
        """Run `prepare`, which makes and sends a message, in the background and without retries. An AtollError is
        logged. `prepare` is not run if WAITING_MOST messages are under way. `what` names the message in the log."""
        self._start(what, self._prepare(what, prepare))

    def _keep(self, what: str, send: Callable[[], Awaitable[None]]) -> None:
        """Run `send` in the background, with retries, unless WAITING_MOST messages are under way. `what` names the
        message in the log."""
        self._start(what, self._send(what, send))

    def _start(self, what: str, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in a task; it must count `_waiting` down when it ends. If WAITING_MOST are under way, drop it and
        log an error."""
        if self._waiting >= WAITING_MOST:
            work.close()
            log.error("%s was not sent, because %d others are waiting", what, self._waiting)
            return
        self._waiting += 1
        self._env.spawn(work, "outbox")

    async def _prepare(self, what: str, prepare: Callable[[], Awaitable[None]]) -> None:
        """Run `prepare`, which makes a message and puts it into the queue. An AtollError is logged and not raised."""
        try:
            await prepare()
        except AtollError as error:
            log.warning("%s was not sent: %s", what, error)
        finally:
            self._waiting -= 1

    async def _send(self, what: str, send: Callable[[], Awaitable[None]]) -> None:
        """Call `send`. While it raises AtollError, log that and try again after the next of PAUSES_S; then give up.
        Invalid is not tried again."""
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
