"""The real side of the model test: peers, their disks and their clock, reached through HTTP and the commands."""

import base64
import hashlib
import http.client
import json
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import quote, urlencode

import pyrage

from peer.base import sigv4
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster import held_moves
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.dav.client import headers_of
from tests.support.model.reference import OPERATORS, Sender, User
from tests.support.waiting import DEADLINE_S, pause, wait_until

BEHIND_DAYS = 300
"""The peers' clock begins so far back, because the commands run on the real one, and refuse times of the future."""
MASTER_KEY = "5a" * 32


def md5(data: bytes) -> str:
    return base64.b64encode(hashlib.md5(data).digest()).decode()


CLIENT_KEY = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": base64.b64encode(b"k" * 32).decode(),
    "x-amz-server-side-encryption-customer-key-md5": md5(b"k" * 32),
}


class GatewayCluster(ClusterWorld):
    """All requests go to one peer, the gateway, because a change of an account takes seconds to reach the others."""

    def __init__(self, atoll: Atoll, peers: int) -> None:
        self.chunk_bytes = (64 if peers == 1 else 260) << 10  # only chunks above 256 KiB are coded
        super().__init__(
            atoll.home / "disks",
            peers,
            replicas=peers,
            options=["--chunk-size", f"{self.chunk_bytes >> 10}KiB"],
            environment={
                "ATOLL_ENCRYPTION_KEY": MASTER_KEY,
                "ATOLL_GARBAGE_AFTER": "500ms",
                held_moves.VARIABLE: str(atoll.home),
            },
        )
        self.home, self._atoll, self.peers = atoll.home, atoll, range(peers)
        self.day = self.gateway = 0
        self.is_impatient = self.is_cutting = False
        self.target, self.identity = self.home / "backup", self.home / "backup.key"
        identity = pyrage.x25519.Identity.generate()
        self.identity.write_text(str(identity))
        self.recipient = str(identity.to_public())
        self._connections: dict[int, http.client.HTTPConnection] = {}

    def command(self, index: int) -> list[str]:
        python, _, _, *arguments = super().command(index)
        return [python, "-m", "tests.support.model.peer", str((self.day - BEHIND_DAYS) * 86_400), *arguments]

    def now(self, days: int = 0) -> datetime:
        return datetime.now(UTC) + timedelta(self.day + days - BEHIND_DAYS)

    def day_of(self, moment: str) -> int:
        return self.day + round((datetime.fromisoformat(moment) - self.now()) / timedelta(1))

    @property
    def is_whole(self) -> bool:
        return all(map(self.running, self.peers))

    def forget_connections(self) -> None:
        super().forget_connections()
        self._credentials = None
        while self._connections:
            self._connections.popitem()[1].close()

    def start_all(self) -> None:
        super().start_all()
        assert self.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}').status == 200

    def start_again(self) -> None:
        self.forget_connections()
        super().start_again()
        self.wait_all_alive()
        wait_until(lambda: self.json_of("/v1/usage?all=true").get("complete"), "usage is counted")

    def save(self, name: str) -> None:
        self.close()
        _copy(self.layout.data, self.home / name)

    def load(self, name: str) -> None:
        self.close()
        _copy(self.home / name, self.layout.data)
        self.start_again()

    @contextmanager
    def replaced(self) -> Iterator[Sender]:
        """Kill the peers, and run an empty cluster for the time of the block. Yields its root key."""
        self.save("lost")
        shutil.rmtree(self.layout.data)
        self.start_all()
        yield Sender(User("root", OPERATORS), self.credentials)
        self.load("lost")

    @contextmanager
    def impatient(self) -> Iterator[None]:
        """Take 503 for an answer."""
        self.is_impatient = True
        try:
            yield
        finally:
            self.is_impatient = False

    def run_worker(self, name: str) -> None:
        """Wait for a pass that begins now, on all peers."""

        def workers() -> list[dict]:
            every = self.json_of("/v1/cluster/workers", peer=self.gateway)["workers"]
            return [one for one in every if one["worker"] == name]

        def is_done(worker: dict) -> bool:
            return worker["state"] == "idle" and worker["detail"]["passes"] > before.get(
                worker["node"]["id"], 0
            )

        before = {one["node"]["id"]: one["detail"]["passes"] for one in workers()}
        self.call("POST", f"/v1/cluster/workers/{name}/start", peer=self.gateway)
        wait_until(lambda: all(map(is_done, workers())), f"a pass of {name}")

    # --- the ways in

    def api(self, sender: Sender, method: str, path: str, body=None, headers=(), **query) -> Answer:
        headers = dict(headers) | _agent(sender)
        if sender.credentials:
            headers["Authorization"] = "Bearer {}:{}".format(*sender.credentials)
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        path += f"?{urlencode(query)}" if query else ""
        return self._send(self.place(self.gateway).api_port, method, path, body, headers)

    def dav(self, sender: Sender, method: str, name: str, body=b"", headers=()) -> Answer:
        headers = headers_of(":".join(sender.credentials), dict(headers) | _agent(sender))
        return self._send(self.place(self.gateway).api_port, method, f"/dav/{name}", body, headers)

    def s3(self, sender: Sender, method: str, path: str, body=b"", headers=(), **query) -> Answer:
        port = self.place(self.gateway).port
        headers = {
            "host": f"127.0.0.1:{port}",
            **dict(headers),
            **({"content-md5": md5(body)} if body else {}),
        }
        text = urlencode(sorted(query.items()), quote_via=quote)
        if sender.credentials:
            date = f"{self.now():%Y%m%dT%H%M%SZ}"
            access, secret, *token = sender.credentials
            service, digest = "sts" if path == "/" else "s3", hashlib.sha256(body).hexdigest()
            headers |= {"x-amz-date": date, "x-amz-content-sha256": digest}
            headers |= {"x-amz-security-token": token[0]} if token else {}
            names, scope = ";".join(sorted(headers)), f"{date[:8]}/us-east-1/{service}/aws4_request"
            lines = [f"{name}:{headers[name]}" for name in sorted(headers)]
            request = "\n".join([method, path, text, *lines, "", names, digest])
            key = sigv4.signing_key(secret, date[:8], "us-east-1", service)
            signature = sigv4.signature_of(key, sigv4.text_to_sign(date, scope, request))
            headers["authorization"] = (
                f"{sigv4.V4} Credential={access}/{scope},SignedHeaders={names},Signature={signature}"
            )
        return self._send(port, method, f"{path}?{text}" if text else path, body, headers | _agent(sender))

    def cli(self, sender: Sender | None, *words: object) -> Ran:
        if sender:
            access, secret = sender.credentials or ("nobody", "no-secret")
            keys = self.home / "keys.json"
            keys.write_text(json.dumps({"access_key": access, "secret_key": secret}))
            words += ("--endpoint", self.api_url(self.gateway), "--credentials-file", keys)
            words += ("--patience", 0 if self.is_cutting else 60)
        return self._atoll(*map(str, words))

    def _send(self, port: int, method: str, path: str, body: bytes | None, headers: dict) -> Answer:
        """Repeats a request of which a busy peer says that it has changed nothing."""
        began_s = time.monotonic()
        if port not in self._connections:
            self._connections[port] = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)
        connection = self._connections[port]
        while True:
            was_idle = connection.sock is not None
            try:
                connection.request(method, path, body, headers)
                response = connection.getresponse()
            except ConnectionError:
                connection.close()
                if was_idle:
                    continue
                raise
            fields = {name.lower(): value for name, value in response.getheaders()}
            answer = Answer(response.status, fields, response.read())
            if answer.status == 503 and self.is_impatient:
                return answer
            if answer.status != 503 or b"OutcomeUnknown" in answer.body or time.monotonic() > began_s + 60:
                is_over_quota = answer.status == 507 and path.startswith("/dav/")
                assert answer.status < 500 or is_over_quota, f"success: {method} {path} got {answer}"
                return answer
            pause(began_s)


def _agent(sender: Sender) -> dict[str, str]:
    """The Denies of the test spare clerks by this header."""
    return {"User-Agent": sender.user.name if sender.user else "guest"}


def _copy(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("ballast"))
