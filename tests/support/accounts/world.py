"""Accounts on virtual time: each of the `SimPeers` has its own, and passwords are not really hashed."""

import asyncio
import re
from typing import Any

from atoll.errors import AtollError
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.quotas.usage import MissingRows
from peer.identity.accounts.records import User
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.service import AccountOptions, Accounts
from tests.support.replication.world import Peer
from tests.support.waiting import until

PASSWORD = "correct horse"
CLUSTER_KEY = bytes(range(32))


class Plain:
    """Replaces Argon2, which runs in threads and so cannot run on virtual time."""

    async def hash(self, password: str) -> str:
        return f"plain:{password}"

    async def matches(self, hashed: str, password: str) -> bool:
        return hashed == f"plain:{password}"


class Letterbox:
    """Collects all mails and codes that are sent."""

    def __init__(self) -> None:
        self.mails: list[tuple[str, Mail]] = []
        self.codes: list[tuple[str, str]] = []

    async def send(self, to: str | User, mail: Mail | str) -> None:
        """Keep what would have been sent: a code for a user's phone in `codes`, a mail in `mails`."""
        if isinstance(to, User):
            self.codes.append((to.phone, str(mail)))
        else:
            assert isinstance(mail, Mail)
            self.mails.append((to, mail))

    async def code(self, number: int = 1) -> str:
        """Wait for the mail with this number; return its code."""
        await until(lambda: len(self.mails) >= number)
        return code_in(self.mails[number - 1][1])


def code_in(mail: Mail) -> str:
    """The code in a mail: six digits, or 32 characters."""
    found = re.search(r"\b([0-9]{6}|[a-z2-7]{32})\b", mail.text)
    assert found is not None, mail
    return found.group()


def accounts_of(peer: Peer, box: Letterbox | None = None, **options: Any) -> Accounts:
    """The accounts of one peer, with unhashed passwords. `box` receives mails and codes."""
    return Accounts(
        peer.replica,
        Sealer(CLUSTER_KEY),
        Plain(),
        AccountOptions(**options),
        carrier=box,
        hook=box,
        lacks=lambda: MissingRows(False, ()),
    )


async def outcomes(*works: object) -> tuple[list[object], list[AtollError]]:
    """Run `works` at once. Return the results of those that succeeded, and the AtollErrors of the others."""
    ended = await asyncio.gather(*works, return_exceptions=True)  # type: ignore[call-overload]
    failed = [one for one in ended if isinstance(one, BaseException)]
    assert all(isinstance(one, AtollError) for one in failed), failed
    return [one for one in ended if not isinstance(one, BaseException)], failed
