"""The cluster under test: its peers, their CPU time, and the bucket that the bench uses."""

import asyncio
import json
import os
import ssl
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tools.lab.bench.load import Load
from tools.lab.bench.sources import Delete, Heads, S3Heads
from tools.lab.bench.stats import Round
from tools.lab.bench.wire import Endpoint, ask

ASK_S = 10.0
SAME_CPU_S = 1.0  # what a peer may use between its answer and a look into /proc


class BenchError(Exception):
    """The bench, or one of its workloads, cannot go on. The message says why."""


class NobodyAnswersError(BenchError):
    """No peer answers, or none accepts the credentials."""


@dataclass(frozen=True, slots=True)
class Peer:
    """One peer: the addresses that it advertises, and its pid if it is reached at a loopback address."""

    name: str
    endpoint: Endpoint
    pid: int | None
    s3: Endpoint | None = None
    loaded: bool = True
    """Whether an endpoint under load leads to this peer, by whatever host name."""
    id: str = "self"


@dataclass(slots=True)
class Target:
    """A cluster under test. `under_load` are the endpoints that get requests. CPU time is summed over all `peers`."""

    peers: list[Peer]
    under_load: list[Endpoint]
    heads: Heads
    chunk_bytes: int
    version: str

    async def request(self, method: str, path: str, at: int = 0) -> tuple[int, Any]:
        """Send one request outside the measurement, to endpoint number `at` of `under_load`, modulo their count.
        Returns the status and the JSON body, None if the body is not JSON. Raises BenchError only if no valid HTTP
        answer comes within ASK_S."""
        endpoint = self.under_load[at % len(self.under_load)]
        return await _json(self.heads, endpoint, method, path)

    async def make_bucket(self) -> None:
        """Create the bench's bucket. Raises BenchError."""
        status, answer = await self.request("PUT", self.heads.base)
        if status not in (200, 201):
            raise BenchError(f"cannot create the bucket {self.heads.bucket}: {_reason(status, answer)}")

    async def remove_bucket(self, clients: int, deadline_s: float) -> int:
        """Delete every object of the bucket, `clients` at a time, then the bucket. A missing bucket is no error. The
        deletion of an object may take `deadline_s`, any other request ASK_S. Returns how many objects were deleted or
        were gone already. Raises BenchError."""
        total = 0
        while True:
            status, page = await self.request("GET", f"{self.heads.base}/objects?limit=1000", at=total)
            if status == 404:
                return total
            if status != 200:
                raise BenchError(f"cannot list {self.heads.bucket} to empty it: {_reason(status, page)}")
            keys = [str(entry["key"]) for entry in page["objects"]]
            if not keys:
                break
            total += await self._delete(iter(keys), min(clients, len(keys)), deadline_s)
        status, answer = await self.request("DELETE", self.heads.base)
        if status not in (200, 204, 404):
            raise BenchError(f"cannot delete the bucket {self.heads.bucket}: {_reason(status, answer)}")
        return total

    async def _delete(self, keys: Iterator[str], clients: int, deadline_s: float) -> int:
        """Delete these keys with `clients` requests at once, and return how many were deleted or were gone already. A
        key whose request fails is skipped. A request may take `deadline_s`. Raises BenchError if none could be
        deleted."""
        sources = [Delete(self.heads, keys) for _ in range(clients)]
        done = await Load(deadline_s).run(sources, self.spread(clients), None)
        if not done.ops:
            raise BenchError(f"cannot delete objects of {self.heads.bucket}: {dict(done.errors)}")
        return done.ops

    @property
    def s3(self) -> Target:
        """A copy whose load goes to the S3 ports of the peers under load. It cannot make or remove the bucket, which
        needs the HTTP API. Raises BenchError if none of those peers reports an S3 port."""
        ports = [peer.s3 for peer in self.peers if peer.s3 is not None and peer.loaded]
        if not ports:
            raise BenchError("no peer under load reports its S3 port")
        heads = S3Heads(self.heads.bucket, self.heads.access_key, self.heads.secret_key)
        return replace(self, under_load=list(dict.fromkeys(ports)), heads=heads)

    def spread(self, clients: int) -> list[list[Endpoint]]:
        """The endpoints of each client: client i uses endpoint i mod n. A single client uses all of them in turn."""
        if clients == 1:
            return [list(self.under_load)]
        return [[self.under_load[i % len(self.under_load)]] for i in range(clients)]

    async def measure(self, load: Callable[[], Awaitable[Round]]) -> Round:
        """Run one round, and add the CPU time and the reads of all peers, each if it is known for all."""
        before_s, before = await self.cpu_s(), self.reads()
        one = await load()
        after, after_s = self.reads(), await self.cpu_s()
        if before_s is not None and after_s is not None:
            one.cpu_s = after_s - before_s
        if before is not None and after is not None:
            one.read_bytes, one.disk_bytes = after[0] - before[0], after[1] - before[1]
        return one

    def reads(self) -> tuple[int, int] | None:
        """The sums of `reads_of_pid` over all peers; None unless all are processes that this user may inspect."""
        known = [one for peer in self.peers if peer.pid is not None and (one := reads_of_pid(peer.pid))]
        if len(known) < len(self.peers):
            return None
        return sum(read for read, _ in known), sum(from_disk for _, from_disk in known)

    async def cpu_s(self) -> float | None:
        """The CPU seconds that all peers have used so far; None if that of any peer is unknown."""
        used = await asyncio.gather(*(self._cpu_of(peer) for peer in self.peers))
        return None if any(one is None for one in used) else sum(one for one in used if one is not None)

    async def _cpu_of(self, peer: Peer) -> float | None:
        """The CPU seconds that one peer has used. If its answer lacks them, they are read from /proc by its pid. None
        if the peer does not answer, or if neither source has them."""
        try:
            status, node = await _json(self.heads, peer.endpoint, "GET", f"/v1/cluster/nodes/{peer.id}")
        except BenchError:
            return None
        process = node.get("process") if status == 200 and isinstance(node, dict) else None
        if isinstance(process, dict) and isinstance(process.get("cpu_s"), (int, float)):
            return float(process["cpu_s"])
        return cpu_of_pid(peer.pid) if peer.pid is not None else None


