"""A bucket with links, on virtual time. Each peer runs the sweep's rules for links and shared folders."""

import asyncio
import json
from contextvars import Context
from urllib.parse import urlsplit

from peer.base.jobs.workers import Workers
from peer.identity.access.shared_folders import SharedFolders
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.sweep import Sweep
from peer.objects.heads import ENABLED
from peer.replication import meta
from tests.support.dav.inside import InsideDav
from tests.support.objects.world import Body
from tests.support.s3.inside import request_of, signed

ENDED = 410


class Box(InsideDav):
    def __init__(self, versions: bool, peers: int = 1) -> None:
        super().__init__(peers)
        self.s3.loop.limit_s = 86_400
        if versions:
            self.box = self.run(self.objects.buckets.set_versioning("box", ENABLED))
        self.sweeps = [self.run(self.start_sweep(at)) for at in range(peers)]

    async def start_sweep(self, at: int) -> Sweep:
        peer, context = self.world.peers[at], self.contexts[at]
        folders = SharedFolders(context.objects, peer.replica, context.accounts)
        rule = context.gate.share_ids.sweep_rule(context.accounts)
        sweep = Sweep(peer.replica, peer.rows, [rule], urgent=folders.jobs)
        Workers(peer.env, meta.Notes(peer.env, peer.rows), peer.replica.throttle).add(sweep)
        return sweep

    def wait(self, minutes: float) -> None:
        self.run(asyncio.sleep(60 * minutes))
        assert not any(sweep.last_error for sweep in self.sweeps)

    async def over_s3(self, method: str, path: str, body: bytes = b"", **headers: str):
        """As Ann."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        sent = request_of(
            method, path, signed(method, path, headers, body, self.s3.date, *self.key.split(":")), body
        )
        return await asyncio.create_task(self.s3._send(sent, True), context=Context())

    def store(self, key: str, data: bytes):
        return self.objects.put("box", key.encode(), Body(data), size=len(data), content_type="a/b")

    def put(self, key: str, data: bytes = b"old") -> str:
        self.run(asyncio.sleep(0.01))
        return self.run(self.store(key, data)).version

    def delete(self, *keys: str, version: str | None = None) -> str | None:
        self.run(asyncio.sleep(0.01))
        deleted = [self.run(self.objects.delete("box", key.encode(), version=version)) for key in keys]
        return deleted[0].version

    def api(self, method: str, path: str, body: object = None, **more):
        sent = b"" if body is None else json.dumps(body).encode()
        return self.ask(method, path, sent, authorization=f"Bearer {more.pop('key', self.key)}", **more)

    def copy(self, key: str, to_key: str, verb: str = "copy", **more) -> None:
        answer = self.api("POST", f"/v1/buckets/box/{verb}", {"key": key, "to_key": to_key, **more})
        assert answer.status == 200, answer

    def share(self, name: str, **more) -> str:
        """Return the path of a link."""
        body = {"bucket": "box", "prefix" if name.endswith("/") else "key": name, **more}
        answer = self.api("POST", "/v1/shares", body)
        assert answer.status == 201, answer
        return urlsplit(json.loads(answer.body)["url"]).path

    def old_link(self, name: str) -> str:
        """A link without an id, as earlier versions and their backups have them."""
        target = LinkTarget(self.box, name.encode(), name.endswith("/"))
        return f"/s/{self.accounts.links.token_of(self.run(self.accounts.links.create(self.ann.id, target)))}"

    def opens(self, link: str, name: str = "") -> bytes | int:
        answer = self.ask("GET", f"{link}/{name}" if name else link, key="")
        return answer.body if answer.status == 200 else answer.status

    def names(self) -> list[str]:
        entries = self.run(self.objects.versions("box")).entries
        return [one.key.decode() for one in entries if one.latest and not one.head.is_marker]
