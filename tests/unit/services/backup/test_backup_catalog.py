"""What a backup carries of accounts and buckets."""

import ast
import asyncio
import importlib
import json
from dataclasses import fields
from pathlib import Path
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import peer
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.records import Tenant, User
from peer.identity.accounts.signin.factors import SecondFactorRequired
from peer.identity.accounts.users import NewUser
from peer.objects.callers import Caller
from peer.objects.heads import Bucket
from peer.replication import keys
from peer.services.backup.catalog.areas import BACKED_UP_SPACES, key_of_row
from peer.services.backup.catalog.common import LEFT_OUT, from_json, to_json
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.bucketsettings import table
from tests.support.accounts.world import PASSWORD
from tests.support.backup.catalog_world import HERE, NEW, OLD, CatalogPeer, code_of, fill, in_cluster, lost


def system_spaces() -> set[int]:
    """The numbers in all calls of `Table(replica, N, ...)` and `Space(SYSTEM, ID, ...)` in the source."""
    root, found = Path(peer.__file__).parent, set()
    for path in root.rglob("*.py"):
        text = path.read_text()
        if ("Table(" not in text and "SYSTEM," not in text) or path.parent.name == "catalog":
            continue
        module = ".".join(path.relative_to(root.parent).with_suffix("").parts)
        for call in (node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call)):
            words = ast.unparse(call.func), *map(ast.unparse, call.args)
            is_subclass = words[0] == "super().__init__" and "(Table[" in text
            is_table = len(words) > 3 and (words[0].endswith("Table") or is_subclass)
            if (is_table or words[:2] == ("Space", "SYSTEM")) and words[2] != "self._id":
                id = eval(words[2], vars(importlib.import_module(module)))
                found.add(id if isinstance(id, int) else int.from_bytes(id))
    return found


def test_every_system_space_and_table_is_carried_or_listed_as_left_out() -> None:
    assert system_spaces() == BACKED_UP_SPACES | set(LEFT_OUT) and not BACKED_UP_SPACES & set(LEFT_OUT)
    objects, unfinished = {keys.OBJECT, keys.HISTORY}, {keys.UPLOAD, keys.PART}
    assert set(keys.TABLES) == {keys.SYSTEM, keys.GATE} | objects | unfinished


def test_a_new_field_is_looked_at_before_a_plain_backup_shows_it() -> None:
    """If it is a secret, see `_without_secrets`; if it means nothing in another cluster, `LOCAL`."""
    assert (len(User._fields), len(Tenant._fields), len(fields(Bucket))) == (13, 6, 12)


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.text("a$ü") | st.binary(),
    lambda inner: (
        st.lists(inner)
        | st.dictionaries(st.sampled_from(["$hex", "$map", "a", b"a"]) | st.text("a$ü"), inner)
    ),
    max_leaves=8,
)


@settings(max_examples=50, deadline=None)
@given(VALUES)
def test_stored_values_come_back_from_json(value: Any) -> None:
    assert msgpack.packb(from_json(json.loads(json.dumps(to_json(value))))) == msgpack.packb(value)


def test_names_reveal_no_address_and_a_plain_backup_no_secret() -> None:
    old = lost()
    secrets = [old.key.secret, "a given secret", old.app, old.hook]
    hidden = [PASSWORD, "sesame", "a-token", *(one.encode().hex() for one in secrets)]
    assert [one for one in hidden if one not in json.dumps(old.states)] == []
    assert [one for one in hidden if one in json.dumps(old.plain)] == []
    names = " ".join(old.states[ACCOUNTS])
    assert "example" not in names and b"example".hex() not in names
    assert set(old.states[BUCKETS]) - set(old.plain[BUCKETS]) == {"vault"}
    assert "passwords" in old.left_out[0] and old.left_out[1:] == ["the encrypted bucket vault"]


@pytest.mark.parametrize("kind", ["states", "plain"])
def test_a_share_with_people_comes_back_and_its_recipient_finds_it(kind: str) -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        await it.restore(getattr(old, kind))
        photos, _ = await it.objects.rights.judging("photos")
        found = await it.accounts.shares.into(Caller(old.ben.tenant, old.ben.id), photos)
        assert found == [old.share._replace(bucket_id=photos.id)]

    in_cluster(NEW, scenario)


