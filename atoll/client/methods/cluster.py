"""The cluster, its peers and the ring: the operations of both clients. No I/O."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from atoll.client.methods.operations import Operation
from atoll.client.model import ClusterInfo, NodeInfo
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Headers, Steps, directly, given, having, read, send
from atoll.client.protocol.core import SIDE_PATIENCE_S, Core
from atoll.client.protocol.peers import normal_url
from atoll.client.protocol.wire import Repeat, Request, parse_json
from atoll.errors import AtollError, Denied, Invalid, NotFound


class ClusterOperations:
    """What a client can ask about the cluster, and change in it."""

    _core: Core

    @Operation
    def cluster(self) -> Steps[ClusterInfo]:
        """Return the state of the cluster, as one peer sees it. For operators and viewers. Also updates the client's list
        of peers, unless it is pinned."""
        info: ClusterInfo = yield cluster()
        self._core.learn(info)
        return info

    @Operation
    def health(self) -> Call[str]:
        """Return the health of the cluster: "healthy", "degraded" or "unavailable". Needs no credentials."""

        def parse(status: int, headers: Headers, body: bytes) -> str:
            """Read the verdict. If the answer has none, status 503 means "unavailable", and 200 "healthy"."""
            answer = parse_json(body, "health")
            return str(answer.get("verdict") or ("unavailable" if status == 503 else "healthy"))

        return Call(
            Request("GET", "/health/cluster", "health", Repeat.FREELY), parse, ok=(200, 503), learns=False
        )

    @Operation
    def ready(self) -> Call[Sequence[str]]:
        """Return the reasons why the answering peer is not ready for clients, or an empty list if it is ready. Needs no
        credentials."""

        def parse(status: int, headers: Headers, body: bytes) -> list[str]:
            """Return [] for status 200, else the peer's reasons, or a placeholder if it gives none."""
            answer = parse_json(body, "ready")
            return (
                []
                if status == 200
                else [str(why) for why in answer.get("reasons") or ["it does not say why"]]
            )

        return Call(Request("GET", "/ready", "ready", Repeat.FREELY), parse, ok=(200, 503), learns=False)

    @Operation
    def members(self, *, brief: bool = False) -> Steps[Sequence[NodeInfo]]:
        """List every peer with its address, and whether it is alive; a suspect counts as alive. All peers that one `atoll
        serve` runs share a single entry. Open to all users. With `brief`, the request is tried at most once at each known
        peer, which has two seconds to answer."""
        found: ClusterInfo = yield members(0.0 if brief else None)
        return found.nodes

    @Operation
    def nodes(self) -> Call[Sequence[NodeInfo]]:
        """List every peer with all details, as the answering peer sees it. For operators and viewers."""

        def parse(answer: Mapping[str, Any]) -> list[NodeInfo]:
            """Read the peers from the answer."""
            return [NodeInfo.from_json(entry) for entry in answer.get("nodes", ())]

        return read("/v1/cluster/nodes", "nodes", parse)

    @Operation
    def node(self, name: str) -> Call[NodeInfo]:
        """Return one peer, by id, name or "self" (the peer that answers), with figures of its process. Raises NotFound."""
        return read(f"/v1/cluster/nodes/{quote(name, safe='')}", f"node {name}", NodeInfo.from_json)

    @Operation
    def ring(self) -> Call[dict[str, Any]]:
        """Return the ring, in the JSON of the API: epoch, members, and the owners of every partition."""
        return read("/v1/cluster/ring", "ring", dict[str, Any])

    @Operation
    def lookup(
        self, bucket: str, key: str | None = None, *, chunks: bool = False, after: int = 0
    ) -> Call[dict[str, Any]]:
        """Return the partition and the owners of an object name, in the JSON of the API. For operators.

        Without `key`, the bucket's first shard is looked up. With `key` and `chunks`, the result also covers up to 100 of
        the object's chunks, beginning with chunk number `after`.
        """
        return lookup(bucket, key, chunks_from=after if chunks else None)

    @Operation
    def epochs(self) -> Call[dict[str, Any]]:
        """Return the latest epochs of the ring that the answering peer has used, oldest first, in the JSON of the API."""
        return read("/v1/cluster/epochs", "epochs", dict[str, Any])

    @Operation
    def encryption(self, *, new_buckets: bool | None = None) -> Call[dict[str, Any]]:
        """Return whether new buckets are encrypted, with which master key, and which peers have that key, in the JSON of
        the API.

        If `new_buckets` is given, that setting is changed first. Turning it on raises Conflict if a peer that answers lacks
        the newest master key. Any change raises Unavailable if no peer has a master key.
        """
        path, what = "/v1/cluster/encryption", "encryption"
        if new_buckets is None:
            return read(path, what, dict[str, Any])
        body = {"new_buckets": new_buckets}
        return send("POST", path, what, body, dict[str, Any], trace=having(path, body))

    @Operation
    def rotate_cluster_key(self, *, plan: bool = False, start: str = "") -> Call[dict[str, Any]]:
        """Switch to the cluster key that comes first in the peers' key files, and encrypt the stored secrets with that key.

        As long as the result has a `next`, call the method again with that value as `start`. With `plan`, the peers only
        read their key files. Raises Conflict if the files have no new key, or differ.
        """
        path, what = "/v1/cluster/key/rotate", "replace the cluster key"
        body = {"plan": plan, "start": start}
        return send(
            "POST", path, what, body, dict[str, Any], Repeat.SAME_RESULT, silence_s=wire.RING_SILENCE_S
        )

    @Operation
    def rotate_master(self) -> Call[int]:
        """Encrypt the keys of all buckets with the newest master key. Older master keys are not needed after that.
        Returns the number of keys that were changed. Raises Conflict if a peer that answers lacks the newest master
        key, and Unavailable if no peer has any."""
        path, what = "/v1/cluster/encryption/rotate", "rotate the master key"
        return send(
            "POST",
            path,
            what,
            None,
            lambda answer: int(answer["sealed"]),
            Repeat.SAME_RESULT,
            silence_s=wire.STREAM_SILENCE_S,
        )

    @Operation
    def workers(self) -> Call[dict[str, Any]]:
        """Return the background workers of the peers that answer, in the JSON of the API."""
        return read("/v1/cluster/workers", "workers", dict[str, Any])

    @Operation
    def damaged(
        self, *, after: str | None = None, limit: int = 1000
    ) -> Call[tuple[list[dict[str, Any]], str | None]]:
        """Return one page of the objects whose bytes are lost, and a cursor. Pass the cursor as `after` to get the next
        page. On the last page, the cursor is None. Each entry has `bucket`, `key` and `version`. A page may be empty
        although more follow. For operators."""
        path = "/v1/cluster/damaged" + wire.query({"after": after, "limit": limit})
        return read(path, "damaged objects", lambda answer: (list(answer["objects"]), answer.get("next")))

    @Operation
    def views(self) -> Call[dict[str, Any]]:
        """Return which peers each peer believes to be alive, in the JSON of the API."""
        return read("/v1/cluster/views", "views", dict[str, Any])

    @Operation
    def log(self, limit: int = 1000) -> Call[dict[str, Any]]:
        """Return the newest `limit` journal entries (1 to 1000) of the peers that answer. `events` holds them, oldest
        first. `failed` names the peers whose entries are missing. Only operators see entries about mails."""
        return read(f"/v1/cluster/log?limit={limit}", "log", dict[str, Any])

    @Operation
    def trace(
        self, *, errors: bool = False, bucket: str = "", user: str = "", key: str = "", after: str = ""
    ) -> Steps[dict[str, Any]]:
        """Return the requests that all peers have answered since the previous call, in the JSON of the API. For operators.

        Call it a few times a second, and pass the result's `next` as `after`. `errors` selects the refusals, beginning
        with the latest ones. `key` is an access key. Raises NotFound if the peers' version cannot trace.
        """
        body = {"errors": errors, "bucket": bucket, "user": user, "key": key, "after": after}
        call = send("POST", "/v1/trace", "trace", body, dict[str, Any], Repeat.FREELY)
        for peer in (None, *self._core.book.urls()):  # during an upgrade, only some peers have the route
            try:
                page: dict[str, Any] = yield replace(call, request=replace(call.request, peer=peer))
            except NotFound:
                continue
            return page
        raise NotFound(
            "the peer's version cannot trace; upgrade it to 0.37, or give the endpoint of an upgraded peer",
            code="NoSuchPath",
        )

    @Operation
    def history(self) -> Call[dict[str, Any]]:
        """Return the rates, errors and latencies of requests in the last hour, in the JSON of the API. There is a sample
        for every 10 s, oldest first."""
        return read("/v1/cluster/history", "history", dict[str, Any])

    @Operation
    def command_workers(
        self,
        verb: str,
        worker: str = "all",
        *,
        node: str | None = None,
        per_second: float | None = None,
        bytes_per_s: int | None = None,
    ) -> Call[dict[str, Any]]:
        """Control the background workers of every peer, or only those of `node`.

        `worker` is a worker's name, or "all". `verb` is "pause", "resume", "start" or "throttle". Throttling limits the
        workers to `per_second` items a second. If you give `bytes_per_s` instead, it limits the traffic between machines.
        On each machine, all workers together may then move that many bytes a second to or from other machines. In both
        cases, 0 means no limit.

        `failed` in the result names the peers that did not answer or could not execute the command. Raises NotFound.
        """
        query = wire.query({"node": node, "per_second": per_second, "bytes_per_s": bytes_per_s})
        path = f"/v1/cluster/workers/{quote(worker, safe='')}/{quote(verb, safe='')}{query}"
        return send("POST", path, f"{verb} {worker}", None, dict[str, Any])

    @Operation
    def faults(self) -> Call[dict[str, Any]]:
        """Return the faults that were caused on purpose. In the result, `dev` says whether `atoll dev` runs this cluster.
        `peers` has the peers' states, and is empty in any other cluster."""
        return read("/v1/dev", "failures on purpose", dict[str, Any])

    @Operation
    def break_peer(self, verb: str, peer: str | None = None) -> Call[str]:
        """Cause a fault on purpose, in a cluster that `atoll dev` runs.

        `verb` is "kill", "freeze", "cut", "fill", "corrupt" or "start" for one peer, "add" for a new one, or "reset"
        for all. Returns what was done, in words. Raises NotFound in any other cluster, and Conflict if this cannot be
        done to the peer. After a lost answer it raises UnknownOutcome instead of retrying.
        """
        path, what = f"/v1/dev/{quote(verb, safe='')}", f"{verb} {peer or ''}"
        return send("POST", path, what, given(peer=peer), lambda answer: str(answer["said"]))

    @Operation
    def change_node(
        self, name: str, action: str, body: Mapping[str, Any] | None = None, *, plan: bool = False
    ) -> Call[dict[str, Any]]:
        """Change a peer in the ring. `action` is "drain", "undrain", "remove" or "set"; for "set", `body` has
        `capacity_bytes`, `zone` or both. Except with "set", `name` can also be the name of a machine. The action then
        applies to all peers of that machine. Returns before the data has moved. With `plan` nothing changes, and the result
        has the partitions and bytes that would move. Raises NotFound or Conflict."""
        return _change_ring(f"nodes/{quote(name, safe='')}/{action}", f"{action} {name}", body, plan=plan)

    @Operation
    def set_replicas(self, replicas: int, *, plan: bool = False) -> Call[dict[str, Any]]:
        """Set the number of copies that the cluster keeps of everything. Returns before the data has moved. With `plan`
        nothing changes, and the result has the partitions and bytes that would move. Raises Conflict."""
        return _change_ring("ring/replicas", "set replicas", {"replicas": replicas}, plan=plan)

    @Operation
    def set_code(self, code: str, *, plan: bool = False) -> Call[dict[str, Any]]:
        """Set the erasure code of large chunks: "auto", data+parity fragments as in "4+2", or "off" for copies.

        Returns before the stored data is recoded. With `plan` nothing changes. In the result, `outlook` compares the
        cluster `before` and `after` the change. For both, it gives the usable space and the failures that the cluster can
        survive. Raises Invalid for a malformed erasure code, and Conflict if it does not suit the cluster or the data would
        not fit.
        """
        return _change_ring("ring/code", "set the code", {"code": code}, plan=plan)

    @Operation
    def set_root_key(self, access_key: str, secret_key: str) -> Call[int | None]:
        """Replace the root key with the given one. For operators. The share links of the former key are revoked, and the
        method returns their number. It returns None if some of those links may still work. After UnknownOutcome, either key
        may be the valid one."""
        body = {"access_key": access_key, "secret_key": secret_key}
        return send(
            "PUT",
            "/v1/root-key",
            "replace the root key",
            body,
            _links_ended,
            Repeat.NEVER,
            silence_s=wire.RING_SILENCE_S,
        )

    @Operation
    def switch_root_key_off(self) -> Call[int | None]:
        """Switch the root key off. Its share links are revoked, and the method returns their number. It returns None if
        some of those links may still work. Raises Conflict if no operator could get in afterwards."""
        return send("DELETE", "/v1/root-key", "switch the root key off", None, _links_ended, Repeat.NEVER)

    @Operation
    def upgrade_ring(self, *, plan: bool = False) -> Call[dict[str, Any]]:
        """Raise the cluster's format level to the highest that the answering peer can read. Afterwards no peer can go back
        to a version that cannot read that level. With `plan` nothing changes.

        The level can rise only if the cluster knows that every peer can read the higher level, and if no other change of
        the ring is in progress. If either condition prevents a rise, the method raises Conflict, even with `plan`.
        """
        return _change_ring("ring/upgrade", "upgrade the ring", None, Repeat.SAME_RESULT, plan=plan)

    @Operation
    def abort_change(self) -> Call[dict[str, Any]]:
        """Cancel the change of the ring that is under way. Raises Conflict if there is none, or if it completes first.
        After a lost answer it raises UnknownOutcome instead of retrying, because a retry could cancel the next
        change."""
        path, what = "/v1/cluster/ring/abort", "abort the change of the ring"
        return send("POST", path, what, None, dict[str, Any], silence_s=wire.RING_SILENCE_S)


