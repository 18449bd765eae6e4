"""Goal (PULSE-4): a request outlasts its deadline while the peer says that disks are waking, and only then."""

import json
import threading
from contextlib import nullcontext, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from atoll.client import Unavailable
from atoll.client.protocol import pulse, wire


@pytest.mark.parametrize("waking", [True, False])
def test_a_request_waits_while_disks_wake(kind: Any, waking: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wire, "SILENCE_S", 1.5 if waking else 0.5)
    monkeypatch.setattr(pulse, "AGAIN_S", 0.1)
    ended, asked = threading.Event(), []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path != "/health":
                asked.append(self.path)
                ended.wait(2.0 if waking else 60)
            body = json.dumps({"waking": waking, "buckets": []}).encode()
            with suppress(ConnectionError):
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        url = f"http://127.0.0.1:{server.server_port}"
        try:
            with (
                kind([url], access_key="a", secret_key="s", pin=True, patience_s=0) as client,
                nullcontext() if waking else pytest.raises(Unavailable),
            ):
                assert list(client.buckets()) == []
        finally:
            ended.set()
            server.shutdown()
    assert len(asked) == 1
