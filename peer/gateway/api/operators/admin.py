"""Changes of the ring, and commands to background workers, for operators. Each is recorded in the journal."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Annotated

from msgspec import Meta, Struct

from atoll.base.display import size_text
from atoll.errors import AtollError, Unavailable, invalid_argument
from peer.base.bandwidths import MAX_BYTES_PER_S, MIN_BYTES_PER_S, bandwidth_text
from peer.base.reports.records import RingChange, Workers
from peer.base.shapes import about
from peer.gateway.api.arguments import read_json
from peer.gateway.api.context import Call
from peer.gateway.api.declare import Answer, HandlerT, Later, route
from peer.gateway.api.operators.cluster import NodeName
from peer.gateway.http.context import SlowBody
from peer.health.status.timeline.journal import ADMIN, INFO, WARNING
from peer.health.status.workers import ALL, VERBS
from peer.identity.access.actions import Action
from peer.identity.accounts.wording import attempt, sentence
from ring.members import MAX_TEXT_BYTES, MAX_WEIGHT
from ring.table import MAX_REPLICAS

Plan = Annotated[bool, about("Change nothing, and only report what would move.")]
REFUSED = (
    409,
    "The ring does not allow the change, and nothing changed. ChangeUnderWay: another change is in progress."
    " TooFewPeers: too few peers would be left for the replicas, or too few are alive. MajorityLost: what the dead peer"
    " held cannot be copied. NoChangeUnderWay: there is nothing to abort. NoRoom: the stored data would not fit under"
    " the erasure code.",
)
MOVES = Answer(200, "What moves, and the epoch in force. The answer does not wait for data to move.")


MIN_CAPACITY_BYTES = 100_000
"""Less is a number whose unit was forgotten."""


def ring_route(request: str, *errors: int, id: str = "") -> Callable[[HandlerT], HandlerT]:
    return route(request, "change_cluster", Action.Operate, id=id, answers=[MOVES], errors=[REFUSED, *errors])


class NodeChange(Struct):
    capacity_bytes: Annotated[int, Meta(ge=1, le=MAX_WEIGHT)] | None = None
    zone: Annotated[str, about(minLength=1)] | None = None

    def __post_init__(self) -> None:
        if self.capacity_bytes is None and self.zone is None:
            raise invalid_argument("give capacity_bytes, zone or both")
        if self.capacity_bytes is not None and self.capacity_bytes < MIN_CAPACITY_BYTES:
            raise invalid_argument(
                f"a capacity of {size_text(self.capacity_bytes)} is too small; give a unit, as in 500GB"
            )
        if self.zone is not None and not 1 <= len(self.zone.encode()) <= MAX_TEXT_BYTES:
            raise invalid_argument(f"a zone is text of 1 to {MAX_TEXT_BYTES} bytes")


class Replicas(Struct):
    replicas: Annotated[int, about(minimum=1, maximum=MAX_REPLICAS)]


class WantedCode(Struct):
    code: Annotated[str, about("The erasure code: `auto`, `off`, or data+parity fragments as in `4+2`.")]


NodeOrMachine = Annotated[
    str,
    about(
        "A peer's id or name, or `self`. Any other name is taken as a machine (zone), and stands for all its peers."
        " `machine:NAME` always means the machine."
    ),
]


@ring_route("POST /v1/cluster/nodes/{node}/drain", 413)
async def drain_node(call: Call, node: NodeOrMachine, *, plan: Plan = False) -> RingChange:
    """Move all data off a peer or machine, which stays in the ring and can be given its share again."""
    return await _change_node(call, "drain", call.context.ring.drain, node, plan)


@ring_route("POST /v1/cluster/nodes/{node}/undrain", 413)
async def undrain_node(call: Call, node: NodeOrMachine, *, plan: Plan = False) -> RingChange:
    """Give a draining or leaving peer or machine its share again.

    If its data is still moving away, that change is aborted. What else the change does begins again.
    """
    return await _change_node(call, "undrain", call.context.ring.undrain, node, plan)


@ring_route("POST /v1/cluster/nodes/{node}/remove", 413)
async def remove_node(call: Call, node: NodeOrMachine, *, plan: Plan = False) -> RingChange:
    """Remove a peer or machine from the ring.

    A living peer leaves once it has handed over its data. A dead peer leaves at once. Neither joins again by
    itself. That also holds if you name a peer that the cluster has already evicted.
    """
    return await _change_node(call, "remove", call.context.ring.remove, node, plan)


@ring_route("POST /v1/cluster/nodes/{node}/set")
async def set_node(call: Call, node: NodeName, body: Later[NodeChange], *, plan: Plan = False) -> RingChange:
    """Change the capacity or the zone of a peer."""
    with noted(call, "set", plan):
        change = await body()
        details = [f"capacity {size_text(change.capacity_bytes)}"] if change.capacity_bytes else []
        details += [f"zone {change.zone}"] if change.zone else []
        call.audit_detail = f"{_peer_name(call, node)} ({'; '.join(details)})"
        return await call.context.ring.change_member(node, change.capacity_bytes, change.zone, plan=plan)


@ring_route("POST /v1/cluster/ring/replicas")
async def set_replicas(call: Call, body: Later[Replicas], *, plan: Plan = False) -> RingChange:
    """Set the number of copies that the cluster keeps of everything."""
    with noted(call, "replicas", plan):
        replicas = (await body()).replicas
        call.audit_detail = f"to {replicas}"
        return await call.context.ring.set_replicas(replicas, plan=plan)


@ring_route("POST /v1/cluster/ring/code")
async def set_code(call: Call, body: Later[WantedCode], *, plan: Plan = False) -> RingChange:
    """Set the erasure code of large chunks, or store them as copies again.

    The request is refused (409) if the erasure code does not suit the cluster, or if the stored data would not fit.
    """
    with noted(call, "code", plan):
        code = (await body()).code
        call.audit_detail = f"to {code[:20]}"
        return await call.context.ring.set_code(code, plan=plan)


@ring_route("POST /v1/cluster/ring/upgrade", id="upgradeRing")
async def upgrade(call: Call, *, plan: Plan = False) -> RingChange:
    """Raise the cluster's format level to the highest that the answering peer can read, without waiting for a week.

    The request is refused (409 OldVersion) unless every member can read that level. Afterwards no peer can go back to an
    earlier version.
    """
    with noted(call, "upgrade", plan):
        return await call.context.ring.upgrade(plan=plan)


@ring_route("POST /v1/cluster/ring/abort", id="abortChange")
async def abort(call: Call) -> RingChange:
    """Abort the change of the ring that is in progress, so that the ring is as before."""
    with noted(call, "abort"):
        return await call.context.ring.abort()


@route(
    "POST /v1/cluster/workers/{worker}/{verb}", "change_cluster", Action.Operate,
    answers=[Answer(200, "The workers concerned, as they are now; `failed` names the peers that did not confirm.")],
)  # fmt: skip
async def command_workers(
    call: Call,
    worker: Annotated[str, about("A worker's name, or `all`.")],
    verb: Annotated[str, about(enum=list(VERBS))],
    *,
    node: Annotated[str | None, about("Only the peer with this id or name. By default all peers.")] = None,
    per_second: Annotated[
        float | None, Meta(ge=0), about("With `throttle`: the limit in items a second, or 0 for no limit.")
    ] = None,
    bytes_per_s: Annotated[
        int | None,
        Meta(ge=0, le=MAX_BYTES_PER_S),
        about(
            "With all/throttle, alone: the bytes a second that each machine's workers move to or from other machines;"
            f" at least {MIN_BYTES_PER_S}, or 0 for no limit. The answer lists no workers."
        ),
    ] = None,
) -> Workers:
    """Pause, resume, start or throttle background workers. Every peer that answers stores the change durably."""
    if verb != "throttle":
        call.only("node")
    elif bytes_per_s is not None:
        return await _limit_bandwidth(call, worker, bytes_per_s)
    elif per_second is None:
        raise invalid_argument("per_second is a number of items, 0 for no limit")
    subject = "all workers" if worker == ALL else f"the worker {worker[:80]}"
    rate = (
        f" to {per_second:g} items a second" if per_second else " to no limit" if verb == "throttle" else ""
    )
    call.audit_detail = f"{subject} on {'all peers' if node is None else _peer_name(call, node)}{rate}"
    with noted(call, verb):
        return await call.context.workers.command(verb, worker, node, per_second or 0.0)


async def _limit_bandwidth(call: Call, worker: str, bytes_per_s: int) -> Workers:
    call.only("bytes_per_s")
    if worker != ALL or 0 < bytes_per_s < MIN_BYTES_PER_S:
        raise invalid_argument(f"bytes_per_s is for the worker `all`, and is 0 or at least {MIN_BYTES_PER_S}")
    call.audit_detail = (
        f"traffic between machines to {bandwidth_text(bytes_per_s) if bytes_per_s else 'no limit'}"
    )
    with noted(call, "throttle"):
        return await call.context.workers.limit_bandwidth(bytes_per_s)


async def _change_node(
    call: Call, action: str, change: Callable[..., Awaitable[RingChange]], node: str, plan: bool
) -> RingChange:
    body = await read_json(call)
    call.audit_detail = _peer_name(call, node)
    with noted(call, action, plan):
        if body:
            raise invalid_argument(f"{action} takes no body")
        return await change(node, plan=plan)


def _peer_name(call: Call, node: str) -> str:
    """Resolve a peer's id, or "self", to its name. Anything else is returned unchanged."""
    replica = call.context.replica
    id = replica.me if node == "self" else node
    return next((member.name for member in replica.epoch.members if member.id == id), node[:80])