def cluster(patience_s: float | None = None) -> Call[ClusterInfo]:
    """The call for the state of the cluster, for operators and viewers. `patience_s`: how long it is retried; None: the
    client's default."""
    return directly(read("/v1/cluster", "cluster", ClusterInfo.from_json, patience_s))


def members(patience_s: float | None = None) -> Call[ClusterInfo]:
    """The call for what all users may know about the cluster: the peers and the chunk size. `patience_s`: how long it
    is retried; None: the client's default.

    The result's `replicas` is the number of peers, not the real setting. Its `verdict` and `tolerates` are only defaults.
    """

    def parse(status: int, headers: Headers, body: bytes) -> ClusterInfo:
        """Build a ClusterInfo from the answer of /v1/console, in which each peer is either alive or dead."""
        answer = parse_json(body, "peers")
        nodes = [
            {**entry, "api_url": entry.get("url"), "state": "alive" if entry.get("alive") else "dead"}
            for entry in answer.get("members", ())
        ]
        # Only operators may ask for owners. With as many replicas as peers the client does not ask.
        known = {"cluster_id": answer.get("cluster"), "chunk_bytes": answer.get("chunk_bytes")}
        return ClusterInfo.from_json({**known, "replicas": len(nodes), "nodes": nodes})

    silence_s = wire.SILENCE_S if patience_s is None else wire.SIDE_SILENCE_S
    request = Request(
        "POST", "/v1/console", "peers", Repeat.FREELY, patience_s=patience_s, silence_s=silence_s
    )
    return Call(request, parse)


