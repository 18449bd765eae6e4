"""Requests whose bodies are held back."""

import socket
from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack
from urllib.parse import urlsplit

from tests.support.cluster.world import PATIENCE_S


def held(stack: ExitStack, method: str, url: str, body: bytes, key: str = "") -> Callable[[], int]:
    """Send a request until the peer asks for its body. The result sends that, and returns the status."""
    to = urlsplit(url)
    link = stack.enter_context(socket.create_connection((to.hostname, to.port), PATIENCE_S))
    lines = [f"{method} {to.path}?{to.query} HTTP/1.1", f"Host: {to.netloc}", "Expect: 100-continue"]
    proof = f"Basic {b64encode(key.encode()).decode()}" if to.path.startswith("/dav/") else f"Bearer {key}"
    lines += [f"Content-Length: {len(body)}", *([f"Authorization: {proof}"] if key else [])]
    link.sendall("\r\n".join([*lines, "", ""]).encode())
    answer = stack.enter_context(link.makefile("rb"))
    assert b" 100 " in answer.readline() and answer.readline() == b"\r\n"

    def finish() -> int:
        link.sendall(body)
        return int(answer.readline().split()[1])

    return finish
