"""Encrypted buckets on simulated peers: what clients read, what the disks hold, and what a change of keys does."""

import asyncio
import random
from typing import Any

import pytest

from atoll.base.etag import etag_of
from atoll.errors import AtollError, Corrupt, NotFound, UnknownOutcome
from peer.objects.encryption.backfill import checked_mark
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.encryption.masters import MissingMaster, fingerprint_of, masters_in
from peer.objects.heads import ENABLED, NEVER, NULL, SUSPENDED, Attributes, Head
from peer.objects.lifecycle import upkeep
from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.multipart.completion import RequestedPart
from peer.objects.references import NAMING
from peer.objects.store import ObjectPut
from tests.support.effort import only
from tests.support.objects.encrypted import CHUNK, LONG, NEW, OLD, SECRET, SHORT, Encrypted, simulate
from tests.support.objects.tended import complete
from tests.support.objects.world import Body
from tests.support.replication.collected import collected
from tests.support.replication.world import error_of
from tests.support.waiting import until

SIZES = [0, 1, 24 * 1024, 24 * 1024 + 1, CHUNK, 3 * CHUNK + 5, 41 * CHUNK + 1]


# --- the cipher


def test_decryption_needs_the_same_ciphertext_salt_and_key() -> None:
    """Goal (CRYPT-3): a text of any length decrypts to itself. A changed ciphertext, another salt or another key raises
    Corrupt."""
    chance = random.Random(3)
    cipher = BucketCipher(OLD)
    for size in (0, 1, 4095, CHUNK, CHUNK + 1, 3 * CHUNK + 17):
        text = chance.randbytes(size)
        sealed, salt = cipher.sealed(text)
        cipher.open(in_place := memoryview(bytearray(sealed)), salt)
        assert cipher.opened(sealed, salt) == in_place == text
        assert size < 16 or sealed != text
        wrong = [(cipher, sealed, bytes(16)), (BucketCipher(NEW), sealed, salt)]
        if size:
            wrong.append((cipher, sealed[:-1] + bytes([sealed[-1] ^ 1]), salt))
        for other, changed, with_salt in wrong:
            with pytest.raises(Corrupt):
                other.opened(changed, with_salt)
            with pytest.raises(Corrupt):
                other.open(memoryview(bytearray(changed)), with_salt)


def test_different_texts_have_different_keystreams() -> None:
    """Goal (CRYPT-1): two texts that differ in one byte have unrelated ciphertexts, so that these tell nothing about the
    difference."""
    cipher = BucketCipher(OLD)
    one, other = (cipher.sealed(bytes(4096) + end)[0] for end in (b"a", b"b"))
    same = sum(a == b for a, b in zip(one, other, strict=True))
    assert same < 64, "about 16 of 4,096 bytes agree by chance"


# --- objects


@pytest.mark.parametrize("size", SIZES)
def test_any_range_reads_back_and_the_disks_hold_no_plain_text(size: int) -> None:
    """Goal: every peer returns the object and any range of it, with the length and ETag of the plain text. The disks hold no
    plain text."""
    chance = random.Random(size)
    content = chance.randbytes(size)

    async def scenario(it: Encrypted) -> None:
        head = await it.put(b"key", content)
        assert (head.size, head.etag) == (size, etag_of(content, CHUNK))
        for objects in it.all:
            assert await it.get(b"key", by=objects) == content
        for _ in range(5):
            start, stop = sorted(chance.randint(0, size) for _ in range(2))
            assert await it.get(b"key", start=start, stop=stop) == content[start:stop]
        assert not size or not it.on_disks(content[:64]) or size < 64

    simulate(scenario)


def test_equal_chunks_of_a_bucket_are_stored_once() -> None:
    """Goal (CRYPT-2): equal chunks are stored once within a bucket, also if they come in different puts. In another bucket
    they have other ciphertexts."""

    async def scenario(it: Encrypted) -> None:
        content = random.Random(1).randbytes(CHUNK) * 3
        before = it.chunks()
        await it.put(b"one", content)
        await it.put(b"two", content, by=it.b)
        assert it.chunks() == before + 1
        await it.put(b"one", content, "other")
        assert it.chunks() == before + 2
        assert await it.get(b"one", "other") == content

    simulate(scenario)