def lookup(
    name: str, key: str | None, patience_s: float | None = None, chunks_from: int | None = None
) -> Call[dict[str, Any]]:
    """The call that asks which peers own `key` in the bucket `name`; without a key, the bucket's first shard.
    `chunks_from`: also ask for the owners of the object's chunks, from this number on. `patience_s`: how long it is
    retried; None: the client's default."""
    what = f"owners of {name}" if key is None else f"owners of {name}/{key}"
    asked: dict[str, object] = {"bucket": wire.check_bucket(name), "key": key}
    if key is not None:
        wire.quote_key(key)  # refuses a malformed one
    if chunks_from is not None:
        asked |= {"chunks": "true", "from": chunks_from}
    path = "/v1/cluster/ring/lookup" + wire.query(asked)
    return read(path, what, dict[str, Any], patience_s)


def refresh(core: Core, *, transfer: bool) -> Steps[None]:
    """Refresh the list of peers and the chunk size, unless another request has done so meanwhile. An AtollError is
    swallowed: the request that follows would fail for the same reason. `transfer`: as for `Core.should_learn`."""
    if not core.time_to_learn():
        return
    if core.awaits_first_search:
        yield from _search(core)
        if not transfer:
            return  # the cluster's state takes seconds while any peer hangs, and one request does not need it
    elif core.find_endpoints is not None:
        if (yield from _learn(core)):
            return
        yield from _search(core)
    if not (yield from _learn(core)):
        core.learned_nothing()


