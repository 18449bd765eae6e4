"""Each feature through each interface, beside what a user would pick instead (docs/internals/benchmarks.md).

Every test checks the bytes that were copied, and adds rows to a table that is printed for each setup.
"""

import base64
import hashlib
import http.client
import io
import json
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import batched
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import urllib3
from minio import Minio
from minio.deleteobjects import DeleteObject

from tests.support.backup.drills import Target
from tests.support.cluster.home_server import Store, content, installed, run
from tests.support.cluster.side_by_side import Bench, Input, Setup, Turn, bench_in
from tests.support.cluster.throughput import BUCKET, store_through
from tests.support.dav.client import basic
from tests.support.effort import few
from tests.support.importing.other_stores import VERSIONING
from tests.support.ports import free_base
from tests.support.s3.programs import files_in, same
from tests.support.waiting import wait_until
from tools.lab.bench.workloads import BATCH, KIB, MIB, TINY

pytestmark = pytest.mark.figures

SETUPS = {
    "one_disk": Setup("One disk", 1, secure=False),
    "four_disks": Setup("Four disks with TLS and encryption", 4, secure=True),
}
FILES, IMPORTED_FILES, LARGE_MIB = few(200, 5_000), few(200, 2_000), few(16, 256)
TREE = Input("tree", f"{FILES:,} small files", FILES)
IMPORTED_TREE = Input("imported-tree", f"{IMPORTED_FILES:,} small files", IMPORTED_FILES)
SMALL = Input("small", "a file of 4 KiB", size=4 * KIB)
LARGE = Input("large", f"a file of {LARGE_MIB} MiB", size=LARGE_MIB * MIB)
OBJECTS = {
    "small": (few(50, 500), 4 * KIB, "4 KiB"),
    "large": (few(1, 2), few(16, 64) * MIB, f"{few(16, 64)} MiB"),
}
"""For clients of single objects: how many in a turn, their size, and its name."""

RCLONE = ("--s3-provider=Minio", "--s3-no-check-bucket", "--fast-list", "--transfers=16", "--buffer-size=0")
"""These options and the next had the least CPU time of those that keep the files' times and verify their bytes."""
RCLONE_UP = (*RCLONE, "--no-check-dest", "--s3-no-head", "--s3-upload-cutoff=1G")
RCLONE_DOWN = (*RCLONE, "--no-check-dest", "--s3-no-head-object", "--multi-thread-streams=0")
RCLONE_UNCHANGED = (*RCLONE, "--update", "--use-server-modtime")


def each(*inputs: Input) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(
        "given", inputs, ids=lambda given: "large" if given is LARGE else given.name
    )