def test_a_copy_shares_chunks_in_its_bucket_and_keeps_its_etag_in_others() -> None:
    """Goal: a copy within a bucket refers to the same chunks. A copy into another bucket, encrypted or plain, is encrypted
    anew or decrypted, and keeps its ETag."""

    async def scenario(it: Encrypted) -> None:
        await it.a.keys.set_policy(False)
        await it.a.buckets.create("plain", 2)
        contents = {b"long": LONG, b"short": SHORT, b"empty": b""}
        for key, content in contents.items():
            head = await it.put(key, content)
            found, before = await it.b.find("bucket", key), it.chunks()
            same = await it.b.copies.copy(found, "bucket", key + b" again")
            assert it.chunks() == before and same.etag == head.etag
            there = await it.b.copies.copy(found, "other", key)
            back = await it.b.copies.copy(await it.c.find("other", key), "plain", key)
            assert there.etag == back.etag == head.etag
            assert await it.get(key + b" again") == await it.get(key, "other") == content
            assert await it.get(key, "plain") == content
            assert not back.key_number

    simulate(scenario)


def test_parts_and_ranges_of_other_objects_make_an_encrypted_object() -> None:
    """Goal: an upload can combine a part that a client sent, a range of an object in the same bucket, and a range of an
    object in a bucket with another key."""

    async def scenario(it: Encrypted) -> None:
        await it.put(b"here", LONG)
        await it.put(b"there", LONG, "other")
        parts = it.a.multipart
        upload = await parts.begin("bucket", b"key", content_type="")
        one = await parts.put_part("bucket", b"key", upload, 1, Body(LONG), size=len(LONG))
        here, there = await it.a.find("bucket", b"here"), await it.b.find("other", b"there")
        two = await parts.copy_part(here, 100, 3 * CHUNK + 1, "bucket", b"key", upload, 2)
        three = await it.b.multipart.copy_part(there, CHUNK, 2 * CHUNK, "bucket", b"key", upload, 3)
        wanted = [RequestedPart(part.number, part.etag) for part in (one, two, three)]
        head = await it.c.multipart.complete("bucket", b"key", upload, wanted)
        expected = LONG + LONG[100 : 3 * CHUNK + 1] + LONG[CHUNK : 2 * CHUNK]
        assert await it.get(b"key") == expected and head.size == len(expected)
        assert await it.get(b"key", start=5 * CHUNK, stop=7 * CHUNK) == expected[5 * CHUNK : 7 * CHUNK]
        assert not it.on_disks(SECRET)

    simulate(scenario)


# --- switched on later


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_no_plain_object_is_added_once_encryption_is_on(versioning: int) -> None:
    """Goal (BUCKET-5): clients write through all peers while a bucket's encryption is switched on. Every put that ends after
    that is encrypted, also if it began before, and each object stays readable."""

    async def scenario(it: Encrypted) -> None:
        if versioning:
            await it.a.buckets.set_versioning("bucket", versioning)
        switched = False
        late: list[Head] = []

        async def write(number: int) -> None:
            content = (LONG, SHORT)[number % 2] + b"%d" % number
            await asyncio.sleep(number * 0.004)
            was_on = switched
            try:
                head = await it.put(b"%d" % number, content, by=it.all[number % 3])
            except UnknownOutcome:  # the head and the new setting reached the owners at once: clients retry
                head = await it.put(b"%d" % number, content, by=it.all[number % 3])
            late.extend([head] if was_on or switched else [])
            assert await it.get(b"%d" % number, by=it.all[(number + 1) % 3]) == content

        async def switch() -> None:
            nonlocal switched
            await asyncio.sleep(0.1)
            await it.b.buckets.encrypt("bucket")
            switched = True

        await asyncio.gather(switch(), *(write(number) for number in range(60)))
        assert len(late) > 10 and all(head.key_number for head in late)
        for number in range(60):
            assert (await it.get(b"%d" % number)).startswith(SECRET)

    simulate(scenario, switched_on=False)


def test_an_upload_that_began_plain_becomes_an_encrypted_object() -> None:
    """Goal: if a bucket is encrypted between two parts of an upload, the completed object is encrypted and holds both
    parts."""

    async def scenario(it: Encrypted) -> None:
        upload = await it.a.multipart.begin("bucket", b"key", content_type="")
        await it.a.multipart.put_part("bucket", b"key", upload, 1, Body(LONG), size=len(LONG))
        await it.b.buckets.encrypt("bucket")
        await it.a.multipart.put_part("bucket", b"key", upload, 2, Body(LONG), size=len(LONG))
        head = await it.c.multipart.complete("bucket", b"key", upload, None)
        assert head.key_number and await it.get(b"key") == LONG + LONG

    simulate(scenario, switched_on=False)


# --- what was there before


