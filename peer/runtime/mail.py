"""Makes the objects that send mails, codes and alerts, from the options."""

import logging
import socket
from urllib.parse import urlsplit

from atoll.base.textfile import read_text, secret_warnings
from atoll.errors import Invalid, StartupError
from peer.health.alerts.receivers import Receiver, addresses_in
from peer.health.status.timeline.journal import ADMIN, INFO, MAIL, Journal
from peer.identity.accounts.mail.hook import CodeHook
from peer.identity.accounts.mail.outbox import MailTransport
from peer.identity.accounts.mail.smtp import Smtp
from peer.identity.accounts.mail.texts import Mail
from peer.runtime.settings import SMTP_LOG, PeerConfig

log = logging.getLogger("atoll.mail")


class LoggedMails:
    """Writes mails to the log and the journal instead of sending them, for trying Atoll out. `atoll dev` shows them in
    its live view."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    async def send(self, to: str, mail: Mail) -> None:
        """Write the recipient and the mail's whole text to the log and the journal. Nothing is sent."""
        text = f"mail to {to}: {' '.join(mail.text.split())}"
        log.info("%s", text)
        self._journal.note(INFO, ADMIN, MAIL, text)


def carrier_of(config: PeerConfig, journal: Journal | None) -> MailTransport | None:
    """The sender of this peer's mails; None without `--smtp`. With `--smtp log` it only logs them (`LoggedMails`).
    Raises StartupError if the options are wrong, or the password file cannot be read."""
    if not config.smtp:
        return None
    if config.smtp == SMTP_LOG:
        return None if journal is None else LoggedMails(journal)
    password, file = config.smtp_password, config.smtp_password_file
    own_host = urlsplit(config.links_url).hostname or config.advertised_host
    try:
        if file is not None and not password:
            password = read_text(file).strip()
            for warning in secret_warnings(password, f"the password in {file}"):
                log.warning("%s", warning)
        return Smtp(config.smtp, password, config.mail_from, own_host=own_host)
    except (OSError, Invalid) as error:
        raise StartupError(f"mails cannot be sent: {error}") from None


def receivers_of(config: PeerConfig, journal: Journal | None) -> list[Receiver]:
    """The receivers of this peer's alerts. Raises StartupError if the options are wrong."""
    sender = urlsplit(config.public_url).hostname or config.zone or socket.gethostname()
    addresses = addresses_in(config.alert, mails=bool(config.smtp))
    return [Receiver(address, carrier_of(config, journal), sender) for address in addresses]


def hook_of(config: PeerConfig) -> CodeHook | None:
    """The operator's own command or URL for sending codes; None if the options name none. Raises StartupError if it is
    wrong."""
    try:
        return CodeHook(config.code_hook) if config.code_hook else None
    except Invalid as error:
        raise StartupError(str(error)) from None
