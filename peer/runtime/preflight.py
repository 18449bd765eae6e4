"""Checks options and ports before a peer writes anything."""

import contextlib
import logging
import socket
from urllib.parse import urlsplit

from atoll.base.addresses import is_loopback
from atoll.errors import StartupError
from peer.base.accepting import resolve, unusable_port
from peer.gateway.http.accesslog import check_target
from peer.health.alerts.receivers import addresses_in
from peer.identity.accounts.mail.smtp import url_problem
from peer.runtime.settings import SMTP_LOG, PeerConfig, remembered
from peer.storage.datadir import DataDir

log = logging.getLogger(__name__)


def refuse_options(config: PeerConfig) -> None:
    """Raise StartupError if `--host` is not a loopback address, and neither TLS nor `--insecure` is given, if
    `--access-log`, `--alert` or `--smtp` is wrong, or if `--public-url` has a path. A path with which the peer has run
    before is only warned of, so that it restarts."""
    check_target(config.access_log)
    addresses_in(config.alert, mails=bool(config.smtp))
    if config.smtp not in ("", SMTP_LOG) and (problem := url_problem(config.smtp)):
        raise StartupError(problem)
    if (problem := _path_problem(config)) and remembered(config.data).get("public_url") != config.public_url:
        raise StartupError(problem)
    if not (config.insecure or config.serves_tls or is_loopback(config.host)):
        resolve(config.host)  # report a mistyped address first
        raise StartupError(
            f"the API would listen on {config.host} without TLS, where others can read its credentials;"
            " serve TLS (--tls auto, or --tls-cert and --tls-key), bind to 127.0.0.1, or accept it with --insecure"
        )


def _path_problem(config: PeerConfig) -> str:
    """The message about a path in `--public-url`; "" if it has none."""
    if not urlsplit(config.public_url).path.strip("/"):
        return ""
    return (
        f"--public-url {config.public_url}: the web UI and share links do not work below a path;"
        " give Atoll a host name or a port of its own, as in https://files.example.org"
    )


def warn_of_options(config: PeerConfig) -> None:
    """Log a warning for each option with which the peer starts, but which cannot work."""
    if problem := _path_problem(config):
        log.warning("%s", problem)
    if config.registration == "open" and config.registration_domains and not config.smtp:
        log.warning(
            "nobody can register, as no mail server can confirm an address of --registration-domains;"
            " name one with --smtp, or use --registration off"
        )


def try_ports(config: PeerConfig, *, for_clients: bool = True) -> None:
    """Bind each port and release it, so that a port in use is reported before anything is written. Without
    `for_clients` only the peer port is tried. Raises StartupError."""
    resolve(config.host)
    uses = [
        (config.s3_port, "S3", socket.SOCK_STREAM, "--s3-port"),
        (config.api_port, "API", socket.SOCK_STREAM, "--api-port"),
        (config.peer_port, "peers", socket.SOCK_STREAM, "--peer-port"),
        (config.peer_port, "gossip over UDP", socket.SOCK_DGRAM, "--peer-port"),
    ]
    first = config.s3_port
    derived = config.ports == (first, first + 1, first + 2)
    for port, use, kind, option in uses if for_clients else uses[2:]:
        try:
            family, _, _, _, address = socket.getaddrinfo(config.host, port, type=kind)[0]
            with socket.socket(family, kind) as probe:
                if kind == socket.SOCK_STREAM:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(address)
        except OSError as error:
            with contextlib.suppress(OSError):  # if this peer runs already, report that instead
                DataDir.refuse_used(config.data)
            raise unusable_port(error, config.host, port, use, "--port" if derived else option) from error
