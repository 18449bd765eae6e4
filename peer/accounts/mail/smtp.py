"""Sends mails through the operators' mail server."""

from __future__ import annotations

import ipaddress
import ssl
from email.message import EmailMessage
from email.utils import formatdate, make_msgid, parseaddr, quote
from typing import Final
from urllib.parse import unquote, urlsplit

from peer.accounts.mail.texts import Mail
from peer.accounts.names import ascii_domain, deliverable
from peer.base.addresses import is_loopback
from peer.errors import Invalid, Unavailable

DEADLINE_S: Final = 20.0
PORTS: Final = {"smtp": 587, "smtps": 465}


class Smtp:
    """One mail server: `smtp://[USER@]HOST[:PORT]` with STARTTLS, `smtps://...` with TLS from the beginning. STARTTLS
    is required unless HOST is a loopback address, so codes and the password never cross a network in clear."""

    def __init__(
        self,
        url: str,
        password: str,
        sender: str,
        *,
        tls: ssl.SSLContext | None = None,
        own_host: str = "localhost",
    ) -> None:
        """`sender`: the From address, "" for atoll@HOST. `tls`: the context that verifies the server's certificate;
        None: the machine's default. With `tls`, STARTTLS is required for a loopback address, too. `own_host`: the
        name or address with which this peer greets. Raises Invalid if `url` is malformed or contains a password."""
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
        self._sender_name, address = parseaddr(sender)
        mailbox, at, domain = (address or sender).rpartition("@")
        self._sender = (
            f"{mailbox}@{_domain_of(domain)}" if at else domain or f"atoll@{_domain_of(self._host)}"
        )
        self._own_domain = _domain_of(own_host)
        self._tls = tls

    async def send(self, to: str, mail: Mail) -> None:
        """Send a mail. Raises Unavailable, and Invalid for an address that only earlier versions accepted."""
        import aiosmtplib  # 0.4 MiB that most peers never need

        to = deliverable(to)
        try:
            await aiosmtplib.send(
                self._message(to, mail), sender=self._sender, recipients=[to], local_hostname=self._own_domain,
                hostname=self._host, port=self._port, username=self._user, password=self._password,
                timeout=DEADLINE_S, use_tls=self._encrypted, start_tls=self._start_tls, tls_context=self._tls,
            )  # fmt: skip
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            raise Unavailable(
                f"the mail server {self._host}:{self._port} did not accept a mail: {error}"
            ) from error

    def _message(self, to: str, mail: Mail) -> EmailMessage:
        """A mail with its headers."""
        message = EmailMessage()
        message["From"] = (
            f'"{quote(self._sender_name)}" <{self._sender}>' if self._sender_name else self._sender
        )
        message["To"], message["Subject"] = to, mail.subject
        message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=self._own_domain)
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(mail.text, charset="utf-8")
        return message


def _domain_of(host: str) -> str:
    """A host as SMTP writes it: a name in its IDNA form, an IP address in brackets."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return (host if host.isascii() else ascii_domain(host) or host).removesuffix(".")
    return f"[{address}]" if address.version == 4 else f"[IPv6:{address}]"
