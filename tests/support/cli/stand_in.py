"""A stand-in for `atoll peer` in tests of starting and stopping peers. It has the files, ports and signals of a peer, but no
storage.

Run it with `python -m tests.support.cli.stand_in DIR PORT MODE`. MODE `stubborn` ignores SIGTERM, `broken` exits at once,
`late` is ready only when DIR/go exists, `unadmitted` exits as a peer that could not join until DIR/go exists, and
`good` does none of this. It imports nothing of Atoll, so that it starts fast.
"""

import fcntl
import http.server
import json
import os
import signal
import sys
from pathlib import Path


class Handler(http.server.BaseHTTPRequestHandler):
    directory = Path()
    late = False

    def do_GET(self) -> None:
        waiting = self.late and not (self.directory / "go").exists()
        ready = self.path != "/ready" or not waiting
        reasons = [] if ready else [{"code": "Joining", "message": "joining the ring"}]
        body = json.dumps({"ready": ready, "reasons": reasons}).encode()
        self.send_response(200 if ready else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def be_peer(directory: Path, port: int, mode: str) -> None:
    """Behave like a peer as far as `atoll dev` can see. `mode` is one of its faults, or empty."""
    if mode == "broken":
        sys.exit("atoll: no space left for a peer")
    if mode == "unadmitted" and not (directory / "go").exists():
        print("atoll: no seed admitted this peer")
        sys.exit(5)
    signal.signal(signal.SIGTERM, signal.SIG_IGN if mode == "stubborn" else lambda *_: os._exit(0))
    directory.mkdir(exist_ok=True)
    fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)  # the lock that a peer takes
    Handler.directory, Handler.late = directory, mode == "late"
    server = http.server.ThreadingHTTPServer(("127.0.0.1", port + 1), Handler)
    for name, content in (
        ("peer.json", "{}"),
        ("cluster.key", "00" * 32),
        ("root.json", '{"access_key": "AK", "secret_key": "SK"}'),
        ("peer.pid", f"{os.getpid()}\n"),
    ):
        (directory / name).write_text(content)
    server.serve_forever()


if __name__ == "__main__":
    be_peer(Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