@pytest.mark.parametrize("versioning", only([NEVER], [ENABLED, SUSPENDED]))
def test_upkeep_encrypts_existing_versions_without_visible_change(versioning: int) -> None:
    """Goal (REWRITE-1): upkeep encrypts the objects that a bucket held before. Each version keeps its id, time, ETag, tags
    and content. After garbage collection no disk holds plain text."""

    async def scenario(it: Encrypted) -> None:
        if versioning:
            await it.a.buckets.set_versioning("bucket", ENABLED)
        contents = {
            b"short": SHORT,
            b"long": LONG,
            b"many": SECRET * (41 * CHUNK // len(SECRET) + 1),
            b"empty": b"",
        }
        for number in range(3 if versioning else 1):
            if number == 2:
                await it.a.buckets.set_versioning("bucket", versioning)
            for key, content in contents.items():
                await it.put(key, b"%d" % number + content)
        if versioning:
            await it.a.delete("bucket", b"short")
            newest = (await it.a.find("bucket", b"long")).head.version
            await it.a.delete(
                "bucket", b"long", version=newest
            )  # the version before is current again, and also in history
        await it.a.retag("bucket", b"many", {"of": "many"})
        before = await versions(it)
        assert len(before) >= len(contents) and it.on_disks(SECRET)

        await it.b.buckets.encrypt("bucket")
        peers = collected(*it.stores, naming=NAMING)
        workers = [
            Upkeep(one.peer.replica, one.peer.rows, objects)
            for one, objects in zip(it.stores, it.all, strict=True)
        ]
        for one in workers:
            await complete(one)
        for one in workers:
            await complete(one)  # rows that were newer than their head in the first pass
        assert await versions(it) == before
        assert sum(one.detail["encrypted"] for one in workers) >= len(before)
        assert not sum(one.detail["plain"] for one in workers)
        await until(lambda: not it.on_disks(SECRET), 120)
        assert await versions(it) == before, "garbage collection took what is needed"
        await it.put(b"many", b"newer")
        await it.a.delete("bucket", b"empty")
        await asyncio.sleep(60)
        after = await versions(it)
        for (key, version), told in before.items():
            if version != NULL:
                assert after[key, version][:3] == told[:3] and after[key, version][4] == told[4]
        assert all(one.garbage.detail["dropped"] for one in peers), "each owner dropped references"

    simulate(scenario, switched_on=False)


@pytest.mark.parametrize("restarted", [False, True])
def test_a_bucket_that_is_encrypted_during_a_pass_does_not_wait_an_hour(restarted: bool) -> None:
    """Goal: if upkeep is started during a pass that is past the bucket, one more pass follows at once, and no third. That
    holds also for a pass that a restart has interrupted."""

    async def scenario(it: Encrypted) -> None:
        keys = [b"%d" % number for number in range(12)]
        for key in keys:
            await it.put(key, SHORT)
        workers = []
        for one, objects in zip(it.stores, it.all, strict=True):
            worker = Upkeep(one.peer.replica, one.peer.rows, objects)
            while worker._at.done != "other":
                assert await worker.step()
            await worker._save_position()
            workers.append(Upkeep(one.peer.replica, one.peer.rows, objects) if restarted else worker)
        await it.b.buckets.encrypt("bucket")
        for worker in workers:
            worker.start()
            for _ in range(100):
                await worker.step()
        assert all([(await it.b.find("bucket", key)).head.key_number for key in keys])
        for worker in workers:  # a pass that has encrypted something is checked by another
            assert worker.detail["passes"] == 2 + bool(worker.detail["encrypted"])

    simulate(scenario, switched_on=False)


async def versions(it: Encrypted) -> dict[tuple[bytes, str], tuple[Any, ...]]:
    """What a client sees of each version, by (key, version id): ETag, time, tags, whether it is the latest one, and
    content."""
    found: dict[tuple[bytes, str], tuple[Any, ...]] = {}
    for one in (await it.c.versions("bucket")).entries:
        head = one.head
        if not head.is_marker:
            content = await it.get(one.key, version=head.version)
            found[one.key, head.version] = (head.etag, head.modified_us, head.tags, one.latest, content)
    return found


def test_background_encryption_does_not_undo_concurrent_client_changes() -> None:
    """Goal: if clients put, tag and delete objects while upkeep encrypts them, the clients' changes stand."""

    async def scenario(it: Encrypted) -> None:
        for number in range(30):
            await it.put(b"%d" % number, LONG + b"%d" % number)
        await it.b.buckets.encrypt("bucket")
        worker = Upkeep(it.stores[0].peer.replica, it.stores[0].peer.rows, it.a)
        known = await it.a.buckets.find("bucket")

        async def client(number: int) -> None:
            await asyncio.sleep(number * 0.003)
            key = b"%d" % number
            if number % 3 == 0:
                await it.put(key, b"new", by=it.c)
            elif number % 3 == 1:
                await it.c.delete("bucket", key)
            else:
                await it.c.retag("bucket", key, {"a": "b"})

        async def encrypt(number: int) -> None:
            await it.a.rewriting.encrypt(known, b"%d" % number, NULL)

        both = [one(number) for number in range(30) for one in (client, encrypt)]
        await asyncio.gather(*both)
        await complete(worker)
        for number in range(30):
            key = b"%d" % number
            if number % 3 == 1:
                assert isinstance(await error_of(it.get(key)), NotFound)
            else:
                assert await it.get(key) == (LONG + key if number % 3 else b"new")
                assert (await it.b.find("bucket", key)).head.tags == ({"a": "b"} if number % 3 else None)

    simulate(scenario, switched_on=False)


def test_the_encryption_key_of_a_deleted_bucket_is_erased_from_the_disks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: after a bucket was deleted, no row or chunk holds its key. If the peer that deleted the bucket died before it
    removed the key, upkeep removes it."""

    async def scenario(it: Encrypted) -> None:
        collected(*it.stores, naming=NAMING)
        seal = it.a.keys.masters.fingerprints[0]
        assert it.on_disks(b"\1" + seal)
        await it.a.buckets.delete("bucket")
        it.b.buckets._keys = None  # as if the peer died after the bucket's deletion was decided
        await it.b.buckets.delete("other")
        await asyncio.sleep(100)
        assert it.on_disks(b"\1" + seal)
        for one, objects in zip(it.stores, it.all, strict=True):
            await complete(Upkeep(one.peer.replica, one.peer.rows, objects))
        await until(lambda: not it.on_disks(b"\1" + seal), 120)
        assert (await it.a.keys.policy()) is not None

    monkeypatch.setattr(upkeep, "KEY_AGE_S", 90.0)
    simulate(scenario)


def test_a_leap_of_the_clock_deletes_no_key_whose_bucket_may_yet_appear() -> None:
    async def scenario(it: Encrypted) -> None:
        it.b.buckets._keys = None  # leaves a key without a bucket, as in the middle of a creation
        await it.b.buckets.delete("other")
        it.stores[0].peer.world.leap()
        for one, objects in zip(it.stores, it.all, strict=True):
            worker = Upkeep(one.peer.replica, one.peer.rows, objects)
            await complete(worker)
            assert worker.detail["strays"] == 0

    simulate(scenario)


def test_many_settings_do_not_hide_a_leftover_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: upkeep deletes the key of a deleted bucket, although each peer has more settings than a pass examines."""

    async def scenario(it: Encrypted) -> None:
        await it.a.keys.set_policy(False)
        for number in range(40):
            await it.a.buckets.create(f"bucket-{number}", 1)
            await it.a.settings.set(f"bucket-{number}", "policy", b"x")
        it.b.buckets._keys = None  # as if the peer died after the bucket's deletion was decided
        await it.b.buckets.delete("other")
        deleted = 0
        for one, objects in zip(it.stores, it.all, strict=True):
            worker = Upkeep(one.peer.replica, one.peer.rows, objects)
            await complete(worker)
            deleted += worker.detail["strays"]
        assert deleted == 1

    monkeypatch.setattr(upkeep, "KEY_AGE_S", 0.0)
    monkeypatch.setattr(upkeep, "MAX_STRAYS", 6)
    simulate(scenario)


# --- the master key


def test_a_peer_without_the_master_key_serves_all_but_encrypted_buckets() -> None:
    """Goal: a peer without the master key raises MissingMaster for contents of encrypted buckets, and reports that it lacks
    a key. Plain buckets and deletions work."""

    async def scenario(it: Encrypted) -> None:
        await it.a.keys.set_policy(False)
        await it.a.buckets.create("plain", 2)
        await it.put(b"key", LONG)
        without = it.gateway(2)
        assert isinstance(await error_of(it.get(b"key", by=without)), MissingMaster)
        assert isinstance(await error_of(it.put(b"new", SHORT, by=without)), MissingMaster)
        assert without.keys.lacking
        await it.put(b"key", LONG, "plain", by=without)
        assert await it.get(b"key", "plain", by=without) == LONG
        assert (await without.delete("bucket", b"key")).existed

    simulate(scenario)


def test_a_new_master_key_rewrites_no_data() -> None:
    """Goal (KEY-1): a rotation seals the buckets' keys with the new master key and rewrites no objects. Afterwards the new
    master key alone is enough, also for buckets created meanwhile through a peer that has only the old one."""

    async def scenario(it: Encrypted) -> None:
        await it.put(b"key", LONG)
        both = [it.gateway(number, NEW, OLD) for number in range(3)]
        before = it.chunks()
        made = [it.a.buckets.create(f"bucket{number}", 1) for number in range(5)]
        results: list[Any] = await asyncio.gather(
            both[1].keys.rotate(fingerprint_of(NEW)), *made, return_exceptions=True
        )
        assert results[0] >= 2
        assert it.chunks() - before <= 2 + 2 * 5, "keys alone"
        for number, result in enumerate(results[1:]):
            if isinstance(result, AtollError):  # this peer does not know the new master yet
                assert isinstance(result, MissingMaster)
                await both[0].buckets.create(f"bucket{number}", 1)
        only = it.gateway(2, NEW)
        assert await it.get(b"key", by=only) == LONG
        for number in range(5):
            await it.put(b"key", SHORT, f"bucket{number}", by=only)
        await only.keys.check_master()
        assert not only.keys.lacking and await only.keys.rotate(fingerprint_of(NEW)) == 0
        outdated = it.gateway(0, OLD)
        await outdated.keys.check_master()
        assert outdated.keys.lacking

    simulate(scenario)


def test_master_keys_are_read_by_line_and_errors_never_show_the_content() -> None:
    """Goal: comments and blank lines are skipped. An error names the source and never shows its content."""
    assert masters_in(f"# new\n{NEW.hex()}\n\n{OLD.hex().upper()}  # old\n", "x") == [NEW, OLD]
    for text in ("", "# none\n", "ab" * 31, "secret" * 20, f"{OLD.hex()}\nsecret"):
        with pytest.raises(AtollError) as refused:
            masters_in(text, "the file k")
        assert "the file k" in str(refused.value) and "secret" not in str(refused.value)


def test_old_versions_that_a_rule_keeps_are_encrypted() -> None:
    """Goal: upkeep encrypts versions that are old enough to expire, but are kept."""

    async def scenario(it: Encrypted) -> None:
        await it.a.buckets.set_versioning("bucket", ENABLED)
        for _ in range(5):
            await it.put(b"key", SHORT)
        rules = Lifecycle.parse({"rules": [{"expire_old": {"days": 1, "keep": 2}}]})
        await it.a.settings.set("bucket", SETTING, rules.encode())
        await it.b.buckets.encrypt("bucket")
        await asyncio.sleep(30)
        for one, objects in zip(it.stores, it.all, strict=True):
            await complete(Upkeep(one.peer.replica, one.peer.rows, objects, day_s=10.0))
        left = [await it.a.find("bucket", key, version=version) for key, version in await versions(it)]
        assert [bool(one.head.key_number) for one in left] == [True] * 3

    simulate(scenario, switched_on=False)


def test_peers_that_miss_the_start_encrypt_soon_and_report_it_only_then() -> None:
    """UPKEEP-5."""

    async def scenario(it: Encrypted) -> None:
        keys = [b"%d" % number for number in range(12)]
        for key in keys:
            await it.put(key, SHORT)
        workers = [
            Upkeep(one.peer.replica, one.peer.rows, objects)
            for one, objects in zip(it.stores, it.all, strict=True)
        ]
        for one in workers:
            await complete(one)
        bucket = await it.b.buckets.encrypt("bucket")
        due = checked_mark(it.stores[0].peer.replica.tag, [bucket.id])
        for _ in range(60):
            for one in workers:
                while await one.step():
                    pass
            if all(objects.keys.info()["checked"] == due for objects in it.all):
                break
            await asyncio.sleep(5)
        else:
            pytest.fail("not checked within five minutes")
        for key in keys:
            assert (await it.a.find("bucket", key)).head.key_number
        assert all(one.due_s() > one.env.now() + 3000 for one in workers), "the passes come to rest"

    simulate(scenario, switched_on=False)


def test_an_expired_marker_that_stays_for_its_private_folder_is_encrypted() -> None:
    async def scenario(it) -> None:
        await it.a.settings.set(
            "bucket", SETTING, Lifecycle.parse({"rules": [{"expire": {"days": 2}}]}).encode()
        )
        marker = ObjectPut(Attributes("application/x-directory", {"mode": "040700"}), size=0)
        await it.a.write("bucket", b"d/", Body(b""), marker)
        await asyncio.sleep(40)
        await it.put(b"d/a", b"hello")
        await it.b.buckets.encrypt("bucket")
        for store, objects in zip(it.stores, it.all, strict=True):
            await complete(Upkeep(store.peer.replica, store.peer.rows, objects, day_s=10))
        assert (await it.a.find("bucket", b"d/")).head.key_number

    simulate(scenario, switched_on=False)