def cpu_of_pid(pid: int) -> float | None:
    """The user and system CPU seconds of a process on this machine, as exact as the kernel's clock tick; None if it does
    not exist."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def reads_of_pid(pid: int) -> tuple[int, int] | None:
    """The bytes that a process on this machine has read, and those that the kernel fetched from disks for it; None if
    it cannot be inspected. The first number does not depend on the page cache, but includes what `read` got from
    sockets. The second includes read-ahead."""
    try:
        counts = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    except OSError:
        return None
    return int(counts["rchar"]), int(counts["read_bytes"])


async def find_target(
    urls: Sequence[str],
    access_key: str,
    secret_key: str,
    bucket: str,
    *,
    pinned: bool,
    tls: ssl.SSLContext | None = None,
) -> Target:
    """Find the peers that are alive, not suspect, according to the first of `urls` that gives the cluster's state.

    `bucket`: the name of the bench's bucket, which is not created here. `pinned`: send load only to `urls`. `tls`: the
    context for https; None for http. Raises BenchError if a URL is invalid, no peer is alive, or a living peer does not
    give its own state; NobodyAnswersError if none of `urls` gives the cluster's state.
    """
    heads = Heads(bucket, access_key, secret_key)
    given = [_endpoint(url, tls) for url in urls]
    cluster = await _first_answer(heads, given)
    alive = [
        node for node in cluster.get("nodes", ()) if node.get("state") == "alive" and node.get("api_url")
    ]
    chosen = await _ids_at(heads, given) if pinned else set()
    peers = []
    for node in alive:
        endpoint = _endpoint(str(node["api_url"]), tls)
        member = str(node.get("id") or "self")  # "self" is any of the peers that share an address
        status, own = await _json(heads, endpoint, "GET", f"/v1/cluster/nodes/{member}")
        if status != 200:
            raise BenchError(f"{node.get('name')} does not report its CPU time: {_reason(status, own)}")
        s3 = _endpoint(str(node["s3_url"]), tls) if node.get("s3_url") else None
        loaded = not pinned or endpoint in given or node.get("id") in chosen
        peers.append(Peer(str(node.get("name")), endpoint, _pid(own, endpoint), s3, loaded, member))
    if not peers:
        raise BenchError("the cluster has no peer that is alive")
    return Target(
        peers=peers,
        under_load=given if pinned else list(dict.fromkeys(peer.endpoint for peer in peers)),
        heads=heads,
        chunk_bytes=int(cluster.get("chunk_bytes") or 4 << 20),
        version=str((cluster.get("peer") or {}).get("version") or "unknown"),
    )


async def _ids_at(heads: Heads, endpoints: Sequence[Endpoint]) -> set[str]:
    """The ids of the peers that answer at these endpoints. An endpoint that does not tell its id is left out."""
    ids = set()
    for endpoint in endpoints:
        with suppress(BenchError):
            status, own = await _json(heads, endpoint, "GET", "/v1/cluster/nodes/self")
            if status == 200 and isinstance(own, dict) and "id" in own:
                ids.add(str(own["id"]))
    return ids


async def _first_answer(heads: Heads, endpoints: Sequence[Endpoint]) -> dict[str, Any]:
    """The cluster's state from the first endpoint that gives it. Raises NobodyAnswersError if none does."""
    failures = []
    for endpoint in endpoints:
        try:
            status, cluster = await _json(heads, endpoint, "GET", "/v1/cluster")
        except BenchError as error:
            failures.append(str(error))
            continue
        if status == 200 and isinstance(cluster, dict):
            return cluster
        failures.append(f"{endpoint.header}: {_reason(status, cluster)}")
    raise NobodyAnswersError("no peer answers: " + "; ".join(failures))


