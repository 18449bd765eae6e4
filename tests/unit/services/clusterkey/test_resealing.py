"""What becomes of the stored secrets and marks of a cluster with one of everything."""

import re
from collections import Counter
from typing import Any

import pytest

from peer.identity.accounts.providers import Provider
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.proofs import RECOVERY, Proofs, marking_of
from peer.services.backup.records import Backup, BackupTable, Restored, Secrets, seal, unseal_bytes
from peer.services.clusterkey import stored
from peer.services.clusterkey.stored import SEALED
from tests.support.backup.catalog_world import OLD, CatalogPeer, fill, in_cluster
from tests.support.sources import sources

FIRST, SECOND, THIRD = (bytes([number]) * 32 for number in (OLD, 8, 9))
SECRETS = Secrets(None, b"salt")


async def reseal(it: CatalogPeer, *, dry: bool = False) -> Counter[str]:
    counts: Counter[str] = Counter()
    start: bytes | None = b"\0"
    while start is not None:
        start = await stored.reseal_page(it.replica, it.accounts.sealer, start, counts, dry=dry)
    return counts


def test_nothing_that_the_old_key_has_sealed_is_left_and_all_opens_as_before(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made: list[bytes] = []
    real = Sealer.seal
    monkeypatch.setattr(Sealer, "seal", lambda *given: made.append(real(*given)) or made[-1])
    monkeypatch.setattr(stored, "ROWS_A_PAGE", 2)

    async def scenario(it: CatalogPeer) -> None:
        await fill(it)
        sealer, backups, providers = it.accounts.sealer, BackupTable(it.replica), it.accounts.providers
        await providers.put(Provider("sso", "https://sso.invalid", "id", providers.seal("sso", "secret")))
        backup = Backup("usb", "b1", "/mnt", "", seal(sealer, "b1", SECRETS), False, "", 0, (), 0, 1, 0)
        await backups.change("usb", lambda _: backup)
        await backups.change_restored(lambda _: Restored("b0", 0, seal(sealer, "b0", SECRETS)))
        before, old = await it.states(), list(made)

        def left() -> int:
            values = [value for peer in it.rows() for rows in peer.values() for value in rows.values()]
            return sum(any(one in value for value in values if isinstance(value, bytes)) for one in old)

        sealer.use(SECOND, [FIRST])
        assert await it.states() == before, "CKEY-2"
        there = left()
        assert await reseal(it, dry=True) == {stored.RESEALED: there}
        assert await reseal(it) == {stored.RESEALED: there} and there > len(stored.SEALED)
        assert not await reseal(it)
        await it.replica.env.sleep(5)
        assert left() == 0
        assert await it.states() == before, "a backup has nothing to copy again"
        alone: Any = Sealer(SECOND)
        assert unseal_bytes(alone, "b1", (await backups.find("usb")).sealed) == SECRETS

    in_cluster(OLD, scenario)


def test_recovery_codes_and_applied_files_outlast_two_replacements() -> None:
    async def scenario(it: CatalogPeer) -> None:
        known, accounts = await fill(it), it.accounts
        sealer, proofs = accounts.sealer, Proofs(it.replica.env, accounts.tables, accounts.sealer)
        await accounts.applied.note("file", {"bucket": "1"}, done=True)
        sealer.use(SECOND, [FIRST])
        later = await accounts.factors.new_recovery_codes(known.ben)
        sealer.use(THIRD, [FIRST, SECOND])
        await reseal(it)
        for user, codes, key in ((known.ann, known.codes, FIRST), (known.ben, later, SECOND)):
            proof = await proofs.get(user.id, RECOVERY)
            assert proof is not None and marking_of(proof, sealer) == Sealer(key).marking
            await proofs.use_code(proof, codes[0].replace("-", ""))
        assert await accounts.applied.note("file", {"bucket": "1"}) == []

    in_cluster(OLD, scenario)


def test_a_secret_that_no_key_opens_is_counted_and_stays() -> None:
    async def scenario(it: CatalogPeer) -> None:
        await fill(it)
        before = await it.states()
        it.accounts.sealer.use(SECOND, [])
        assert set(await reseal(it)) == {stored.UNREADABLE}
        it.accounts.sealer.use(FIRST, [])
        assert await it.states() == before

    in_cluster(OLD, scenario)


def test_every_record_with_a_sealed_field_is_sealed_again() -> None:
    classes = [part for text in sources("peer").values() for part in text.split("\nclass ")[1:]]
    sealed = {
        re.split(r"\W", part)[0] for part in classes if re.search(r"\n    sealed: bytes(?!.*,\n)", part)
    }
    assert sealed == {row.kind.record.__name__ for row in SEALED}
