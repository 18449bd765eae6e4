"""The API ports of a cluster on virtual time, without processes or sockets. Ann has the bucket `box`."""

import asyncio
import contextvars
from http.client import HTTPResponse
from io import BytesIO
from types import SimpleNamespace
from typing import Any

from peer.gateway.api.context import ApiContext
from peer.gateway.api.server import ApiServer
from peer.gateway.http.protocol import HttpServer
from peer.identity.accounts.records import User
from peer.identity.accounts.users import NewUser
from peer.objects.callers import acting_for
from peer.services.moves.service import Mover
from tests.support.accounts.world import accounts_of
from tests.support.bare_parts import bare_objects
from tests.support.dav.client import Answer, headers_of, target_of
from tests.support.replication.chunks import Store
from tests.support.s3.inside import SimS3, exchange, request_of

HOST = "127.0.0.1:7401"
_ABSENT = """targets alerts backups backup_setup cluster workers ring rotation events lookup journal cluster_journal
history metrics"""


class InsideDav:
    """`objects`, `accounts` and `s3` are those of the first peer. `run` runs a coroutine with all rights."""

    def __init__(self, peers: int = 1) -> None:
        self.s3 = SimS3(peers=peers, has_quotas=True)
        self.world, self.run, self.close = self.s3.world, self.s3.run, self.s3.close
        self.contexts: list[ApiContext] = []
        self.ports: list[HttpServer] = []
        for store in self.s3.stores:
            self.run(self._open(store))
        self.objects, self.accounts = self.contexts[0].objects, self.contexts[0].accounts
        self.ann, self.key = self.user("ann")
        self.box = self.bucket("box")

    async def _open(self, store: Store) -> None:
        peer = store.peer
        objects, accounts = self.s3.objects, self.s3.accounts
        if self.ports:
            accounts = accounts_of(peer)
            objects = bare_objects(peer.replica, store.chunks, store.pool, quotas=accounts.quotas)
        mover = Mover(peer.replica, peer.rows, objects, accounts, on_file=lambda *_: None)
        peer.env.spawn(mover.watch())
        others: Any = dict.fromkeys(_ABSENT.split()) | {
            "endpoints": SimpleNamespace(origins=[f"http://{HOST}"])
        }
        context = ApiContext(objects=objects, accounts=accounts, replica=peer.replica, mover=mover, **others)
        server = ApiServer(context)
        self.contexts.append(context)
        self.ports.append(HttpServer(server.handle, server._refuse, access_log=None))

    def user(self, name: str) -> tuple[User, str]:
        """A new user in a new tenant, and their ACCESS:SECRET."""
        user = self.run(self.accounts.users.create(NewUser(name)))
        return user, self.key_of(user)

    def key_of(self, user: User, **options: Any) -> str:
        key, secret = self.run(self.accounts.keys.create(user.id, **options))
        return f"{key.id}:{secret}"

    def bucket(self, name: str, owner: User | None = None) -> Any:
        async def create() -> Any:
            with acting_for((owner or self.ann).tenant):
                await self.objects.buckets.create(name, shards=1)
            return await self.objects.buckets.find(name)

        return self.run(create())

    def ask(self, method: str, path: str, body: bytes = b"", **more: Any) -> Answer:
        """Run `request` to its end."""
        return self.run(self.request(method, path, body, **more))

    async def request(self, method: str, path: str, body: bytes = b"", *, at: int = 0, **more: Any) -> Answer:
        """Send a request to peer `at`. Paths and headers are as in `client`; `key` replaces Ann's."""
        if stays := method == "MOVE":  # its result is kept for a client that has closed its side
            more["connection"] = "close"
        sending = exchange(self.ports[at], self.encoded(method, path, body, **more), not stays, within_s=3600)
        received = await asyncio.create_task(
            sending, context=contextvars.Context()
        )  # without the rights of `run`
        socket: Any = SimpleNamespace(makefile=lambda _: BytesIO(received))
        response = HTTPResponse(socket, method=method)
        response.begin()
        return Answer.of(response)

    def encoded(
        self, method: str, path: str, body: bytes = b"", *, key: str | None = None, **headers: str
    ) -> bytes:
        sent = {"host": HOST} | headers_of(self.key if key is None else key, headers)
        if "transfer-encoding" not in sent:
            sent.setdefault("content-length", str(len(body)))
        return request_of(method, target_of(path), sent, body)
