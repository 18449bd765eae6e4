"""Makes or reads the certificates that a peer's options ask for."""

import logging
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from atoll.base.addresses import is_address, is_loopback, named_url
from peer.base.system import exists
from peer.health.status.local.vpn import lan_addresses
from peer.network.tls.certificates import Certificates, Files, Issued, Pair
from peer.runtime.settings import PeerConfig, is_wildcard
from peer.storage.datadir import CA_FILE
from peer.storage.durable import write_file

log = logging.getLogger(__name__)


def check(config: PeerConfig) -> None:
    """Raise StartupError if the certificate files that the options name cannot be used. An expired certificate passes.
    Changes nothing."""
    if config.tls_cert is not None and config.tls_key is not None:
        Certificates(Files(config.tls_cert, config.tls_key))


def links_url(config: PeerConfig) -> str:
    """`config.links_url`. Without `--public-url`, under a name for which the given certificate is valid."""
    if config.public_url or config.tls_cert is None or config.tls_key is None:
        return config.links_url
    return named_url(Certificates(Files(config.tls_cert, config.tls_key)).names, config.links_url)


def certificates(
    config: PeerConfig,
    cluster_keys: Sequence[bytes],
    cluster_id: str,
    directory: Path,
    shares_port: bool = False,
    clock: Callable[[], float] = time.time,
) -> Certificates | None:
    """The certificates that the options ask for; None without TLS.

    For `--tls auto` this also writes the authority's certificate to DIR/ca.pem, which operators give to clients; if
    that fails, it is only logged. Raises StartupError if the certificate is unusable.

    `shares_port`: under `atoll serve`, whose peers show the same certificate, as a browser accepts one for each address.
    """
    if config.tls_cert is not None and config.tls_key is not None:
        return Certificates(Files(config.tls_cert, config.tls_key), clock)
    if not config.tls:
        return None
    return Certificates(issued(config, cluster_keys, cluster_id, directory, shares_port, clock), clock)


def issued(
    config: PeerConfig, cluster_keys: Sequence[bytes], cluster_id: str, directory: Path, shares_port: bool,
    clock: Callable[[], float],
) -> Issued:  # fmt: skip
    """The certificates of the first key's authority. DIR/ca.pem gets the authorities of all keys, so that clients can
    trust a new one before it is in use."""
    from peer.network.tls.authority import (  # X.509 takes 2 MiB, which a peer without TLS saves
        RENEWAL,
        Authority,
    )

    authority, *coming = (Authority(key, cluster_id) for key in cluster_keys)
    every_s = RENEWAL.total_seconds()

    def issue(now_s: float) -> Pair:
        """It is valid from the beginning of its period, so also if the clock is set back within that."""
        names = names_of(replace(config, name=config.zone) if shares_port else config)
        return authority.issue(names, now_s // every_s * every_s)

    path, pem = directory / CA_FILE, b"".join(one.pem for one in (authority, *coming))
    try:
        if not exists(path) or path.read_bytes() != pem:
            write_file(path, pem)
    except OSError as error:  # such as a full disk; the peer serves TLS all the same
        log.warning("%s cannot be written: %s", path, error.strerror)
    log.info("clients trust this cluster with %s, fingerprint SHA-256 %s", path, authority.fingerprint)
    return Issued(issue, authority.pem, every_s, clock, lambda: _lan_names(config))


def names_of(config: PeerConfig) -> list[str]:
    """The host names and addresses by which clients may reach this peer, for its certificate. The list may hold
    duplicates and empty strings."""
    names = ["localhost", "127.0.0.1", "::1", config.advertised_host, config.name, socket.gethostname()]
    if not is_wildcard(config.host):
        names.append(config.host)
    if config.domain:
        names += [config.domain, f"*.{config.domain}"]
    if config.sites.domain:
        names.append(f"*.{config.sites.domain}")
    if config.public_url:
        names.append(urlsplit(config.public_url).hostname or "")
    return names + _lan_names(config)


def _lan_names(config: PeerConfig) -> list[str]:
    """How people reach a machine that advertises an address outside its LAN, such as a VPN's. That need not be up."""
    advertised = config.advertised_host
    if not (is_wildcard(config.host) and is_address(advertised)) or is_loopback(advertised):
        return []
    lan = lan_addresses(ipv6=":" in config.host)
    return [] if advertised in lan else [*sorted(lan), f"{socket.gethostname().partition('.')[0]}.local"]
