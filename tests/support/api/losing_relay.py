"""A relay in front of a real peer that loses the answer to a write, after the peer has applied it."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.support.cluster.world import ClusterWorld

_OWN = ("connection", "content-length", "transfer-encoding")


@dataclass
class Relay:
    url: str = ""
    wanted: Callable[[str, str], bool] | None = None
    """Chooses the next request whose answer is lost, by its method and path."""
    meanwhile: Callable[[], object] = lambda: None
    """Runs between the peer's answer and the end of the client's connection."""
    lost: list[int] = field(default_factory=list)
    """The status of each lost answer for which `meanwhile` has returned."""


@contextmanager
def losing_relay(world: ClusterWorld) -> Iterator[Relay]:
    """Relay to the first peer of `world`, within a `with` block."""
    relay = Relay()

    class Handler(BaseHTTPRequestHandler):
        def pass_on(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if "Transfer-Encoding" in self.headers:
                del self.headers["Transfer-Encoding"]
                while size := int(self.rfile.readline(), 16):
                    body += self.rfile.read(size + 2)[:-2]
                self.rfile.readline()
            answer = world.call(self.command, self.path, body, dict(self.headers), authorised=False)
            if relay.wanted is not None and relay.wanted(self.command, self.path):
                relay.wanted = None
                relay.meanwhile()
                relay.lost.append(answer.status)
                return
            self.send_response_only(answer.status)
            for name, value in answer.headers.items():
                if name.lower() not in _OWN:
                    self.send_header(name, value)
            self.send_header("Content-Length", str(len(answer.body)))
            self.end_headers()
            self.wfile.write(answer.body)

        do_GET = do_HEAD = do_PUT = do_POST = do_PATCH = do_DELETE = pass_on  # noqa: N815

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        relay.url = f"http://127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield relay
        finally:
            server.shutdown()
