"""Mails that tell users of a new share, or of files that guests have sent.

MAIL-1  In a week a user gets one mail for each sender or link, and MAX_RECEIVED of each kind in all. A sender causes at
    most MAX_SENT. A mail is counted in registers before it is sent, so the limits hold for all peers together.
MAIL-2  No request waits for these mails, and neither its answer nor its sender's count depends on the recipient's address.
    They share no count and no queue with the mails that people need to sign in.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from atoll.errors import AtollError, Denied
from peer.base.caches import remember
from peer.identity.accounts.groups import Groups
from peer.identity.accounts.mail.outbox import MailTransport, Outbox
from peer.identity.accounts.mail.texts import Mail, Mails
from peer.identity.accounts.records import ACTIVE, Link, Recipient
from peer.identity.accounts.signin.throttles import Throttles
from peer.identity.accounts.users import Users
from peer.replication.env import Env

WEEK_S: Final = 7 * 86_400
MUTED_S: Final = 365 * 86_400
MAX_RECEIVED: Final = 3
MAX_SENT: Final = 200
RECHECK_S: Final = 60
"""A peer asks the registers about one cause only this often, however many files arrive."""
MAX_CAUSES: Final = 1000
_CAUSE, _SENDER, _SHARES, _FILES = "notice cause", "notice sender", "notice shares", "notice files"


class Notices:
    def __init__(
        self,
        env: Env,
        users: Users,
        groups: Groups,
        throttles: Throttles,
        carrier: MailTransport | None,
        mails: Mails,
    ) -> None:
        self._env = env
        self._users = users
        self._groups = groups
        self._throttles = throttles
        self._outbox = Outbox(env, carrier, None)
        self._mails = mails
        self._recheck_at: OrderedDict[bytes, float] = OrderedDict()

    def shared(self, sender: bytes, name: str, to: Recipient) -> None:
        self._begin(sender + to.id, partial(self._mail_recipients, sender, to, self._mails.shared(name)))

    def arrived(self, link: Link) -> None:
        self._begin(link.id, partial(self._mail, link.user, _FILES, self._mails.arrived()))

    async def mute(self, sender: bytes, user: bytes) -> None:
        """Mail the user nothing about this sender's shares for MUTED_S."""
        with suppress(AtollError):  # MAIL-1 holds anyway
            await self._throttles.block(_CAUSE, sender + user, MUTED_S)

    def _begin(self, cause: bytes, send: Callable[[], Awaitable[None]]) -> None:
        async def once() -> None:
            if await self._take(_CAUSE, cause, 1):
                await send()

        now_s = self._env.now()
        if self._outbox.can_mail and now_s >= self._recheck_at.get(cause, now_s):
            remember(self._recheck_at, cause, now_s + RECHECK_S, MAX_CAUSES)
            self._outbox.begin("a mail about shared files", once)

    async def _mail_recipients(self, sender: bytes, to: Recipient, mail: Mail) -> None:
        if not await self._take(_SENDER, sender, MAX_SENT):  # also for a group, which costs a scan
            return
        if to.user:
            await self._mail(to.user, _SHARES, mail)
            return
        async for user in self._groups.users(to.tenant):
            if (
                to.group in user.groups
                and user.id != sender
                and await self._take(_CAUSE, sender + user.id, 1)
            ):
                if not await self._take(_SENDER, sender, MAX_SENT):
                    return
                await self._mail(user.id, _SHARES, mail)

    async def _mail(self, id: bytes, kind: str, mail: Mail) -> None:
        user = await self._users.fresh.get(id)
        if user and user.state == ACTIVE and user.email and await self._take(kind, id, MAX_RECEIVED):
            await self._outbox.deliver(user.email, mail)

    async def _take(self, kind: str, subject: bytes, limit: int) -> bool:
        try:
            await self._throttles.take(kind, subject, limit, WEEK_S)
        except Denied:
            return False
        return True
