"""Asks the container's own API, at ATOLL_ENDPOINT, with or without TLS."""

from __future__ import annotations

import json
import os
import ssl
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

DEADLINE_S = 8.0


def ask(path: str, if_late: dict[str, Any] | None = None) -> dict[str, Any] | None:
    """The JSON of the answer to a GET, whatever its status; `if_late` after a timeout; None if nothing serves."""
    endpoint = os.environ.get("ATOLL_ENDPOINT") or "127.0.0.1:7401"
    url = urlsplit(endpoint if "://" in endpoint else f"http://{endpoint}")
    try:
        if url.scheme == "http":
            status, body = _get(HTTPConnection(url.netloc, timeout=DEADLINE_S), path)
            if status != 400:  # the answer of a port that speaks TLS
                return body
        # No key is sent, and a certificate of another authority does not name this address.
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        return _get(HTTPSConnection(url.netloc, timeout=DEADLINE_S, context=unverified), path)[1]
    except TimeoutError:
        return if_late
    except (OSError, HTTPException, ValueError):
        return None


def _get(connection: HTTPConnection, path: str) -> tuple[int, dict[str, Any]]:
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, json.load(answer)
    finally:
        connection.close()
