"""Parses `--alert`, and sends alerts to its receivers: mail addresses and webhooks.

A webhook's URL may be a secret, so errors and logs show at most its host.
"""

import asyncio
import hashlib
import json
import re
from importlib import import_module
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from atoll.base.display import escape_unprintable
from atoll.base.textfile import read_text
from atoll.errors import AtollError, Invalid, StartupError
from peer.health.alerts.formats import refusal_in, request_for, truncate
from peer.health.alerts.message import Message
from peer.identity.accounts.mail.outbox import MailTransport
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.names import deliverable
from peer.network.outgoing.guard import check_url
from peer.network.outgoing.webhook import Webhooks

MAX_RECEIVERS: Final = 16
DEADLINE_S: Final = 25.0
_WEBHOOK_MODULES: Final = ("encodings.idna",)
_MAIL_MODULES: Final = (*_WEBHOOK_MODULES, "aiosmtplib", "email.policy")
"""Imported ahead of the first message, because that message may report that Python's files have been deleted."""
_QUOTED: Final = re.compile(r"""(?<![^\s,])(['"])(\S+?)\1(?![^\s,])""")
"""Matches an address in shell quotes, which people often copy into the file along with it."""


def addresses_in(option: str, *, mails: bool) -> list[str]:
    """Return the addresses in the value of `--alert`, or in the file that it names by an absolute path.

    `mails`: whether a mail server is configured. Raises StartupError, which quotes no address.
    """
    try:
        text = read_text(Path(option)) if option.startswith("/") else option
    except OSError as error:
        raise StartupError(f"--alert: its file cannot be read: {error.strerror}") from None
    except Invalid as error:
        raise StartupError(f"--alert: {error}") from None
    # Strip comments. Within a word, # may be part of a mail address.
    text = re.sub(r"(?<![^\s,])#.*", "", text)
    text = _QUOTED.sub(r"\2", text)
    addresses = [] if option in ("", "off") else list(dict.fromkeys(text.replace(",", " ").split()))
    if option not in ("", "off") and not 1 <= len(addresses) <= MAX_RECEIVERS:
        raise StartupError(f"--alert names {len(addresses)} receivers; give 1 to {MAX_RECEIVERS}, or `off`")
    for number, address in enumerate(addresses, 1):
        try:
            check_url(address) if _is_url(address) else deliverable(address)
        except Invalid:
            raise StartupError(
                f"--alert: receiver {number} is not valid; give addresses like ann@example.org, URLs like"
                " https://example.org/hook without a user name or comma, or the absolute path of a file with them"
            ) from None
        if not (mails or _is_url(address)):
            raise StartupError(
                f"--alert: receiver {number} is a mail address; name a mail server with --smtp"
            )
    return addresses


def _is_url(address: str) -> bool:
    return ":" in address


class Receiver:
    """One mail address or webhook. `carrier` delivers mails, and `sender` names the cluster in titles."""

    def __init__(self, address: str, carrier: MailTransport | None, sender: str) -> None:
        self._address, self._carrier, self._sender = address, carrier, sender
        self.id = hashlib.sha256(address.encode()).hexdigest()[:16]
        """Identifies the receiver among peers without revealing its address."""
        self.name = f"the webhook at {urlsplit(address).hostname}" if _is_url(address) else address
        for module in _WEBHOOK_MODULES if _is_url(address) else _MAIL_MODULES:
            import_module(module)

    async def send(self, message: Message, wall_us: int) -> str:
        """Send once. Return "" if it was accepted, otherwise the problem."""
        title = escape_unprintable(f"Atoll at {self._sender}: {message.title}")[:200]
        text = truncate("\n".join(map(escape_unprintable, message.lines)))
        try:
            async with asyncio.timeout(DEADLINE_S):
                if not _is_url(self._address):
                    assert self._carrier is not None
                    await self._carrier.send(self._address, Mail(title, text))
                    return ""
                url, document = request_for(self._address, title, text, message)
                body, id = json.dumps(document).encode(), f"alert_{wall_us}"
                # `local` allows an address on this machine, because its own operator has chosen it.
                return await Webhooks(refusal=refusal_in).send(
                    url, "", id, wall_us // 1_000_000, body, local=True
                )
        except TimeoutError:
            return f"it did not answer within {DEADLINE_S:g} s"
        except AtollError as error:
            return str(error)


def body_of(url: str, title: str, text: str, message: Message) -> bytes:
    """Kept for programs that import it."""
    return json.dumps(request_for(url, title, text, message)[1]).encode()
