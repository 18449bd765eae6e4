"""Accounts and buckets come back into a cluster with another id, cluster key and master key."""

import asyncio
import copy
import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import AtollError, Conflict, Denied, Invalid, NotFound, Unavailable
from peer.identity.access.rules import PRINCIPALS, owner_of
from peer.identity.accounts.keys import Given
from peer.identity.accounts.records import OPERATOR, UNLIMITED
from peer.identity.accounts.signin.factors import SecondFactorRequired
from peer.identity.accounts.users import NewUser
from peer.objects.callers import OPERATORS, acting_for
from peer.services.backup.catalog.accounts import kind_of
from peer.services.backup.records import BackupTable, unseal_bytes
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.bucketsettings import table
from tests.support.accounts.world import PASSWORD
from tests.support.backup.catalog_world import (
    HERE,
    NEW,
    NOTE,
    OLD,
    THIRD,
    CatalogPeer,
    code_of,
    fill,
    in_cluster,
    lost,
)


async def sign_in(it: CatalogPeer, code: str) -> None:
    with pytest.raises(SecondFactorRequired) as asked:
        await it.accounts.signin.login("ANN@example.org", PASSWORD, HERE)
    await it.accounts.signin.code(asked.value.challenge, code, HERE)


async def principals_are_this_clusters(it: CatalogPeer) -> bool:
    ben, (_, rights) = lost().ben, await it.objects.rights.judging("photos")
    id = f"{owner_of(it.replica.epoch.cluster_id, ben.tenant)}/{ben.id.hex()}"
    return bool(json.loads(rights[PRINCIPALS])["arn:aws:iam::ben:user/ben"] == id)


def one_bucket(name: str) -> dict[str, Any]:
    return {name: lost().states[BUCKETS][name]}


def test_everything_works_as_before_also_after_a_second_loss() -> None:
    old = lost()

    async def second(it: CatalogPeer) -> Any:
        accounts = it.accounts
        outcomes = await it.restore(old.states)
        assert {(one.outcome, one.why) for one in outcomes} <= {("restored", ""), ("there", "")}
        assert await it.states() == old.states
        assert {name: await it.settings(name) for name in old.settings} == old.settings
        assert await principals_are_this_clusters(it)
        with acting_for(old.team.id):
            assert [bucket.name for bucket in (await it.buckets.list())[0]] == ["photos"]
        assert await accounts.tenants.find("TEAM") == old.team
        await accounts.signin.login("admin", PASSWORD, HERE)
        with pytest.raises(Denied):
            await accounts.signin.login("off", PASSWORD, HERE)
        await sign_in(it, code_of(it, old.app))
        await sign_in(it, old.codes[0])
        for id, secret in ((old.key.key.id, old.key.secret), ("ann@example.org", "a given secret")):
            assert accounts.keys.secret_of(await accounts.keys.get(id)) == secret
        assert (await accounts.keys.get(old.key.key.id)).grants == old.key.key.grants
        for id in ("revoked", "orphan"):
            with pytest.raises(Conflict, match="was revoked"):
                await accounts.keys.give(Given(id, old.ann.id, "a given secret"))
        link = await accounts.links.open(old.token, "sesame, open", "")
        assert (link.bucket_id, link.used) == ((await it.buckets.find("photos")).id, 1)
        assert accounts.links.token_of(link) == old.token
        await it.targets.send(await it.targets.find("hooks"), "id", b"")
        assert it.webhooks.send.call_args.args[1] == old.hook
        note = await BackupTable(it.replica).restored()
        assert note is not None and note.complete
        assert unseal_bytes(accounts.sealer, note.backup_id, note.sealed).salt.hex() == NOTE["salt"]
        return await it.states()

    async def third(it: CatalogPeer) -> None:
        await it.restore(states)
        assert await it.states() == states and await principals_are_this_clusters(it)
        with pytest.raises(Denied, match="used before"):
            await sign_in(it, old.codes[0])
        await sign_in(it, old.codes[1])
        await sign_in(it, (await it.accounts.factors.new_recovery_codes(old.ann))[0])

    states = in_cluster(NEW, second)
    in_cluster(THIRD, third)


