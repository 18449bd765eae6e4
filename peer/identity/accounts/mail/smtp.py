"""Sends mails through the operators' mail server."""

import ipaddress
import os
import socket
import ssl
from contextlib import suppress
from email.message import EmailMessage
from email.utils import formatdate, make_msgid, parseaddr, quote
from typing import Final
from urllib.parse import unquote, urlsplit

from atoll.base.addresses import is_loopback
from atoll.errors import Invalid, Unavailable
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.names import ascii_domain, deliverable

DEADLINE_S: Final = 20.0
PORTS: Final = {"smtp": 587, "smtps": 465}
GMAIL: Final = ("smtp.gmail.com", "smtp.googlemail.com", "smtp-relay.gmail.com")


def url_problem(url: str) -> str:
    """What is wrong with the value of `--smtp`; "" if nothing. It is not quoted, as it may hold a password."""
    if ":" in url.split("://", 1)[-1].rpartition("@")[0]:
        return "--smtp: the password does not belong there; give --smtp-password-file"
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in PORTS and parts.hostname and parts.port != 0 and not parts.path.strip("/"):
            return ""
    return "--smtp is not valid: give smtp://HOST, with USER@ and :PORT if needed, or smtps://HOST"


class Smtp:
    """One mail server: `smtp://[USER@]HOST[:PORT]` with STARTTLS, `smtps://...` with TLS from the beginning. STARTTLS
    is required unless HOST is a loopback address, so codes and the password never cross a network in clear. On the
    ports 465 and 587 the port decides between the two, because providers call both "TLS"."""

    def __init__(
        self,
        url: str,
        password: str,
        sender: str,
        *,
        tls: ssl.SSLContext | None = None,
        own_host: str = "localhost",
    ) -> None:
        """`sender`: the From address; by default USER if that is an address, else atoll@HOST. `tls`: replaces the
        default context, and requires TLS for a loopback address, too. `own_host`: the name for EHLO."""
        if problem := url_problem(url):
            raise Invalid(problem)
        parts = urlsplit(url)
        self._host = parts.hostname or ""
        self._port = parts.port or PORTS[parts.scheme]
        secure = parts.scheme == "smtps" or tls is not None or not is_loopback(self._host)
        scheme = {port: name for name, port in PORTS.items()}.get(self._port, parts.scheme)
        self._encrypted, self._start_tls = secure and scheme == "smtps", secure and scheme == "smtp"
        self._user = unquote(parts.username or "") or None
        # Google shows an app password in groups, with no-break spaces between them.
        self._password = (
            "".join(password.split()) if self._host in GMAIL else password.strip("\r\n")
        ) or None
        with suppress(Invalid):
            sender = sender or deliverable(self._user or "")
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
            problem = _in_words(error)
            if isinstance(error, aiosmtplib.SMTPAuthenticationError):
                problem += "; check the user in --smtp, and --smtp-password-file: it may need an app password"
            elif isinstance(error, aiosmtplib.SMTPSenderRefused | aiosmtplib.SMTPDataError):
                problem += f"; if you may not send as {self._sender}, give --mail-from"
            raise Unavailable(
                f"the mail server {self._host}:{self._port} did not accept a mail: {problem}"
            ) from error

    def _message(self, to: str, mail: Mail) -> EmailMessage:
        message = EmailMessage()
        message["From"] = (
            f'"{quote(self._sender_name)}" <{self._sender}>' if self._sender_name else self._sender
        )
        message["To"], message["Subject"] = to, mail.subject
        message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=self._own_domain)
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(mail.text, charset="utf-8")
        return message


def _in_words(error: BaseException) -> str:
    """The server's answer, or the reason why there is none. `str` would give Python's lists and tuples."""
    import aiosmtplib

    match error:
        case aiosmtplib.SMTPRecipientsRefused():
            return "; ".join(map(_in_words, error.recipients))
        case aiosmtplib.SMTPResponseException():
            return f"it answered {error.code} {' '.join(error.message.split())}".rstrip(".")
        case aiosmtplib.SMTPException(__cause__=OSError() as cause) if cause.errno:
            return _in_words(cause)
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({error.verify_message})"
        case ssl.SSLError():
            return f"TLS failed ({(error.reason or 'no reason given').replace('_', ' ').lower()})"
        case socket.gaierror():
            return f"its name was not found ({error.strerror})"
        case OSError(errno=int(number)):
            return os.strerror(number).lower()
    return str(error)


def _domain_of(host: str) -> str:
    """A host as SMTP writes it: a name in its IDNA form, an IP address in brackets."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return (host if host.isascii() else ascii_domain(host) or host).removesuffix(".")
    return f"[{address}]" if address.version == 4 else f"[IPv6:{address}]"
