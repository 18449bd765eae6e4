"""What systemd would hear of a process (sd_notify)."""

import socket
from pathlib import Path


class Listener:
    """The supervisor's socket."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(path))
        self._socket.setblocking(False)
        self.told: list[dict[str, str]] = []

    def hear(self) -> list[dict[str, str]]:
        """All datagrams received so far."""
        while True:
            try:
                datagram = self._socket.recv(65536).decode()
            except BlockingIOError:
                return self.told
            self.told.append(dict(line.split("=", 1) for line in datagram.splitlines()))

    def values(self, name: str) -> list[str]:
        return [one[name] for one in self.hear() if name in one]

    def close(self) -> None:
        self._socket.close()