def _search(core: Core) -> Steps[None]:
    assert core.find_endpoints is not None
    core.begin_at((yield core.find_endpoints))


def _learn(core: Core) -> Steps[bool]:
    """Returns whether a peer has described the cluster."""
    try:
        try:
            info = yield cluster(SIDE_PATIENCE_S)
        except Denied:
            info = yield directly(members(SIDE_PATIENCE_S))
        core.learn(info)
    except AtollError:
        return False
    return True


def owners(bucket: str, key: str) -> Steps[list[str]]:
    """The API addresses of the peers that own a key, as far as they are known; [] if the lookup fails, as any peer
    will do."""
    found = []
    with suppress(AtollError):
        for owner in (yield directly(lookup(bucket, key, SIDE_PATIENCE_S))).get("owners", ()):
            with suppress(Invalid):
                found.append(normal_url(str(owner.get("api_url") or "")))
    return found


def _change_ring(
    path: str, what: str, body: Mapping[str, Any] | None, repeat: Repeat = Repeat.ONCE, *, plan: bool
) -> Call[dict[str, Any]]:
    """The call that changes the ring; `path` is relative to /v1/cluster/. With `plan` it is a dry run."""
    path = f"/v1/cluster/{path}" + ("?plan=true" if plan else "")
    repeat = Repeat.FREELY if plan else repeat
    return send("POST", path, what, body, dict[str, Any], repeat, silence_s=wire.RING_SILENCE_S)


def _links_ended(answer: dict[str, Any]) -> int | None:
    ended: int | None = answer.get("links_ended")
    return ended
