"""A webhook on loopback that keeps the requests it gets."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

from peer.network.outgoing.webhook import signature
from tests.support.ports import free_port


class Got(NamedTuple):
    """One request that was answered with 200."""

    id: str
    body: dict[str, Any]

    @property
    def record(self) -> dict[str, Any]:
        (record,) = self.body["Records"]
        return dict(record)


class Hook:
    """A server that runs as long as the `with` block. `refuses`: it answers 500 and keeps nothing."""

    def __init__(self, host: str = "127.0.0.1") -> None:
        self._host = host
        self.got: list[Got] = []
        self.refuses = False
        self.refused = 0
        self.secret = ""
        """Every request must be signed with it, if it is set."""
        self.wrong = 0
        hook = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                self.send_response(hook._take(dict(self.headers.items()), body))
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, format: str, *arguments: object) -> None:
                pass

        self._server = ThreadingHTTPServer((host, free_port()), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.05})

    @property
    def url(self) -> str:
        return f"http://{self._host}:{self._server.server_port}/hook"

    def _take(self, headers: dict[str, str], body: bytes) -> int:
        """Receive an event and check its signature. Returns the status of the answer."""
        if self.refuses:
            self.refused += 1
            return 500
        id, time_s = headers["webhook-id"], int(headers["webhook-timestamp"])
        self.wrong += bool(self.secret) and headers["webhook-signature"] != signature(
            self.secret, id, time_s, body
        )
        self.got.append(Got(id, json.loads(body)))
        return 200

    def told(self, key: str) -> list[str]:
        """The names of an object's events in the order of their arrival, without repetitions."""
        found = {got.id: got.record for got in self.got if got.body.get("Records")}
        return [one["eventName"] for one in found.values() if one["s3"]["object"]["key"] == key]

    def __enter__(self) -> Hook:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()
