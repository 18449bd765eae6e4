"""The gate of one simulated peer, with two buckets and some senders."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from functools import wraps
from typing import Any, ClassVar

from atoll.errors import AtollError
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Gate, Permit
from peer.identity.access.rules import BLOCK, OWNERSHIP, POLICY, PRINCIPALS, owner_of
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Grant
from peer.objects.callers import CALLER, NOBODY, Caller, acting_for, as_system
from peer.objects.heads import ACL
from tests.support.objects.world import Body, objects_of
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers

TEAM, RIVALS = b"the team", b"a rival."
ANN = Principal(Caller(TEAM, b"ann"), "ann", operator=False)
BOB = Principal(Caller(TEAM, b"bob"), "bob", operator=False)
EVE = Principal(Caller(RIVALS, b"eve"), "eve", operator=False)
OPERATOR = Principal(Caller(user=b"olga"), "olga", operator=True)
RED = {"colour": "red"}
OK, NO, MISSING = "ok", "403 AccessDenied", "404 NoSuchBucket"


def key_with(prefix: str = "d/", read: bool = False, write: bool = False, **more: Any) -> Principal:
    return replace(ANN, grants=(Grant("box", prefix, read, write),), **more)


@dataclass
class Api:
    is_s3: ClassVar[bool] = False
    told: dict[str, str] = field(default_factory=dict)
    audited: tuple[str, str] | None = None
    received: dict[bytes, Any] = field(default_factory=dict)

    def fact(self, key: str) -> str | None:
        return self.told.get(key)

    def audit(self, kind: str, about: str = "") -> None:
        self.audited = kind, about


class S3(Api):
    is_s3 = True


def rule(
    effect: str, action: str = "*", who: str = "*", on: str = "box*", **conditions: Any
) -> dict[str, Any]:
    principal = {"NotPrincipal" if who[0] == "!" else "Principal": {"AWS": who.removeprefix("!")}}
    named = {"Effect": effect, "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{on}"}
    return named | principal | {"Condition": conditions}


class SimGate:
    """The bucket `box` of ann's and bob's tenant. Rules are set through another cache than the gate's."""

    def __init__(self, store: Store) -> None:
        self.peer = store.peer
        self.objects, self.elsewhere = objects_of(store), objects_of(store)
        self.gate = Gate(self.objects, self.peer.replica)

    async def govern(
        self, *rules: dict[str, Any], heard: bool = True, name: str = "box", **more: str
    ) -> None:
        team, rivals = (owner_of(self.peer.replica.epoch.cluster_id, one) for one in (TEAM, RIVALS))
        ids = {"team": team, "rivals": rivals, "ann": f"{team}/{b'ann'.hex()}"}
        policy = {POLICY: json.dumps({"Statement": rules}), PRINCIPALS: json.dumps(ids)} if rules else {}
        with as_system():
            await self.elsewhere.rights.change(
                name, dict.fromkeys((POLICY, PRINCIPALS, ACL, BLOCK, OWNERSHIP)) | policy | more
            )
        if heard:
            await self.gate.look(name)

    async def put(self, key: bytes, **more: Any) -> None:
        with as_system():
            await self.elsewhere.put("box", key, Body(b"x"), size=1, content_type="", **more)

    def permit(
        self, who: Principal, action: Action, key: bytes = b"", version: str | None = None, *,
        by: Api | None = None, bucket: str = "box", **params: Any,
    ) -> Awaitable[Permit]:  # fmt: skip
        return self.gate.permit(who, action, bucket, key, version, by or Api(), Params(**params))

    async def answer(self, *arguments: Any, **options: Any) -> str:
        return await request(self.permit(*arguments, **options))

    async def s3(self, *arguments: Any, told: dict[str, str] | None = None, **options: Any) -> str:
        return await self.answer(*arguments, by=S3(told or {}), **options)


async def outcome(work: Awaitable[Any]) -> str:
    try:
        await work
    except AtollError as error:
        return f"{error.status} {error.code}"
    return OK


def request(work: Awaitable[Any]) -> Awaitable[str]:
    """The outcome of work in a task of its own, as each request has one."""
    return asyncio.ensure_future(outcome(work))


def in_scene(test: Callable[[SimGate], Awaitable[None]]) -> Callable[[], None]:
    async def scenario(_: SimPeers, store: Store) -> None:
        scene = SimGate(store)
        with acting_for(TEAM):
            for name in ("box", "second"):
                await scene.elsewhere.buckets.create(name, 1)
        await scene.put(b"red", tags=RED)
        await scene.put(b"plain")
        CALLER.set(NOBODY)
        await test(scene)

    def run() -> None:
        simulate_stores(scenario, 1)

    del wraps(test)(run).__wrapped__  # so that pytest looks for no fixture `scene`
    return run
