"""A real S3 server for the tests of other programs: `with Server() as server`. See docs/testing.md.

The peers run below a supervisor process, `tools.dev.supervisor`, which describes the protocol. The caller's
process imports none of the server's packages, because it may have its own of the same names.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Self

from atoll import __main__ as _entry

__all__ = ["Server"]

_MAX_PEERS = 5  # in a larger ring not all peers vote, so a majority of them may not become ready
_ANSWER_S = 120.0
_STOP_S = 30.0
_KILL_S = 30.0
_LOG_TAIL_BYTES = 4096


class Server:
    """An empty cluster in a temporary folder. It runs during the `with` block, and then leaves nothing behind.

    `peers` is the number of peers, from 1 to 5. If a peer cannot start, the whole server stops, and RuntimeError gives the
    reason and the end of the log.
    """

    def __init__(self, *, peers: int = 1) -> None:
        _check_number("peers", peers, 1, _MAX_PEERS)
        self._peers = peers
        self._supervisor: _Supervisor | None = None
        self._access: dict[str, str] = {}

    def __enter__(self) -> Self:
        if sys.platform != "linux":
            raise RuntimeError("Atoll's server needs Linux: run these tests in a container or in WSL 2")
        if self._supervisor is not None:
            raise RuntimeError("this server is running already: create another Server()")
        supervisor = _Supervisor()
        self._access = supervisor.ask("create", self._peers)
        self._supervisor = supervisor
        return self

    def __exit__(self, *exception: object) -> None:
        supervisor, self._supervisor = self._supervisor, None
        if supervisor is not None:
            supervisor.close()

    @property
    def endpoint_url(self) -> str:
        """The S3 address, which all running peers share. It refuses connections while none runs."""
        return self._get("endpoint_url")

    @property
    def api_url(self) -> str:
        """The address for `atoll.Client` and the HTTP API. The peers share it like `endpoint_url`."""
        return self._get("api_url")

    @property
    def access_key(self) -> str:
        """The access key with which clients authenticate."""
        return self._get("access_key")

    @property
    def secret_key(self) -> str:
        """The secret key that belongs to `access_key`."""
        return self._get("secret_key")

    def client(self) -> Any:
        """Return a new boto3 S3 client. It ignores `~/.aws`, and the variables for AWS and for proxies."""
        import boto3
        from botocore.config import Config
        from botocore.session import Session

        # botocore.configprovider documents a setting as (config key, variable, default, conversion).
        settings = {name: (None, None, *setting[2:]) for name, setting in Session.SESSION_VARIABLES.items()}
        settings["config_file"] = settings["credentials_file"] = (None, None, os.devnull, None)
        return boto3.Session(botocore_session=Session(settings)).client(
            "s3",
            endpoint_url=self.endpoint_url,
            aws_access_key_id=self.access_key,
            aws_secret_access_key=self.secret_key,
            region_name="us-east-1",
            config=Config(proxies={}, signature_version="s3v4"),
        )

    def kill(self, peer: int, /) -> None:
        """Kill a peer with SIGKILL, unless it is dead already, and wait until it has ended. The first peer is 0."""
        self._control("kill", peer)

    def start(self, peer: int, /) -> None:
        """Restart a peer with its data, unless it is running. If a majority of the peers is running afterwards, wait until
        all running peers are ready."""
        self._control("start", peer)

    def _control(self, verb: str, peer: int) -> None:
        _check_number("the peer", peer, 0, self._peers - 1)
        self._running().ask(verb, peer)

    def _get(self, name: str) -> str:
        if not self._access:
            self._running()
        return self._access[name]

    def _running(self) -> _Supervisor:
        if self._supervisor is None:
            raise RuntimeError("the server is not running: use it inside `with Server() as server:`")
        return self._supervisor


class _Supervisor:
    """The supervisor's process, as its parent sees it."""

    def __init__(self) -> None:
        self._owner_pid = os.getpid()
        self._lock = threading.Lock()
        # The supervisor creates it, so that it never exists without a process that will delete it.
        self._folder = Path(tempfile.gettempdir(), f"atoll-test-{os.urandom(8).hex()}")
        python = [sys.executable, "-P", "-W", "ignore"]
        self._link, other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with other_end, ExitStack() as stack:
            stack.enter_context(self._link).settimeout(_ANSWER_S)
            self._log = stack.enter_context(tempfile.TemporaryFile("a+b"))
            self._process = subprocess.Popen(
                [*python, _entry.__file__, _entry.FOR_TESTING, str(self._owner_pid), str(self._folder)],
                stdin=other_end.fileno(),
                stdout=self._log,
                stderr=self._log,
                env=_environment(),
                start_new_session=True,  # it must survive a signal to the tests' process group, to clean up
            )
            stack.callback(self._stop)
            self._cleanup = stack.pop_all()

    def ask(self, verb: str, number: int) -> dict[str, str]:
        if os.getpid() != self._owner_pid:
            raise RuntimeError("only the process that started the server can kill and start its peers")
        with self._lock, ExitStack() as on_failure:
            if self._log.closed:
                raise RuntimeError("the server has stopped after an earlier error: create another Server()")
            on_failure.callback(self.close)  # also at Ctrl-C: the late answer would be taken for the next one
            answer = self._exchange(f"{verb} {number}")
            if "error" in answer:
                raise RuntimeError(f"Atoll's test server failed: {answer['error']}{self._log_tail()}")
            on_failure.pop_all()
            return answer

    def close(self) -> None:
        if os.getpid() == self._owner_pid:  # a forked child may leave the `with` block, too
            self._cleanup.close()

    def _exchange(self, request: str) -> dict[str, str]:
        try:
            self._link.send(request.encode(), socket.MSG_NOSIGNAL)
            return dict(json.loads(self._link.recv(1 << 16)))
        except TimeoutError:
            return {"error": f"it is not ready after {_ANSWER_S:g} s"}
        except ConnectionError, ValueError:
            return {"error": "its supervisor process has ended"}

    def _log_tail(self) -> str:
        log = self._log.fileno()
        tail = os.pread(log, _LOG_TAIL_BYTES, max(os.fstat(log).st_size - _LOG_TAIL_BYTES, 0))
        return f"\nThe end of its log:\n{tail.decode(errors='replace')}" if tail else ""

    def _stop(self) -> None:
        self._link.shutdown(socket.SHUT_RDWR)  # unlike `close`, this works while a forked child has a copy
        try:
            self._process.wait(_STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()  # the peers die with it
            self._process.wait(_KILL_S)
        with suppress(FileNotFoundError):  # it is left only if the supervisor was killed
            shutil.rmtree(self._folder)


def _environment() -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("ATOLL_")}
    master_key = {"ATOLL_ENCRYPTION_KEY": os.urandom(32).hex()}  # so every bucket is encrypted, as on AWS
    # These peers call nobody over TLS, and aiohttp would spend a tenth of the start on loading certificates.
    return inherited | master_key | {"SSL_CERT_FILE": os.devnull}


def _check_number(name: str, value: object, least: int, most: int) -> None:
    if isinstance(value, bool) or not isinstance(value, int):
        raise TypeError(f"{name} must be an integer, not {value!r}")
    if not least <= value <= most:
        raise ValueError(f"{name} must be between {least} and {most}, not {value}")