def test_use_changes_no_state_but_for_steps_of_a_limit() -> None:
    async def scenario(it: CatalogPeer) -> None:
        known, links = await fill(it), it.accounts.links
        target = LinkTarget(await it.buckets.find("photos"), b"a")
        free, limited = [await links.create(known.ann.id, target, most=most) for most in (0, 100)]
        await links.count(limited, "", b"", continued=False)
        before = await it.states()
        await asyncio.sleep(60)
        with pytest.raises(SecondFactorRequired) as asked:
            await it.accounts.signin.login("Änn", PASSWORD, HERE)
        await it.accounts.signin.code(asked.value.challenge, code_of(it, known.app), HERE)
        await it.accounts.users.create(NewUser("unconfirmed", tenant=known.team.id), activate=False)
        for link in (free, limited) * 4:
            await links.count(link, "", b"", continued=False)
        await asyncio.sleep(10)
        assert await it.states() == before
        await links.count(limited, "", b"", continued=False)
        assert await it.states() != before

    in_cluster(OLD, scenario)


def test_the_rows_of_a_change_name_the_keys_that_changed_and_their_time() -> None:
    async def scenario(it: CatalogPeer) -> None:
        def rows() -> dict[bytes, Any]:
            return dict(it.rows()[0]["rows"])

        async def touches(change: Any) -> Any:
            before, stored, began_us = await it.states(), rows(), it.replica.env.wall_us()
            result = await change
            ended_us = it.replica.env.wall_us()
            await asyncio.sleep(5)
            named = {key_of_row(row) for row, value in rows().items() if stored.get(row) != value}
            touched = {(one[0], await catalog.key_of(*one)) for one in named if one}
            for name, states in (await it.states()).items():
                for key in {*states, *before[name]}:
                    if states.get(key) != before[name].get(key):
                        assert (name, key.encode()) in touched
                        area = catalog.areas[name]
                        items = await area.read(key.encode())
                        time_us = items[0].changed_us if items else await area.gone_us(key.encode(), "", True)
                        assert began_us <= time_us <= ended_us
            return result

        catalog = it.catalog()
        known = await touches(fill(it))
        await touches(it.set("photos", table.TAGGING, None))
        await touches(it.accounts.keys.revoke(known.key.key.id))

    in_cluster(OLD, scenario)


def test_a_link_ends_with_its_bucket_and_only_wanted_buckets_are_carried() -> None:
    async def scenario(it: CatalogPeer) -> None:
        await fill(it)
        area = it.catalog().areas[ACCOUNTS]
        link, _ = [key async for key, _ in area.scan(b"4/")]
        some = await it.states("vault")
        assert list(some[BUCKETS]) == ["vault"] and link.decode() not in some[ACCOUNTS]
        await it.buckets.delete("photos")
        deleted_us = it.replica.env.wall_us()
        await it.buckets.create("photos", 1)
        assert await area.read(link) == [] and await area.gone_us(link, "", True) >= deleted_us
        for stray in (b"1/user-zz", b"3/given-x", b"notes", b"\xff"):
            assert await area.read(stray) == await it.catalog().areas[BUCKETS].read(stray) == []

    in_cluster(OLD, scenario)


def test_a_row_is_read_at_or_above_its_noted_ballot() -> None:
    async def scenario(it: CatalogPeer) -> None:
        user = await it.accounts.users.create(NewUser("ann"))
        row, noted = it.accounts.tables.users.row(user.id), it.world.ballot(5_000_000)
        named = key_of_row(row)
        assert named is not None
        assert await it.catalog().areas[ACCOUNTS].read(named[1], {row: noted})
        assert (await it.replica.registers.read(row)).ballot >= noted

    in_cluster(OLD, scenario)


def test_settings_and_fields_of_a_later_version_are_carried() -> None:
    async def old(it: CatalogPeer) -> Any:
        bucket, _ = await it.buckets.create("box", 1)
        await it.buckets.set_more(bucket, "later", {b"a": b"\xff"}, obeyed=False)
        await it.objects.settings.set("box", "later", b"\0\xff")
        await it.objects.rights.change("box", {"later": "text"})
        user = await it.accounts.users.create(NewUser("ann"))
        await it.accounts.users.change(user.id, lambda now: now._replace(more={"later": [b"\1"]}))
        return await it.states()

    async def new(it: CatalogPeer) -> None:
        await it.restore(states)
        bucket, rights = await it.objects.rights.judging("box")
        assert (bucket.more or {})["later"] == {b"a": b"\xff"} and rights == {"later": "text"}
        assert await it.objects.settings.get("box", "later") == b"\0\xff"
        assert (await it.accounts.users.find("ann")).more == {"later": [b"\1"]}

    states = in_cluster(OLD, old)
    in_cluster(NEW, new)
