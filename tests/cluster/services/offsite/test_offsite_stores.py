"""Goal: a folder, Atoll, MinIO, Garage, SeaweedFS and Ceph do the same behind `Store`, and their refusals are understood."""

import asyncio
import itertools
import random
import secrets
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvloop

from atoll.errors import Invalid
from peer.services.backup.guarded_stores import guarded_store
from peer.services.backup.target import escaping, folder_store, s3_past, s3_requests, s3_store
from peer.services.backup.target.names import folder_of
from peer.services.backup.target.opening import open_store, open_to_read
from peer.services.backup.target.store import Address, Credentials, Store, TargetError
from tests.support.backup.scripted_store import blocks_of
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account

OUTSIDE = pytest.mark.outside
S3 = [
    "atoll",
    pytest.param("minio", marks=OUTSIDE),
    pytest.param("ceph", marks=OUTSIDE),
    pytest.param("garage", marks=OUTSIDE),
    pytest.param("seaweedfs", marks=OUTSIDE),
]
KEYS = [
    *("a", "a/b", "a-", "a b+c", "a//b", "..", "a/", "%2F", "\x01\n", "\u00e4", "a\u0308", "A", "\U0001f3dd", "xl.meta"),
    *("&<>'\"=;,#?~!$()[]{}^`", "k" * 1024, "d/" * 500, "site/.uploads/z", "doc.versions/z"),
]  # fmt: skip
LARGE = random.Random(1).randbytes((8 << 20) + 1)


@pytest.fixture(scope="module")
def atoll(request: pytest.FixtureRequest) -> Account:
    world = request.getfixturevalue("cluster")
    return Account(world.place(0).s3_url, *world.credentials)


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.minio(tmp_path_factory.mktemp("minio")) as root:
        yield root


@pytest.fixture(scope="module")
def garage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.garage(tmp_path_factory.mktemp("garage")) as key:
        yield key


@pytest.fixture(scope="module")
def seaweedfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.seaweedfs(tmp_path_factory.mktemp("seaweedfs")) as key:
        yield key


