"""The mail addresses and webhooks of `--alert`. A webhook's URL may be a secret: nothing shows more than its host."""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
from importlib import import_module
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from peer.accounts.mail.outbox import Carrier
from peer.accounts.mail.texts import Mail
from peer.accounts.names import deliverable
from peer.alerts.formats import cut, refusal_in, request_for
from peer.alerts.message import Message
from peer.base.textfile import read_text
from peer.errors import AtollError, Invalid, StartupError
from peer.outgoing.guard import check_url
from peer.outgoing.webhook import Webhooks

RECEIVERS_MOST: Final = 16
DEADLINE_S: Final = 25.0
_FOR_WEBHOOKS: Final = ("encodings.idna",)
_FOR_MAILS: Final = (*_FOR_WEBHOOKS, "aiosmtplib", "email.policy")
"""Modules that would be imported at the first message. That may have to say that Python's files are gone."""
_QUOTED: Final = re.compile(r"""(?<![^\s,])(['"])(\S+?)\1(?![^\s,])""")
"""An address in the quotes that a shell needs, as people copy it into a file."""


def addresses_in(option: str, *, mails: bool) -> list[str]:
    """The addresses in the value of `--alert`, or in the file that it names. `mails`: whether the peer can send mails.
    Raises StartupError, which quotes no address."""
    try:
        text = read_text(Path(option)) if option.startswith("/") else option
    except OSError as error:
        raise StartupError(f"--alert: its file cannot be read: {error.strerror}") from None
    except Invalid as error:
        raise StartupError(f"--alert: {error}") from None
    text = re.sub(r"(?<![^\s,])#.*", "", text)  # within a word, # may be part of a mail address
    text = _QUOTED.sub(r"\2", text)
    found = [] if option in ("", "off") else list(dict.fromkeys(text.replace(",", " ").split()))
    if option not in ("", "off") and not 1 <= len(found) <= RECEIVERS_MOST:
        raise StartupError(f"--alert names {len(found)} receivers; give 1 to {RECEIVERS_MOST}, or `off`")
    for number, address in enumerate(found, 1):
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
    return found


def _is_url(address: str) -> bool:
    return ":" in address


class Receiver:
    """One address. `sender` names the cluster in titles."""

    def __init__(self, address: str, carrier: Carrier | None, sender: str) -> None:
        self._address, self._carrier, self._sender = address, carrier, sender
        self.id = hashlib.sha256(address.encode()).hexdigest()[:16]
        """The same on every peer that names it."""
        self.name = f"the webhook at {urlsplit(address).hostname}" if _is_url(address) else address
        for module in _FOR_WEBHOOKS if _is_url(address) else _FOR_MAILS:
            import_module(module)

    async def send(self, message: Message, wall_us: int) -> str:
        """Send once. Return "" if it was accepted, otherwise the problem."""
        title = _printable(f"Atoll at {self._sender}: {message.title}")[:200]
        text = cut("\n".join(map(_printable, message.lines)))
        try:
            async with asyncio.timeout(DEADLINE_S):
                if not _is_url(self._address):
                    assert self._carrier is not None
                    await self._carrier.send(self._address, Mail(title, text))
                    return ""
                url, document = request_for(self._address, title, text, message)
                body, id = json.dumps(document).encode(), f"alert_{wall_us}"
                # The operator of this machine has chosen the address, so it may be on this machine.
                return await Webhooks(refusal=refusal_in).send(
                    url, "", id, wall_us // 1_000_000, body, local=True
                )
        except TimeoutError:
            return f"it did not answer within {DEADLINE_S:g} s"
        except AtollError as error:
            return str(error)


def body_of(url: str, title: str, text: str, message: Message) -> bytes:  # released name
    return json.dumps(request_for(url, title, text, message)[1]).encode()


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in text)
