"""Keeps unit tests without sockets and processes, and fixes their random bytes."""

import os
import random
import secrets
import socket
import subprocess

import pytest


@pytest.fixture(autouse=True)
def no_sockets_and_no_processes():
    def refuse(*arguments, **more):
        pytest.fail("this test uses a socket or a process: it belongs in tests/cluster")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket.socket, "bind", refuse)
        patch.setattr(socket.socket, "connect", refuse)
        patch.setattr(subprocess.Popen, "__init__", refuse)
        patch.setattr(os, "fork", refuse)
        draw = random.Random(random.random()).randbytes
        patch.setattr(os, "urandom", draw)
        patch.setattr(secrets, "token_bytes", draw)
        yield