@pytest.fixture(scope="module")
def ceph(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.ceph(tmp_path_factory.mktemp("ceph")) as key:
        yield key


def new_bucket(account: Account, *, locked: bool = False) -> str:
    name = f"target-{secrets.token_hex(4)}"
    headers = {"x-amz-bucket-object-lock-enabled": "true"} if locked else {}
    assert account.send("PUT", name, headers=headers).status == 200
    if locked:
        rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
        told = f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
        assert account.send("PUT", name, {"object-lock": ""}, told.encode()).status == 200
    return name


@asynccontextmanager
async def opened(account: Account, path: str, at_us: int | None = None) -> AsyncIterator[Store]:
    """The region is not given."""
    place = Address.parse(f"{account.url}/{path}"), Credentials(account.access, account.secret)
    store = guarded_store(*place, local=True) if at_us is None else open_to_read(*place, at_us)
    try:
        yield store
    finally:
        await store.close()


async def sizes(store: Store, prefix: str = "") -> dict[str, int]:
    entries = [one async for page in store.list(prefix) for one in page]
    assert len({one.name for one in entries}) == len(entries)
    return {one.name: one.size for one in entries}


async def conforms(store: Store, *, reads_folders: bool = False) -> None:
    """`reads_folders`: as SeaweedFS, which gives a folder as an empty file."""
    await store.probe()
    assert await sizes(store) == {}
    folders = [folder_of("photos", key.encode()) for key in KEYS]
    files = {f"{folder}{name}": folder.encode() * at for at, name in enumerate("01") for folder in folders}
    before_us = await store.now_us()
    await asyncio.gather(*(store.put(name, data) for name, data in files.items()))
    listed = await sizes(store)
    listed.pop(escaping.ESCAPE_MARK, None)
    assert listed == {name: len(data) for name, data in files.items()}
    assert len(list(itertools.groupby(name.rpartition("/")[0] for name in listed))) == len(folders)
    assert [await store.read(name, len(data)) for name, data in files.items()] == list(files.values())
    after_us = await store.now_us() + 1_000_000
    assert all([before_us <= one.modified_us <= after_us async for page in store.list("") for one in page])
    assert list(await sizes(store, "photos/a/b@/")) in (
        ["photos/a/b@/0", "photos/a/b@/1"],
        ["photos/a/b@/1", "photos/a/b@/0"],
    )
    assert await sizes(store, "nothing/") == {} and await store.folders("nothing/") == []
    assert await store.folders("photos/") == sorted({f"photos/{one.split('/')[1]}/" for one in folders})

    for data in (b"", b"small", LARGE):
        await store.put_stream("streams/one", blocks_of(data, 999_999), len(data) // 2)
        assert await store.read("streams/one", len(data)) == data
    async with aclosing(store.get("streams/one")) as blocks:
        assert LARGE.startswith(await anext(blocks))
    with pytest.raises(ConnectionError, match="of the source"):
        await store.put_stream("streams/failed", blocks_of(LARGE, then=ConnectionError("of the source")), 0)
    assert await sizes(store, "streams/") == {"streams/one": len(LARGE)}

    originals = {name: data for name, data in files.items() if data} | {"streams/one": LARGE}
    for name, data in originals.items():
        await store.duplicate(name, f"{name}-again", len(data))
        assert await store.read(f"{name}-again", len(data)) == data
        await store.delete(f"{name}-again")
    for name, size in (("never/there", 1), ("never/there", len(LARGE)), ("streams/one", 1)):
        with pytest.raises(TargetError):
            await store.duplicate(name, "streams/failed", size)

    for name, most, cause in [
        ("streams/one", 10, "damaged"),
        ("streams/failed", 10, "missing"),
        ("no folder" if reads_folders else "streams", 10, "missing"),
    ]:
        with pytest.raises(TargetError) as caught:
            await store.read(name, most)
        assert caught.value.cause == cause
    for name in ("", "../out", "/out", "a//b", "a/./b", "a/"):
        with pytest.raises(TargetError, match="not a name"):
            await store.put(name, b"")
    await asyncio.gather(*map(store.delete, [*files, "streams/one", "never/there"]))
    assert set(await sizes(store)) <= {escaping.ESCAPE_MARK}


def test_a_folder_conforms(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_store, "PAGE", 7)
    uvloop.run(conforms(open_store(Address.parse(str(tmp_path / "copy")))))


@pytest.mark.parametrize(
    ("kind", "locked"),
    [
        ("atoll", False),
        pytest.param("atoll", True, marks=pytest.mark.slow),
        *(
            pytest.param(*one, marks=OUTSIDE)
            for one in [
                ("minio", False),
                ("minio", True),
                ("ceph", False),
                ("garage", False),
                ("seaweedfs", False),
            ]
        ),
    ],
)
def test_an_s3_store_conforms(
    kind: str, locked: bool, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3_store, "PAGE", 7)
    monkeypatch.setattr(s3_store, "MAX_COPY_BYTES", len(LARGE) - 1)
    monkeypatch.setattr(s3_store, "COPY_PART_BYTES", 0)
    account = request.getfixturevalue(kind)
    bucket = new_bucket(account, locked=locked)
    assert account.send("PUT", f"{bucket}/beside", body=b"theirs").status == 200

    async def main() -> None:
        async with opened(account, f"{bucket}/ü +{'p' * 59}") as store:
            await conforms(store, reads_folders=kind == "seaweedfs")

    uvloop.run(main())
    assert account.send("GET", bucket, {"uploads": ""}).xml.find("Upload") is None


@pytest.mark.parametrize("kind", S3)
def test_real_refusals_are_understood(
    kind: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    account = request.getfixturevalue(kind)
    bucket = new_bucket(account)

    def refused(account: Account, bucket: str) -> list[TargetError]:
        async def main() -> list[TargetError]:
            async with opened(account, bucket) as store:
                works = store.probe(), store.read("a", 1), store.put("a", LARGE), store.delete("a")
                return await asyncio.gather(*works, return_exceptions=True)

        return uvloop.run(main())

    for wrong in (replace(account, secret="wrong" * 8), replace(account, access="GK" + "0" * 24)):
        assert [error.cause for error in refused(wrong, bucket)] == ["keys"] * 4
    if kind != "seaweedfs":  # a put of its administrator creates the bucket
        assert [error.cause for error in refused(account, "no-such-bucket")] == ["no-bucket"] * 4
    behind = SimpleNamespace(time=lambda: time.time() - 3 * 86400, strftime=time.strftime, gmtime=time.gmtime)
    monkeypatch.setattr(s3_requests, "time", behind)
    for error in refused(account, bucket):
        assert "differ by 4,320 minutes" in str(error)


@OUTSIDE
def test_a_key_that_may_not_delete_does_all_else(minio: Account, tmp_path: Path) -> None:
    bucket = new_bucket(minio, locked=True)
    user = other_stores.minio_user(minio, tmp_path, "adder", "s3:PutObject", "s3:GetObject", "s3:ListBucket")

    async def main() -> None:
        async with opened(user, bucket) as store:
            await store.probe()
            await store.put_stream("a", blocks_of(LARGE), len(LARGE))
            with pytest.raises(TargetError) as caught:
                await store.delete("a")
            assert caught.value.cause == "forbidden" and await store.read("a", len(LARGE)) == LARGE

    uvloop.run(main())


@pytest.mark.parametrize("kind", S3)
def test_only_dead_uploads_are_aborted(
    kind: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3_store, "PAGE", 2)
    account = request.getfixturevalue(kind)
    bucket, dead = new_bucket(account), {f"b/dead ü+%25{number}@/file" for number in range(5)}
    for name in (*dead, "b/alive@/file"):
        account.do("POST", f"{bucket}/{name}", {"uploads": ""})

    async def main() -> None:
        async with opened(account, bucket) as store:
            await store.abort_uploads(dead.__contains__)

    uvloop.run(main())
    left = [one.text for one in account.do("GET", bucket, {"uploads": ""}).xml.iter("Key")]
    assert left == ["b/alive@/file"]


@pytest.mark.parametrize("kind", S3[:3])
def test_the_past_of_a_target_is_what_it_listed_then(
    kind: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: ASITWAS-1, with the versions of a name spread over pages, and with more files than are remembered.
    Garage has no versions, and SeaweedFS 4.18 skips some between pages."""
    monkeypatch.setattr(s3_store, "PAGE", 3)
    monkeypatch.setattr(s3_past, "MAX_CACHED_IDS", 3)
    account, rng = request.getfixturevalue(kind), random.Random(1)
    bucket = new_bucket(account)
    account.do("PUT", bucket, {"versioning": ""}, other_stores.VERSIONING)
    names = ["a/x", "a/x ü+%25", "a/x%3A1", "a/x%3A2", "a/xy", "b/c/d", "e/f"]

    async def main() -> None:
        files: dict[str, bytes] = {}
        states: dict[int, dict[str, bytes]] = {}
        async with opened(account, f"{bucket}/p") as store:
            for _ in range(3):
                deleted = rng.sample(names, 2)
                for name in rng.choices(names, k=12):
                    if name in deleted:
                        await store.delete(name)
                        files.pop(name, None)
                    else:
                        files[name] = rng.randbytes(rng.randrange(1, 20))
                        await store.put(name, files[name])
                ended_us = await store.now_us()
                while await store.now_us() == ended_us:  # noqa: ASYNC110 - stores tell whole seconds
                    await asyncio.sleep(0.05)
                states[ended_us + 999_999] = dict(files)
            await store.put("later/file", b"")
            assert await store.has_versions("later/file")
        for at_us, files in {0: {}, **states}.items():
            async with opened(account, f"{bucket}/p", at_us) as past:
                assert {name: await past.read(name, 20) for name in files} == files, "before any listing"
                for name in {*names, "later/file"} - files.keys():
                    with pytest.raises(TargetError, match="not there at that time"):
                        await past.read(name, 20)
                assert await sizes(past) == {name: len(data) for name, data in files.items()}
                assert {name: await past.read(name, 20) for name in files} == files
                assert await past.folders("") == sorted({name[:2] for name in files})
                with pytest.raises(TargetError, match="cannot be changed"):
                    await past.put("a/x", b"")

    uvloop.run(main())


def test_a_folder_has_no_past(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="leave out --target-at"):
        open_to_read(Address.parse(str(tmp_path)), None, 1)