@pytest.mark.parametrize("every", [9, pytest.param(1, marks=pytest.mark.slow)])
def test_a_restore_that_dies_at_any_write_is_finished_by_the_next(every: int) -> None:
    old = lost()

    async def scenario(it: CatalogPeer, at: int) -> bool:
        await it.accounts.users.create(NewUser("admin", password="another one", role=OPERATOR))
        change, left = it.replica.registers.change, at

        async def dying(*args: Any, **options: Any) -> Any:
            nonlocal left
            if (left := left - 1) < 0:
                raise Unavailable("dead")
            return await change(*args, **options)

        it.replica.registers.change = dying  # type: ignore[method-assign]
        try:
            await it.restore(old.states)
            return False
        except Unavailable:
            await asyncio.sleep(1)
            it.replica.registers.change = change  # type: ignore[method-assign]
        await it.restore(old.states)
        first = await it.accounts.users.find("admin-new")
        states = await it.states()
        del states[ACCOUNTS][f"1/user-{first.id.hex()}"]
        assert states == old.states
        for login in ("ann@example.org", "Änn", "admin", "ben", "off"):
            await it.accounts.users.find(login)
        for name in ("team", "ben", "off"):
            await it.accounts.tenants.find(name)
        return True

    died = 0
    while in_cluster(NEW, lambda it: scenario(it, died * every)):  # noqa: B023
        died += 1
    assert died * every > 40


def test_the_first_operator_gives_way_and_keeps_its_password() -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        await it.accounts.users.create(
            NewUser("Admin", "boss@example.org", password="another one", role=OPERATOR)
        )
        (why,) = [one.why for one in await it.restore(old.states) if one.why]
        assert "is now called 'Admin-new'" in why and "e-mail address" in why
        for login, password in (
            ("admin", PASSWORD),
            ("boss@example.org", PASSWORD),
            ("admin-new", "another one"),
        ):
            await it.accounts.signin.login(login, password, HERE)

    in_cluster(NEW, scenario)


@pytest.mark.parametrize("what", ["bucket", "user", "tenant", "unfinished", "master key"])
def test_a_refusal_of_everything_changes_nothing(what: str) -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        if what == "unfinished":
            await it.step("begin", **NOTE | {"at_us": 5})
        if what in ("bucket", "unfinished"):
            await it.buckets.create("mine", 1)
        elif what == "user":
            await it.accounts.users.create(NewUser("ann"))
        elif what == "tenant":
            await it.accounts.tenants.create("team")
        await asyncio.sleep(1)
        before = it.rows()
        with pytest.raises(Conflict, match=what):
            await it.restore(old.states)
        if what != "unfinished":
            with pytest.raises(Conflict, match="was begun"):
                await it.step("account", old.states[ACCOUNTS])
        assert it.rows() == before

    in_cluster(NEW, scenario, master=what != "master key")


def test_a_dry_run_changes_nothing_and_an_ended_restore_revives_nothing() -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        before = it.rows()
        assert {(one.outcome, one.why) for one in await it.restore(old.states, dry=True)} == {("missing", "")}
        assert it.rows() == before
        await it.restore(old.states)
        await it.accounts.keys.revoke(old.key.key.id)
        await it.set("photos", table.POLICY, None)
        states = await it.states()
        assert [one.outcome for one in await it.restore(old.states) if one.outcome != "there"] == [
            "left",
            "restored",
        ]
        assert await it.states() == states

    in_cluster(NEW, scenario)


def test_only_what_was_refused_can_come_after_the_end_and_only_once() -> None:
    """Goal: CATALOG-1."""
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        async def outcomes() -> list[str]:
            return [one.outcome for one in (await it.restore(old.states))[:-1] if one.outcome != "there"]

        with patch("peer.services.notifications.targets.check_target"):
            await it.targets.create("hooks", "https://hooks.invalid/mine")
        assert (await outcomes()).count("left") == 1
        assert "left" in await outcomes(), "it is still in the way"
        await it.targets.delete("hooks")
        assert await outcomes() == ["restored"]
        restored = await BackupTable(it.replica).restored()
        assert restored is not None and restored.complete and not restored.unrestored_accounts
        await it.targets.delete("hooks")
        assert [await outcomes() for _ in range(2)] == [["left"], ["left"]]

    in_cluster(NEW, scenario)


def test_users_of_a_plain_backup_need_a_password_first() -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        outcomes = await it.restore(old.plain)
        assert sum("cannot sign in until they get a password" in one.why for one in outcomes) == 4
        for password in (PASSWORD, ""):
            with pytest.raises(AtollError):
                await it.accounts.signin.login("Änn", password, HERE)
        assert (await it.states(plain=True))[BUCKETS] == old.plain[BUCKETS]
        code = await it.accounts.signin.invite(await it.accounts.users.find("Änn"))
        await it.accounts.signin.reset(code, "a new password", HERE)
        await it.accounts.signin.login("Änn", "a new password", HERE)
        await it.accounts.keys.give(Given("ann@example.org", old.ann.id, "a given secret"))
        with pytest.raises(Conflict, match="was revoked"):
            await it.accounts.keys.give(Given("revoked", old.ann.id, "a given secret"))

    in_cluster(NEW, scenario, master=False)


