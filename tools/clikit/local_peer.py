"""Reaches the peer of a data directory from its own machine, with the pass of that machine
(`peer.identity.accounts.machine`)."""

import json
import ssl
import time
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from atoll.base.addresses import address_text
from atoll.client.protocol.attempts import PATIENCE_S
from atoll.client.sync import Client
from atoll.errors import Conflict, Invalid, StartupError
from peer.base.remedies import FROM_OLDER_VERSION
from peer.identity.accounts.machine import MACHINE, machine_secret
from peer.identity.accounts.sealing import Sealer
from peer.runtime import settings
from peer.runtime.local_keys import keys_of, root_document
from peer.storage.datadir import KEY_FILE

ASK_S = 25.0


def machine_pass(data: Path) -> tuple[str, str]:
    """A new pass, as access key and secret."""
    keys = keys_of(data)
    if not keys:
        raise Invalid(f"{data / KEY_FILE} is missing; give the data directory of a running peer")
    return MACHINE, machine_secret(Sealer(keys[-1]), int(time.time()))  # lines above it are not in use yet


def open_root_file(path: Path) -> dict[str, Any]:
    """The content of a sealed root.json. Raises Invalid."""
    try:
        return root_document(path)
    except StartupError as error:
        raise Invalid(str(error)) from None


def local_url(peer: settings.PeerConfig) -> str:
    """The address of the peer's API on its own machine."""
    host = peer.host if not settings.is_wildcard(peer.host) else "::1" if ":" in peer.host else "127.0.0.1"
    return f"{'https' if peer.serves_tls else 'http'}://{address_text(host, peer.api_port)}"


def local_client(peer: settings.PeerConfig, patience_s: float = PATIENCE_S, root_key: str = "") -> Client:
    """A client that acts as the root key, through this machine's own port. Without `root_key`, which is ACCESS:SECRET,
    it works for an hour."""
    access, secret = root_key.split(":", 1) if root_key else machine_pass(peer.data)
    return Client(
        local_url(peer), access_key=access, secret_key=secret, pin=True, tls=_own(peer), patience_s=patience_s
    )


def may_stop(peer: settings.PeerConfig) -> bool:
    """Whether the others can spare this machine, or storage is offline anyway. It sends no key, so an expired
    certificate does not matter. Raises Conflict if waiting is in vain, because other peers are too old."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    connect = partial(HTTPSConnection, context=unverified) if peer.serves_tls else HTTPConnection
    with suppress(OSError, HTTPException, ValueError):
        with closing(connect(local_url(peer).partition("://")[2], timeout=ASK_S)) as connection:
            connection.request("GET", "/health/cluster?maintenance=self")
            answer = json.load(connection.getresponse())
        if answer.get("safe") or answer.get("verdict") == "unavailable":
            return True
        if answer.get("outdated"):
            raise Conflict(f"Atoll is too old on another machine: {FROM_OLDER_VERSION}", code="OldVersion")
    return False


def _own(peer: settings.PeerConfig) -> ssl.SSLContext | None:
    """Trusts the certificate of this machine, whichever names it has."""
    if not peer.serves_tls:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(peer.tls_cert or peer.data / "ca.pem")
    return context