@contextmanager
def noted(call: Call, code: str, plan: bool = False) -> Iterator[None]:
    """Record an operator's request and its result in the journal and the audit log, unless it is a dry run (`plan`).

    The journal's code is `code` if the block succeeds. An AtollError other than Unavailable appends "_refused". Any
    other exception appends "_unknown", because the change may still take effect. Exceptions are raised again.
    """
    if plan:
        yield
        return
    if not call.audited:
        call.audit(f"cluster.{code}", call.request.raw_path.partition("?")[0][:200])
    assert call.audited is not None
    note, who, (kind, subject) = call.context.journal.note, call.principal.name, call.audited
    if kind.startswith("root."):
        subject = ""  # viewers read the journal, too

    def warn(suffix: str, outcome: str) -> None:
        note(WARNING, ADMIN, f"{code}_{suffix}", f"{attempt(kind, who, subject, call.audit_detail)}{outcome}")

    try:
        yield
    except SlowBody:
        raise  # nothing was tried yet
    except Unavailable as error:
        warn("unknown", f"; it failed, but may still take effect: {error}")
        raise
    except AtollError as error:
        warn("refused", f", but it was refused: {error}")
        raise
    except BaseException:
        warn("unknown", "; it was interrupted, but may have been done")
        raise
    note(INFO, ADMIN, code, sentence(kind, who, subject, call.audit_detail))