def test_before_its_objects_a_bucket_only_protects_them() -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        await it.step("begin", **NOTE)
        await it.step("account", {key: state for key, state in old.states[ACCOUNTS].items() if key < "3"})
        await it.step("bucket", old.states[BUCKETS])
        has = await it.settings("photos")
        assert [one["Effect"] for one in json.loads(has["policy"].policy)["Statement"]] == ["Deny"]
        assert has["public-access-block"].block_public_policy and has["lock"] == table.Retention()
        assert (has["acl"], has["limits"]) == ("private", UNLIMITED)
        assert not any(has[name] for name in ("lifecycle", "notifications", "cors"))
        assert (await it.settings("paused"))["versioning"].versioning == "enabled"
        assert (await it.settings("vault"))["encryption"].encrypted

    in_cluster(NEW, scenario)


def test_a_restore_of_another_time_does_not_open_a_bucket_that_a_restore_of_everything_has_closed() -> None:
    """Goal: BACKUP-7."""
    bucket = one_bucket("paused")

    async def scenario(it: CatalogPeer) -> None:
        await it.step("begin", **NOTE)
        await it.step("bucket", bucket, everything=True, close=True, **NOTE)
        for note, expected in ((NOTE | {"at_us": 1}, ("left", True)), (NOTE, ("restored", False))):
            (done,) = await it.step("bucket-done", bucket, **note)
            assert (done.outcome, (await it.buckets.find("paused")).is_closed) == expected

    in_cluster(NEW, scenario)


def test_one_bucket_into_the_running_cluster() -> None:
    async def scenario(it: CatalogPeer) -> None:
        async def restore(name: str, **note: Any) -> Any:
            (outcome,) = await it.step("bucket", {name: states[name]}, **note)
            await it.step("bucket-done", {name: states[name]}, **note)
            return outcome

        await fill(it)
        states = (await it.states())[BUCKETS]
        await it.set("photos", table.POLICY, None)
        assert (await restore("photos")).outcome == "there" and (await it.settings("photos"))[
            "policy"
        ] is None
        await it.buckets.delete("photos")
        await it.buckets.create("photos", 1)
        with pytest.raises(Conflict, match="another tenant"):
            await restore("photos")
        with pytest.raises(Conflict, match="is encrypted"):
            await restore("vault", into="paused")
        assert "without its policy" in (await restore("photos", into="copy")).why
        made = await it.settings("copy")
        assert (made["policy"], made["lifecycle"], made["acl"], made["lock"].days) == (
            None,
            None,
            "private",
            3,
        )
        for name in ("photos", "copy", "vault"):
            await it.buckets.delete(name)
        assert [(await restore(name)).outcome for name in ("photos", "vault")] == ["restored"] * 2
        assert (await it.states())[BUCKETS] == states

    in_cluster(OLD, scenario)


def test_a_bucket_whose_tenant_is_gone_goes_to_the_operators_and_is_private() -> None:
    photos = one_bucket("photos")

    async def scenario(it: CatalogPeer) -> None:
        await it.buckets.create("photos", 1)
        with pytest.raises(Conflict, match="another tenant"):
            await it.step("bucket", photos)
        await it.buckets.delete("photos")
        for _ in range(2):
            assert "belongs to the operators" in (await it.step("bucket", photos))[0].why
        await it.step("bucket-done", photos)
        has = await it.settings("photos")
        assert (await it.buckets.find("photos")).tenant == OPERATORS
        assert (has["policy"], has["acl"], has["title"]) == (None, "private", "Our photos")

    in_cluster(NEW, scenario)


@pytest.mark.parametrize("everything", [False, True])
def test_one_plain_bucket_is_encrypted_where_all_new_ones_are(everything: bool) -> None:
    async def scenario(it: CatalogPeer) -> None:
        await it.objects.keys.set_policy(True)
        (outcome,) = await it.step("bucket", one_bucket("paused"), everything=everything)
        assert (
            ("is plain" in outcome.why) == everything == ((await it.buckets.find("paused")).key_number == 0)
        )

    in_cluster(NEW, scenario)


