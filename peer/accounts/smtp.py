"""Sends mails through the operators' mail server."""

from __future__ import annotations

import ssl
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from typing import Final
from urllib.parse import unquote, urlsplit

import aiosmtplib

from peer.accounts.mails import Mail
from peer.addresses import is_loopback
from peer.errors import Invalid, Unavailable

DEADLINE_S: Final = 20.0
PORTS: Final = {"smtp": 587, "smtps": 465}


class Smtp:
    """One mail server: `smtp://[USER@]HOST[:PORT]` with STARTTLS, `smtps://...` with TLS from the beginning. STARTTLS
    is required unless HOST is a loopback address, so codes and the password never cross a network in clear."""

    def __init__(self, url: str, password: str, sender: str, *, tls: ssl.SSLContext | None = None) -> None:
        """`sender`: the From address, "" for atoll@HOST. `tls`: the context that verifies the server's certificate;
        None: the machine's default. With `tls`, STARTTLS is required for a loopback address, too. Raises Invalid if
        `url` is malformed or contains a password."""
        malformed = f"--smtp {url}: give smtp://HOST, with USER@ and :PORT if needed, or smtps://HOST"
        try:
            parts = urlsplit(url)
            port = parts.port
        except ValueError:
            raise Invalid(malformed) from None
        if parts.scheme not in PORTS or not parts.hostname or port == 0 or parts.path.strip("/"):
            raise Invalid(malformed)
        if parts.password is not None:
            raise Invalid("--smtp: the password does not belong there; give --smtp-password-file")
        self._host = parts.hostname
        self._port = port or PORTS[parts.scheme]
        self._encrypted = parts.scheme == "smtps"
        self._start_tls = not self._encrypted and (tls is not None or not is_loopback(self._host))
        self._user = unquote(parts.username or "") or None
        self._password = password or None
        self._sender = sender or f"atoll@{self._host}"
        self._tls = tls

    async def send(self, to: str, mail: Mail) -> None:
        """Send a mail. Raises Unavailable."""
        message = EmailMessage()
        message["From"], message["To"], message["Subject"] = self._sender, to, mail.subject
        message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=self._host)
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(mail.text, charset="utf-8")
        try:
            await aiosmtplib.send(
                message, hostname=self._host, port=self._port, username=self._user, password=self._password,
                timeout=DEADLINE_S, use_tls=self._encrypted, start_tls=self._start_tls, tls_context=self._tls,
            )  # fmt: skip
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            raise Unavailable(
                f"the mail server {self._host}:{self._port} did not accept a mail: {error}"
            ) from error
