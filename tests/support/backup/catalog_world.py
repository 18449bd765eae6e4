"""A simulated cluster with one of every kind of account and setting, and new clusters to restore it into."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import cache
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, patch

import pyotp

from peer.gateway.api.arguments import decode
from peer.identity.accounts.keys import Given
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.quotas.usage import MissingRows
from peer.identity.accounts.records import DISABLED, OPERATOR, UNNARROWED, Grant, Limits, Recipient
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.factors import TOTP
from peer.identity.accounts.users import NewUser
from peer.objects import notifications
from peer.objects.callers import acting_for
from peer.objects.encryption.masters import Masters, missing_master
from peer.objects.heads import ENABLED, SUSPENDED
from peer.objects.lifecycle.rules import Lifecycle
from peer.services.backup.catalog.areas import Catalog
from peer.services.backup.restore.catalog import CatalogRestore
from peer.services.backup.restore.steps import Entry, Note, Outcome, Step
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.bucketsettings import table
from peer.services.bucketsettings.cors import Cors, CorsRule
from peer.services.bucketsettings.policies import BucketPolicy
from peer.services.bucketsettings.website import RoutingRule, Website
from peer.services.notifications.targets import Targets
from ring.levels import READS
from tests.support.accounts.world import PASSWORD, Plain
from tests.support.bare_parts import bare_objects
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, ring_of

States = dict[str, dict[str, Any]]
"""By area and key."""
HERE = Origin("198.51.100.0/24")
NOTE = {"backup": "b1", "at_us": 0, "salt": "5a17"}
OLD, NEW, THIRD = 1, 2, 3


class CatalogPeer:
    """One peer's view of a cluster. `number` decides the cluster's id, key and master key."""

    def __init__(self, world: SimPeers, store: Store, number: int, master: bool) -> None:
        self.world, self.replica = world, store.peer.replica
        masters = Masters([bytes([100 + number]) * 32] if master else [])
        self.objects = bare_objects(self.replica, store.chunks, store.pool, masters=masters)
        self.buckets = self.objects.buckets
        self.accounts = Accounts(
            self.replica, Sealer(bytes([number]) * 32), Plain(), lacks=lambda: MissingRows(False, ())
        )
        self.webhooks = AsyncMock(resolver=lambda: None)
        self.targets = Targets(self.replica, self.accounts.sealer, self.webhooks)
        self.replica.env.rng.seed(number)

    def catalog(self, *wanted: str, plain: bool = False) -> Catalog:
        return Catalog(self.replica, self.objects, self.accounts.sealer, plain=plain, wanted=wanted)

    async def states(self, *wanted: str, plain: bool = False) -> States:
        """What a backup would hold, after a way through JSON. Listing and reading must agree."""
        found: States = {}
        for name, area in self.catalog(*wanted, plain=plain).areas.items():
            found[name] = {key.decode(): item.state async for key, item in area.scan()}
            for key, state in found[name].items():
                assert [item.state for item in await area.read(key.encode())] == [state]
        assert json.loads(json.dumps(found)) == found
        return found

    async def step(
        self, step: Any, states: dict[str, Any] | None = None, dry: bool = False, **note: Any
    ) -> list[Outcome]:
        async def need_masters() -> None:
            if not self.objects.keys.masters.fingerprints:
                raise missing_master()

        entries = [Entry("", key, state) for key, state in (states or {}).items()]
        restore = CatalogRestore(self.replica, self.objects, self.accounts, need_masters)
        return await restore.run(Step(step, entries, dry, decode(note, Note, "the note")))

    async def restore(self, states: States, *, dry: bool = False, **note: Any) -> list[Outcome]:
        """Everything, in the order of the command."""

        def turn(number: str) -> dict[str, Any]:
            return {key: state for key, state in states[ACCOUNTS].items() if key[0] == number}

        note = (
            NOTE | {"encrypted": [name for name, one in states[BUCKETS].items() if one["encrypted"]]} | note
        )
        steps = [
            ("begin", {}), *(("account", turn(number)) for number in "123"), ("bucket", states[BUCKETS]),
            ("bucket-done", states[BUCKETS]), ("account", turn("4")), ("end", {}),
        ]  # fmt: skip
        return [
            one for step, some in steps for one in await self.step(step, some, dry, everything=True, **note)
        ]

    async def set(self, bucket: str, setting: Any, value: Any) -> None:
        await setting.change(self.objects, self, bucket, value)

    async def settings(self, bucket: str) -> dict[str, Any]:
        found = {one.name: await one.read(self.objects, bucket) for one in table.SETTINGS}
        return found | {"lifecycle": found["lifecycle"] and found["lifecycle"].to_map()}

    def rows(self) -> list[Any]:
        return [{name: dict(rows) for name, rows in peer.disk.tables.items()} for peer in self.world.peers]


def in_cluster[T](
    number: int,
    scenario: Callable[[CatalogPeer], Awaitable[T]],
    *,
    master: bool = True,
    generation: int = 0,
    level: int = READS,
) -> T:
    results = []

    async def run(world: SimPeers, *stores: Store) -> None:
        epoch = ring_of(*(peer.member for peer in world.peers))
        epoch = replace(epoch, format_level=level, cluster_id=f"{number:02x}" * 16, generation=generation)
        await asyncio.gather(*(peer.start(epoch) for peer in world.peers))
        await asyncio.sleep(100 * number)
        results.append(await scenario(CatalogPeer(world, stores[0], number, master)))

    simulate_stores(run, founded=False)
    return results[0]


def statement(effect: str, principal: str, action: str) -> dict[str, Any]:
    return {
        "Effect": effect,
        "Principal": {"AWS": principal},
        "Action": action,
        "Resource": "arn:aws:s3:::photos/*",
    }


async def fill(it: CatalogPeer) -> SimpleNamespace:
    """Make the accounts and buckets. Return what their users know."""
    accounts, known = it.accounts, SimpleNamespace()
    known.team = await accounts.tenants.create("team", limits=Limits(10**12, 0))
    known.admin = await accounts.users.create(
        NewUser("admin", "boss@example.org", password=PASSWORD, role=OPERATOR)
    )
    known.ann = ann = await accounts.users.create(
        NewUser(
            "Änn", "ann@example.org", password=PASSWORD, tenant=known.team.id, fields={"limits": Limits(5, 6)}
        )
    )
    known.ben = await accounts.users.create(NewUser("ben", password=PASSWORD))
    await accounts.users.set_state(
        (await accounts.users.create(NewUser("off", password=PASSWORD))).id, DISABLED
    )
    app = await accounts.factors.begin(ann, TOTP, HERE)
    assert app is not None
    known.app = app.secret
    known.codes = await accounts.factors.confirm(ann, TOTP, code_of(it, app.secret))
    known.key = await accounts.keys.create(ann.id, "nas", grants=[Grant("photos", "a/", True, False)])
    gone = await accounts.users.create(NewUser("gone"))
    for id, user in (("ann@example.org", ann), ("revoked", ann), ("orphan", gone)):
        await accounts.keys.give(Given(id, user.id, "a given secret"))
    await accounts.keys.revoke("revoked")
    await accounts.users.delete(gone)
    with patch("peer.services.notifications.targets.check_target"):
        _, known.hook = await it.targets.create("hooks", "https://hooks.invalid/a-token")
    await it.objects.keys.set_policy(False)
    with acting_for(known.team.id):
        photos, _ = await it.buckets.create("photos", 2)
    for name in ("vault", "paused"):
        await it.buckets.create(name, 1)
    await it.buckets.encrypt("vault")
    for versioning in (ENABLED, SUSPENDED):
        await it.buckets.set_versioning("paused", versioning)
    statements = [
        statement("Allow", "arn:aws:iam::ben:user/ben", "s3:GetObject"),
        statement("Deny", "*", "s3:PutObjectAcl"),
    ]
    rule = {"id": "a", "target": "hooks", "events": ["s3:ObjectCreated:*"]}
    values = {
        table.VERSIONING: table.Versioning("enabled"), table.LOCK: table.Retention("governance", 3),
        table.LIFECYCLE: Lifecycle.parse({"rules": [{"id": "a", "expire": {"days": 3}}]}),
        table.NOTIFICATIONS: notifications.parse({"rules": [rule]}),
        table.POLICY: BucketPolicy(json.dumps({"Statement": statements})),
        table.CORS: Cors([CorsRule(origins=["*"], methods=["GET"])]),
        table.BLOCK: table.PublicAccessBlock(block_public_policy=True),
        table.TAGGING: table.BucketTags({"a": "ü"}), table.ACL: "public-read", table.OWNERSHIP: "ObjectWriter",
        table.WEBSITE: Website(index="ü.html", rules=[RoutingRule(if_error=404, prefix="")]),
        table.TITLE: "Our photos", table.LIMITS: Limits(100, 10),
        table.SSE_C: table.CustomerKeys(blocked=True), table.COMPRESSION: table.Compressed(True),
    }  # fmt: skip
    assert {*values, table.ENCRYPTION} == set(table.SETTINGS), "give the new setting a value here"
    for setting, value in values.items():
        await it.set("photos", setting, value)
    link = await accounts.links.create(
        ann.id, LinkTarget(photos, b"a/", True), password="sesame, open", most=3
    )
    await accounts.links.count(link, "", b"", continued=False)
    known.token = accounts.links.token_of(link)
    known.share = await accounts.shares.create(
        ann.id, LinkTarget(photos, b"b/", True), Recipient(known.ben.id), True, 0, UNNARROWED
    )
    return known


def code_of(it: CatalogPeer, secret: str) -> str:
    return pyotp.TOTP(secret).at(it.replica.env.wall_us() // 1_000_000)


@cache
def lost() -> SimpleNamespace:
    """What is left of a filled cluster: its states, also those of a plain backup, and what its users know."""

    async def scenario(it: CatalogPeer) -> SimpleNamespace:
        known = await fill(it)
        known.states, known.plain = await it.states(), await it.states(plain=True)
        known.left_out = await it.catalog(plain=True).left_out()
        known.settings = {name: await it.settings(name) for name in known.states[BUCKETS]}
        return known

    return in_cluster(OLD, scenario)
