"""Other people's uploads, which keep the queues of an `Internet` full."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.support.network.internet import Internet

PORT = 7600
SINK = """
import socket, sys
with socket.create_server((sys.argv[1], int(sys.argv[2]))) as server:
    print(flush=True)
    with server.accept()[0] as sock:
        while sock.recv(1 << 20): pass
"""
SOURCE = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2]))) as sock:
    while True: sock.sendall(bytes(1 << 16))
"""


@contextmanager
def uploads(net: Internet, *ways: tuple[int, int]) -> Iterator[None]:
    """One endless TCP stream for each (from home, to home)."""
    with ExitStack() as stack:
        for number, (source, target) in enumerate(ways):
            for home, program in ((target, SINK), (source, SOURCE)):
                command = [sys.executable, "-ISc", program, net.address(target), str(PORT + number)]
                process = subprocess.Popen([*net.within(home), *command], stdout=subprocess.PIPE)
                stack.enter_context(process)
                stack.callback(process.kill)
                if program == SINK:
                    process.stdout.readline()
        yield