@pytest.fixture(scope="module", params=SETUPS)
def bench(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    home = tmp_path_factory.mktemp("features")
    try:
        with bench_in(home, SETUPS[request.param]) as running:
            yield running
            with request.config.pluginmanager.getplugin("capturemanager").global_and_fixture_disabled():
                print(running.table())
    finally:
        shutil.rmtree(home)


def assert_holds(store: Store, bucket: str, folder: Path) -> None:
    """The bucket has the folder's files. Of a tree, every tenth is read; the rows that download it compare all."""
    names = sorted(map(str, files_in(folder)))
    listed = {one.object_name: one.size for one in s3_of(store).list_objects(bucket, recursive=True)}
    assert listed == {name: (folder / name).stat().st_size for name in names}
    for name in names[::10]:
        reply = store.account.do("GET", f"{bucket}/{name}")
        is_right = reply.body == (folder / name).read_bytes()
        assert is_right, name
        assert ("x-amz-server-side-encryption" in reply.headers) == bool(store.ca_file)


# --- the commands


def upload(store: Store, folder: Path, turn: Turn) -> None:
    """Copy a folder into a new bucket of its name."""
    store.create_bucket(folder.name)
    with turn.timed(store):
        if not store.api_url:
            store.rclone("copy", *RCLONE_UP, folder, f":s3:{folder.name}")
        elif (folder / "file").exists():
            store.atoll("cp", folder / "file", f"s3://{folder.name}/")
        else:
            store.atoll("sync", folder, f"s3://{folder.name}")
    store.prepared.add(folder.name)


def uploaded(bench: Bench, store: Store, given: Input, turn: Turn) -> Path:
    """The turn's folder, which the store has. It is uploaded only if no earlier test did that."""
    folder = bench.folder(given, turn)
    if folder.name not in store.prepared:
        upload(store, folder, replace(turn))
    return folder


def beside_minio(bench: Bench, work: str, beside: str, side: Callable[[Store, Turn], None]) -> None:
    bench.compare(work, beside, partial(side, bench.atoll), partial(side, bench.minio))


def command_for(given: Input) -> str:
    return f"`atoll {'cp' if given.size else 'sync'}` of {given.label}"


@each(TREE, SMALL, LARGE)
def test_command_up(bench: Bench, given: Input) -> None:
    def side(store: Store, turn: Turn) -> None:
        upload(store, folder := bench.folder(given, turn), turn)
        assert_holds(store, folder.name, folder)

    beside_minio(bench, f"{command_for(given)}, up", "rclone, MinIO", side)


@each(TREE, SMALL, LARGE)
def test_command_down(bench: Bench, given: Input) -> None:
    def download(store: Store, folder: Path, turn: Turn) -> None:
        with bench.scratch() as copy:
            with turn.timed(store):
                if store is bench.minio:
                    store.rclone("copy", *RCLONE_DOWN, f":s3:{folder.name}", copy)
                elif given.size:
                    store.atoll("cp", f"s3://{folder.name}/file", copy / "file")
                else:
                    store.atoll("sync", f"s3://{folder.name}", copy)
            assert same(folder, copy)

    def side(store: Store, turn: Turn) -> None:
        folder = uploaded(bench, store, given, turn)
        download(store, folder, replace(turn))  # the kernel may have dropped the upload from its cache
        download(store, folder, turn)

    beside_minio(bench, f"{command_for(given)}, down", "rclone, MinIO", side)


def test_command_unchanged(bench: Bench) -> None:
    def side(store: Store, turn: Turn) -> None:
        folder = uploaded(bench, store, TREE, turn)

        def times() -> list[object]:
            return [one.last_modified for one in s3_of(store).list_objects(folder.name, recursive=True)]

        before = times()
        with turn.timed(store):
            if store is bench.minio:
                store.rclone("copy", *RCLONE_UNCHANGED, folder, f":s3:{folder.name}")
            else:
                store.atoll("sync", folder, f"s3://{folder.name}")
        assert times() == before

    beside_minio(bench, f"{command_for(TREE)}, unchanged", "rclone, MinIO", side)


@each(TREE, SMALL)
def test_command_ls(bench: Bench, given: Input) -> None:
    def side(store: Store, turn: Turn) -> None:
        folder = uploaded(bench, store, given, turn)
        with turn.timed(store):
            if store is bench.minio:
                shown = store.rclone("lsl", *RCLONE, "--use-server-modtime", f":s3:{folder.name}")
            else:
                shown = store.atoll("ls", "-r", f"s3://{folder.name}")
        assert all(str(name) in shown for name in files_in(folder))

    beside_minio(bench, f"`atoll ls -r` of {given.label}", "rclone, MinIO", side)


# --- backups


def restic(repository: Path, *arguments: str | Path) -> None:
    run(repository.parent, "restic", "--quiet", "--repo", repository, *arguments, RESTIC_PASSWORD="secret")


def atoll_backup(bench: Bench, given: Input, turn: Turn, *, is_timed: bool = False) -> Target:
    """An encrypted backup of the turn's bucket in a folder. It is made only once."""
    store, folder = bench.atoll, uploaded(bench, bench.atoll, given, turn)
    home = bench.home / f"backup-{folder.name}"
    if home.exists():
        return Target(str(home / "disk"), home, "")
    target = Target.folder(home)
    with store.client() as client:
        with (turn if is_timed else replace(turn)).timed(store):
            store.atoll(*target.add, folder.name)
            store.atoll("backup", "status", "--wait")
        client.remove_backup("offsite")
    store.settle()
    return target


def restic_backup(bench: Bench, given: Input, turn: Turn, *, is_timed: bool = False) -> Path:
    folder = bench.folder(given, turn)
    if not (repository := bench.home / f"restic-{folder.name}").exists():
        restic(repository, "init")
        with (turn if is_timed else replace(turn)).timed():
            restic(repository, "backup", folder)
    return repository


def restic_restore(bench: Bench, given: Input, turn: Turn) -> None:
    folder, repository = bench.folder(given, turn), restic_backup(bench, given, turn)
    with bench.scratch() as copy:
        with turn.timed():
            restic(repository, "restore", "latest", "--target", copy)
        assert same(folder, copy / folder.relative_to("/"))


@each(TREE, LARGE)
def test_backup_first(bench: Bench, given: Input) -> None:
    """The next two tests read these backups."""
    sides = (partial(make, bench, given, is_timed=True) for make in (atoll_backup, restic_backup))
    bench.compare(f"the first backup of {given.label}", "restic", *sides)


@each(TREE, LARGE)
def test_backup_get(bench: Bench, given: Input) -> None:
    def ours(turn: Turn) -> None:
        folder, target = bench.folder(given, turn), atoll_backup(bench, given, turn)
        with bench.scratch() as copy:
            with turn.timed():
                bench.atoll.atoll("backup", "get", "-r", f"{folder.name}/", copy, *target.restore[2:])
            assert same(folder, copy)

    bench.compare(
        f"`atoll backup get` of {given.label}", "restic", ours, partial(restic_restore, bench, given)
    )


@each(TREE, LARGE)
def test_backup_restore(bench: Bench, given: Input) -> None:
    def ours(turn: Turn) -> None:
        folder, target = bench.folder(given, turn), atoll_backup(bench, given, turn)
        with turn.timed(store):
            store.atoll(*target.restore, folder.name, "--yes")
        assert_holds(store, folder.name, folder)

    with bench.empty_atoll() as store:
        theirs = partial(restic_restore, bench, given)
        bench.compare(f"`atoll backup restore` of {given.label}", "restic", ours, theirs)


# --- import


@each(IMPORTED_TREE, LARGE)
def test_import(bench: Bench, given: Input) -> None:
    """Both copy from MinIO, each into an Atoll of its own."""
    source, keys = bench.minio, bench.home / "minio.json"
    keys.write_text(json.dumps({"access_key": source.account.access, "secret_key": source.account.secret}))

    def ours(turn: Turn) -> None:
        folder = uploaded(bench, source, given, turn)
        trust = ("--from-ca-file", source.ca_file) if source.ca_file else ()
        with turn.timed(source, by_import):
            by_import.atoll(
                "import", folder.name, "--from", source.account.url, "--from-credentials-file", keys, *trust
            )
        assert_holds(by_import, folder.name, folder)

    def theirs(turn: Turn) -> None:
        folder, old = uploaded(bench, source, given, turn), source.account
        remote = f":s3,endpoint='{old.url}',access_key_id={old.access},secret_access_key={old.secret}:{folder.name}"
        trust = ()
        if source.ca_file and by_rclone.ca_file:
            (both := bench.home / "both.pem").write_text(
                source.ca_file.read_text() + by_rclone.ca_file.read_text()
            )
            trust = ("--ca-cert", both)
        by_rclone.create_bucket(folder.name)
        with turn.timed(source, by_rclone):
            by_rclone.rclone("copy", *RCLONE_UP, "--metadata", *trust, remote, f":s3:{folder.name}")
        assert_holds(by_rclone, folder.name, folder)

    with bench.empty_atoll() as by_import, bench.empty_atoll() as by_rclone:
        bench.compare(f"`atoll import` of {given.label} from MinIO", "rclone", ours, theirs)


# --- single objects: the Python client, S3 and WebDAV

type Put = Callable[[str, bytes], object]
type Get = Callable[[str], bytes]
type Connect = Callable[[], Iterator[tuple[Put, Get]]]
"""Yields the functions of one thread's connection."""


def s3_of(store: Store) -> Minio:
    """The minio package, which needs less CPU time than boto3, and so hides less of the servers' difference."""
    account, pool = store.account, urllib3.PoolManager(ssl_context=store.account.tls)
    return Minio(
        urlsplit(account.url).netloc, access_key=account.access, secret_key=account.secret, secure=bool(account.tls),
        region=account.region, http_client=pool,
    )  # fmt: skip


def by_python(store: Store) -> Iterator[tuple[Put, Get]]:
    def get(key: str) -> bytes:
        with client.get(BUCKET, key) as download:
            return download.read()

    with store.client() as client:
        yield partial(client.put, BUCKET), get


def by_s3(store: Store) -> Iterator[tuple[Put, Get]]:
    s3 = s3_of(store)
    yield (
        lambda key, body: s3.put_object(BUCKET, key, io.BytesIO(body), len(body), part_size=64 * MIB),
        lambda key: s3.get_object(BUCKET, key).read(),
    )


def by_webdav(store: Store) -> Iterator[tuple[Put, Get]]:
    def ask(method: str, key: str, body: bytes | None = None) -> bytes:
        connection.request(method, f"/dav/{BUCKET}/{key}", body, headers)
        answer = connection.getresponse()
        assert answer.status in (200, 201), (answer.status, answer.read())
        return answer.read()

    account, host = store.account, urlsplit(store.api_url or store.account.url).netloc
    headers = {"Authorization": basic(f"{account.access}:{account.secret}")}
    connection = (
        http.client.HTTPSConnection(host, context=account.tls)
        if account.tls
        else http.client.HTTPConnection(host)
    )
    with closing(connection):
        with suppress(AssertionError):  # it exists
            ask("MKCOL", "folder")
        yield partial(ask, "PUT"), partial(ask, "GET")


def compare_objects(bench: Bench, name: str, beside: str, size: str, *sides: tuple[Store, Connect]) -> None:
    """A row of puts, and one that gets the same objects. Up to four threads have a connection each."""
    objects, size_bytes, size_text = OBJECTS[size]
    prefix = f"folder/{bench.new_name()}"

    def side(store: Store, connect: Connect, writes: bool, turn: Turn) -> None:
        def work(keys: Sequence[str]) -> None:
            with contextmanager(connect)() as (put, get):
                for key in keys:
                    if writes:
                        put(key, bodies[key])
                    else:
                        is_right = get(key) == bodies[key]
                        assert is_right, key

        keys = [f"{prefix}-{turn.number}-{number}" for number in range(objects)]
        bodies = {key: content(key, size_bytes) for key in keys}
        with turn.timed(store), ThreadPoolExecutor() as threads:
            list(threads.map(work, (keys[at::4] for at in range(min(4, objects)))))

    for verb in ("put", "get"):
        work = f"{name}: {verb} {objects} × {size_text}"
        bench.compare(work, beside, *(partial(side, *one, verb == "put") for one in sides))


@pytest.mark.parametrize("size", OBJECTS)
def test_python_client(bench: Bench, size: str) -> None:
    sides = (bench.atoll, partial(by_python, bench.atoll)), (bench.minio, partial(by_s3, bench.minio))
    compare_objects(bench, "Python client", "minio package, MinIO", size, *sides)


@contextmanager
def rclone_webdav(bench: Bench) -> Iterator[Store]:
    """Serves one folder. In the secure setup it has MinIO's certificate, and encrypts through rclone's `crypt`."""
    with bench.scratch() as home:
        minio, port, served = bench.minio, free_base(1), str(home / "files")
        # With --user and --pass, rclone would compute a slow hash for each request.
        digest = base64.b64encode(hashlib.sha1(minio.account.secret.encode()).digest()).decode()
        (home / "users").write_text(f"{minio.account.access}:{{SHA}}{digest}\n")
        options = ["--addr", f"127.0.0.1:{port}", "--baseurl", f"/dav/{BUCKET}", "--htpasswd", home / "users"]
        Path(served).mkdir()
        if bench.setup.secure:
            options += ["--cert", minio.home / "certs/public.crt", "--key", minio.home / "certs/private.key"]
            served = (
                f":crypt,remote='{served}',password='{run(home, 'rclone', 'obscure', 'secret').strip()}':"
            )
        account = replace(minio.account, url=f"{urlsplit(minio.account.url).scheme}://127.0.0.1:{port}")

        def answers() -> bool:
            with suppress(OSError):
                return bool(account.send("GET", "", signed=False))
            return False

        command = [installed("rclone"), "serve", "webdav", "--quiet", *options, served]
        with subprocess.Popen(command, env={"HOME": str(home)}) as server:
            try:
                wait_until(answers, "rclone serves WebDAV")
                yield Store(home, account, [server.pid], [], minio.ca_file)
            finally:
                server.kill()


@pytest.mark.parametrize("size", OBJECTS)
def test_webdav(bench: Bench, size: str) -> None:
    with rclone_webdav(bench) as rclone:
        sides = ((store, partial(by_webdav, store)) for store in (bench.atoll, rclone))
        compare_objects(bench, "WebDAV", "`rclone serve webdav`", size, *sides)


@pytest.mark.parametrize("size", OBJECTS)
def test_s3_objects(bench: Bench, size: str) -> None:
    sides = ((store, partial(by_s3, store)) for store in (bench.atoll, bench.minio))
    compare_objects(bench, "S3", "MinIO", size, *sides)


# --- deletions come last, as the stores clean up after them


def filled(store: Store, bucket: str, objects: int, *, versions: bool = False) -> list[str]:
    """Make a bucket with tiny objects in folders of 100, and return their keys."""
    store.create_bucket(bucket)
    if versions:
        store.account.do("PUT", bucket, {"versioning": ""}, VERSIONING)
    keys = [f"tree/{number // 100:03d}/{number:05d}" for number in range(objects)]
    store_through([store.account], bucket, keys, TINY)
    store.settle()
    return keys


def delete_all(s3: Minio, bucket: str, keys: Sequence[str]) -> None:
    for batch in batched(keys, BATCH, strict=False):
        assert not list(s3.remove_objects(bucket, map(DeleteObject, batch)))


@pytest.mark.parametrize("way", ["single", "single_versioned", "many_versioned"])
def test_s3_delete(bench: Bench, way: str) -> None:
    is_single, versions = way.startswith("single"), way.endswith("versioned")
    objects = few(50, 300 if is_single else BATCH)

    def side(store: Store, turn: Turn) -> None:
        s3, keys = s3_of(store), filled(store, bucket := bench.new_name(), objects, versions=versions)
        with turn.timed(store):
            if is_single:
                for key in keys:
                    s3.remove_object(bucket, key)
            else:
                delete_all(s3, bucket, keys)
        assert not list(s3.list_objects(bucket, recursive=True))
        assert (
            len(list(s3.list_objects(bucket, recursive=True, include_version=True))) == 2 * objects * versions
        )

    work = f"{objects} single deletions" if is_single else f"DeleteObjects of {objects:,} keys"
    beside_minio(bench, f"S3: {work}{', with versioning' if versions else ''}", "MinIO", side)


def test_s3_list_deleted(bench: Bench) -> None:
    """Four disks get fewer keys, as storing them would take minutes."""
    objects, bucket = few(300, 30_000 if bench.setup.disks == 1 else 10_000), bench.new_name()
    for store in (bench.atoll, bench.minio):
        delete_all(s3_of(store), bucket, filled(store, bucket, objects))
        store.settle()

    def side(listings: int, store: Store, turn: Turn) -> None:
        # With another start, no store can use its answer to an earlier turn.
        s3, start = s3_of(store), f"tree/!{bench.new_name()}" if listings == 1 else None
        with turn.timed(store):
            for _ in range(listings):
                assert not list(s3.list_objects(bucket, "tree/", recursive=True, start_after=start))

    for listings, work in ((1, "the first listing"), (100, "100 listings")):
        beside_minio(
            bench, f"S3: {work} after {objects:,} keys were deleted", "MinIO", partial(side, listings)
        )
