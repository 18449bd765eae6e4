"""Asks the container's own API, at ATOLL_ENDPOINT, with or without TLS."""

import json
import os
import ssl
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

DEADLINE_S = 8.0


def ask(path: str) -> dict[str, Any] | None:
    """The JSON of the answer to a GET, whatever its status; None if there is no such answer in time."""
    scheme, named, port = endpoint()
    # ATOLL_ENDPOINT is usually 127.0.0.1, where a peer with the host `::` or with a single address does not listen.
    # A volume can also remember its host, and then ATOLL_HOST is not set.
    own = os.environ.get("ATOLL_HOST") or "::"
    for host in (named, {"::": "::1", "0.0.0.0": "127.0.0.1"}.get(own, own)):
        try:
            return _ask_at(scheme, host, port, path)
        except TimeoutError:
            break
        except OSError, HTTPException, ValueError:
            continue
    return None


def endpoint() -> tuple[str, str, int]:
    """The scheme, host and port of ATOLL_ENDPOINT."""
    text = os.environ.get("ATOLL_ENDPOINT") or "127.0.0.1:7401"
    url = urlsplit(text if "://" in text else f"http://{text}")
    return url.scheme, url.hostname or "", url.port or (80 if url.scheme == "http" else 443)


def _ask_at(scheme: str, host: str, port: int, path: str) -> dict[str, Any]:
    if scheme == "http":
        status, body = _get(HTTPConnection(host, port, timeout=DEADLINE_S), path)
        if status != 400:  # the answer of a port that speaks TLS
            return body
    # No key is sent, and a certificate of another authority does not name this address.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    return _get(HTTPSConnection(host, port, timeout=DEADLINE_S, context=unverified), path)[1]


def _get(connection: HTTPConnection, path: str) -> tuple[int, dict[str, Any]]:
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, json.load(answer)
    finally:
        connection.close()