def test_a_malformed_state_is_refused_and_stores_nothing() -> None:
    old = lost()

    async def scenario(it: CatalogPeer) -> None:
        await it.step("begin", **NOTE)
        await asyncio.sleep(1)
        before, key = it.rows(), f"1/user-{old.ann.id.hex()}"
        for change in (
            {"name": 5},
            {"unknown": 1},
            {"limits": [1, 2, 3]},
            {"id": {"$hex": "x"}},
            {"id": {"$hex": "00"}},
        ):
            state = copy.deepcopy(old.states[ACCOUNTS][key])
            state["rows"][old.ann.id.hex()] |= change
            with pytest.raises(Invalid):
                await it.step("account", {key: state})
        for entry in (
            {key: {}},
            {key: {"rows": {}}},
            {"3/later-00": old.states[ACCOUNTS][key]},
            {"3/encryption": {}},
        ):
            with pytest.raises(Invalid):
                await it.step("account", entry)
        changes: Any = (
            {"shards": 0},
            {"unknown": 1},
            {"tenant": 5},
            {"rights": {"policy": "{"}},
            {"more": []},
        )
        for change in (
            *changes,
            {"more": {"lock": 5}},
            {"more": {"limits": "x"}},
            {"settings": {"lifecycle": {"$hex": "00"}}},
        ):
            with pytest.raises(Invalid):
                await it.step("bucket", {"photos": old.states[BUCKETS]["photos"] | change})
        for note in ({}, NOTE | {"salt": "x"}, NOTE | {"at_us": "now"}):
            with pytest.raises(Invalid):
                await it.step("begin", **note)
        with pytest.raises(NotFound):
            await it.step("bucket-done", one_bucket("paused"))
        assert it.rows() == before

    in_cluster(NEW, scenario)


def test_states_as_they_were_first_released_are_restored_and_written_alike() -> None:
    kept = json.loads((Path(__file__).parents[3] / "data/backup-catalog-1.json").read_text())

    async def scenario(it: CatalogPeer) -> None:
        await it.restore(kept["states"])
        assert await it.states() == kept["states"]
        await sign_in(it, code_of(it, kept["app"]))
        await sign_in(it, kept["recovery_code"])
        id, secret = kept["access_key"]
        assert it.accounts.keys.secret_of(await it.accounts.keys.get(id)) == secret
        await it.accounts.links.open(kept["link"], "sesame, open", "")

    in_cluster(NEW, scenario)


def test_a_cluster_with_two_operators_is_not_empty() -> None:
    """Goal: CATALOG-1."""

    async def scenario(it: CatalogPeer) -> None:
        for name in ("first", "second"):
            await it.accounts.users.create(NewUser(name, role=OPERATOR))
        with pytest.raises(Conflict, match="has the user"):
            await it.step("begin", **NOTE)

    in_cluster(NEW, scenario)


def test_of_two_restores_that_begin_at_once_one_is_refused() -> None:
    async def scenario(it: CatalogPeer) -> None:
        begins = (it.step("begin", **NOTE | {"at_us": at_us}) for at_us in (1, 2))
        results = await asyncio.gather(*begins, return_exceptions=True)
        assert sum(isinstance(one, Conflict) for one in results) == 1

    in_cluster(NEW, scenario)


def test_a_restore_does_not_end_while_a_bucket_is_closed() -> None:
    """Goal: BACKUP-3."""
    bucket = one_bucket("paused")

    async def scenario(it: CatalogPeer) -> None:
        await it.step("begin", **NOTE)
        await it.step("bucket", bucket, everything=True, close=True, **NOTE)
        with pytest.raises(Conflict, match="still closed"):
            await it.step("end", **NOTE)

    in_cluster(NEW, scenario)


def test_once_the_accounts_are_done_no_removed_one_comes_back() -> None:
    """Goal (CATALOG-1): also if its record has several rows, and could not be read at first."""
    old = lost()
    accounts = dict(sorted(old.states[ACCOUNTS].items()))
    several = {key: state for key, state in accounts.items() if len(state.get("rows", ())) > 1}

    async def scenario(it: CatalogPeer) -> None:
        await it.step("begin", **NOTE)
        for turn in "123":
            await it.step("account", {key: state for key, state in accounts.items() if key[0] == turn})
        await it.step("accounts-done", {key: {} for key in several})
        for id in (old.key.key.id, "ann@example.org"):
            await it.accounts.keys.revoke(id)
        for key, state in several.items():
            for column in state["rows"]:
                await kind_of(key.encode()).table(it.replica).change(bytes.fromhex(column), lambda _: None)
        before = await it.states()
        await it.step("account", {key: state for key, state in accounts.items() if key[0] == "3"})
        assert several and await it.states() == before

    in_cluster(NEW, scenario)
