"""A real mail server that keeps what it receives."""

import email
import email.policy

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, Envelope, Session

from tests.support.ports import free_port


class Receiver:
    """Keeps the mails that a server receives."""

    def __init__(self) -> None:
        self.mails: list[tuple[str, str, str]] = []
        """Receiver, subject, text."""
        self.senders: list[tuple[str, str, str]] = []
        """The name in the greeting, the sender of the envelope, the From header."""

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:  # noqa: N802
        message = email.message_from_bytes(envelope.content or b"", policy=email.policy.default)
        assert len(envelope.rcpt_tos) == 1
        self.senders.append((str(session.host_name), str(envelope.mail_from), str(message["From"])))
        part = message.get_body()  # type: ignore[attr-defined]
        self.mails.append(
            (envelope.rcpt_tos[0], str(message["Subject"]), part.get_content().replace("\r\n", "\n"))
        )
        return "250 OK"


def serving(receiver: Receiver, **options: object) -> Controller:
    """Start a mail server on a free local port."""
    controller = Controller(receiver, "127.0.0.1", free_port(), **options)
    controller.start()
    return controller