async def _json(heads: Heads, endpoint: Endpoint, method: str, path: str) -> tuple[int, Any]:
    """Send one request. Returns the status and the JSON body, None if the body is not JSON. Raises BenchError if no
    valid HTTP answer comes within ASK_S."""
    head = f"{method} {path}".encode() + heads.after_key(endpoint, 0 if method == "PUT" else None)
    try:
        status, answer = await ask(endpoint, [head], ASK_S)
    except OSError as error:
        raise BenchError(f"{endpoint.header}: {str(error) or 'no answer in time'}") from None
    try:
        return status, json.loads(answer) if answer else None
    except ValueError:
        return status, None


def _endpoint(url: str, tls: ssl.SSLContext | None) -> Endpoint:
    """Parse a URL: `http://host[:port]`, or `https://host[:port]` if `tls` is given. Raises BenchError for another
    scheme, a path, or a bad host or port."""
    try:
        return Endpoint.of(url, tls)
    except ValueError as error:
        raise BenchError(str(error)) from None


def _pid(node: Any, endpoint: Endpoint) -> int | None:
    """The pid in a peer's JSON `node` if `endpoint` is 127.0.0.1, ::1 or localhost; otherwise None. The pid of a peer
    elsewhere would be that of some other process here. So would that of one in a container, which its CPU time shows."""
    process = node.get("process") if isinstance(node, dict) else None
    if endpoint.host not in ("127.0.0.1", "::1", "localhost") or not isinstance(process, dict):
        return None
    pid, told_s = process.get("pid"), process.get("cpu_s")
    if not isinstance(pid, int) or (used_s := cpu_of_pid(pid)) is None:
        return None
    return None if isinstance(told_s, (int, float)) and abs(used_s - told_s) > SAME_CPU_S else pid


def _reason(status: int, answer: Any) -> str:
    """Why a request failed: the status of the answer, and the message if it has one."""
    error = answer.get("error") if isinstance(answer, dict) else None
    message = error.get("message") if isinstance(error, dict) else None
    return f"status {status}{f', {message}' if message else ''}"
