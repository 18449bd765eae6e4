"""A new encrypted backup shows no object's name, and is as easy to restore as one that does (HIDDEN-1, HIDDEN-2)."""

import base64
import gzip
import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from atoll.client import Client
from peer.services.backup.target.store import Store
from tests import ROOT
from tests.support.backup.drills import Target, site, succeed
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account
from tools.cli.backup.restore import open_source
from tools.cli.backup.text import settings
from tools.clikit.recovery_kit import Kit, KitTarget

WORDS = ("divorce", "settlement", "diagnosis", "payslips", "mistress")
DEEP = "payslips/" * 40
KEYS = (
    "divorce/settlement.pdf",
    "divorce/payslips/1",
    "diagnosis",
    f"{DEEP}1",
    f"{DEEP}2/3",
    "settlement" * 100,
)


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    return Atoll(tmp_path, monkeypatch)


@pytest.fixture(
    params=[
        *(pytest.param(kind, marks=pytest.mark.slow) for kind in ("folder", "atoll")),
        *(pytest.param(kind, marks=pytest.mark.outside) for kind in ("garage", "minio")),
    ]
)
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    (home := tmp_path / "target").mkdir()
    with ExitStack() as running:
        if request.param == "folder":
            yield Target.folder(home)
        elif request.param == "atoll":
            other = running.enter_context(ClusterWorld(home / "peers", 1, replicas=1))
            yield Target.bucket(home, Account(other.place(0).s3_url, *other.credentials))
        else:
            yield Target.bucket(home, running.enter_context(getattr(other_stores, request.param)(home)))


def credentials_of(target: Target) -> dict[str, str] | None:
    return json.loads((target.home / "target.json").read_text()) if "://" in target.address else None


def files_at(target: Target) -> dict[str, bytes]:
    async def read(store: Store) -> dict[str, bytes]:
        names = [entry.name async for page in store.list("") for entry in page]
        return {name: await store.read(name, 1 << 20) for name in names}

    with closing(open_source(target.address, credentials_of(target), None)) as source:
        return source.read(read)


def lose_salts(target: Target) -> None:
    async def delete(store: Store) -> None:
        for name in [entry.name async for page in store.list(".atoll/salts/") for entry in page]:
            await store.delete(name)

    with closing(open_source(target.address, credentials_of(target), None)) as source:
        source.read(delete)


def kit_of(home: Path, *targets: Target) -> str:
    kit = Kit("recovery kit")
    for number, target in enumerate(targets):
        place = target.address if "://" in target.address else f"nas:{target.address}"
        kit.backups[f"b{number}"] = KitTarget(place, target.recipient, credentials_of(target))
        kit.backup_keys.append((target.home / "identity.txt").read_text().split()[-1])
    (home / "kit.txt").write_text(kit.text())
    return str(home / "kit.txt")


def objects(client: Client, bucket: str) -> dict[str, bytes]:
    return {one.key: client.get(bucket, one.key).read() for one in client.list(bucket) if one.size}


def below(folder: str, everything: dict[str, bytes]) -> dict[str, bytes]:
    return {key: data for key, data in everything.items() if key.startswith(folder)}


def assert_shows_no_name(target: Target) -> None:
    files = files_at(target)
    assert any(name.endswith(".gz") for name in files), "an inventory is searched, too"
    for name, data in files.items():
        text = name.encode() + (gzip.decompress(data) if name.endswith(".gz") else data)
        for word in map(str.encode, WORDS):
            forms = word, word.hex().encode(), base64.b64encode(word[:6])
            assert not any(form in text for form in forms), name


def test_nothing_shows_a_name_and_the_kit_alone_restores(
    target: Target, atoll: Atoll, tmp_path: Path
) -> None:
    with site(tmp_path / "old") as old, old.client() as client:
        client.create_bucket("docs", shards=1)
        for key in (*KEYS, "divorce/gone"):
            client.put("docs", key, key.encode())
        client.share("docs", KEYS[0])
        assert "visible" not in succeed(old, *target.add)
        succeed(old, "backup", "status", "--wait")
        then, before = datetime.now(UTC).isoformat(), objects(client, "docs")
        client.move("docs", "diagnosis", "docs", "mistress/diagnosis", rename=True)
        client.delete("docs", "divorce/gone")
        client.put("docs", KEYS[3], b"changed")
        succeed(old, "backup", "status", "--wait")
        succeed(old, "backup", "check", "offsite", "--all")
        after = objects(client, "docs")
    assert_shows_no_name(target)
    lose_salts(target)
    kit = ("--from", kit_of(tmp_path, target))

    def run(*words: str) -> str:
        ran = atoll("backup", *words)
        assert ran.code == 0, ran
        return ran.out + ran.err

    run("check", "--all", *kit)
    assert "settlement.pdf" in (listed := run("ls", "docs/divorce/", *kit)) and "payslips/" in listed
    assert run("get", f"docs/{KEYS[3]}", "-", *kit).startswith("changed")
    with site(tmp_path / "new") as new, new.client() as client:
        atoll.use_real(new, 0)
        run("restore", *kit)
        assert objects(client, "docs") == after
        for into, wanted, at, expected in (
            ("file", KEYS[0], (), below(KEYS[0], after)),
            ("folder", "divorce/", (), below("divorce/", after)),
            ("deep", f"{DEEP}2/", (), below(f"{DEEP}2/", after)),
            ("earlier", "", ("--at", then), before),
        ):
            run("restore", f"docs/{wanted}".removesuffix("/"), "--into", into, *at, *kit)
            assert objects(client, into) == expected

        client.delete("docs", KEYS[4])
        warning = run(*target.add[1:], "--confirm", "--yes")  # this command has no private key
        assert "newest state of 1 file, such as docs/payslips/" in warning
        client.put("docs", "mistress/new", b"new")
        run("status", "--wait")
        assert "nothing wrong" in run("check", "offsite", "--all")
        run("restore", "docs", "--into", "continued", *kit)
        assert objects(client, "continued") == objects(client, "docs")
    assert_shows_no_name(target)


@pytest.mark.slow
def test_backups_with_different_folders_are_compared_by_their_keys(atoll: Atoll, tmp_path: Path) -> None:
    first, second, plain = (Target.folder(tmp_path / name) for name in ("first", "second", "plain"))
    with site(tmp_path / "site") as world, world.client() as client:
        client.create_bucket("docs", shards=1)
        for key in KEYS:
            client.put("docs", key, b"x")
        client.set_backup("first", first.address, encrypt_to=first.recipient)
        client.set_backup("second", second.address, encrypt_to=second.recipient)
        client.set_backup("plain", plain.address, plain=True)
        world.atoll("backup", "status", "--wait")
        kit = kit_of(tmp_path, first, second, plain)
        listing = ("backup", "restore", "docs", "--dry-run", "--from", first.address, "--identity", kit)
        atoll.use_real(world, 0)
        assert "warning" not in (ran := atoll(*listing)).err and ran.code == 0, ran
        client.remove_backup("first")
        client.put("docs", f"{DEEP}later", b"x")
        world.atoll("backup", "status", "--wait")
        assert "has later changes" in (ran := atoll(*listing)).err and ran.code == 7, ran


def test_the_target_that_version_0_36_0_wrote_is_read(atoll: Atoll, tmp_path: Path) -> None:
    shutil.unpack_archive(ROOT / "tests/data/backup-2.tar.xz", tmp_path)
    target = Target(str(tmp_path / "target"), tmp_path, "")
    assert_shows_no_name(target)
    assert atoll("backup", "check", "--all", *target.restore[2:]).code == 0
    for key in KEYS:
        assert atoll("backup", "get", f"docs/{key}", "-", *target.restore[2:]).out == key


def test_only_an_encrypted_backup_with_visible_names_says_so() -> None:
    backup = dict.fromkeys(("name", "to", "machine", "buckets", "keep_from", "bytes_per_s"), "") | {
        "keep_s": 60
    }
    for recipient, is_hidden in (("age1", False), ("age1", True), (None, False)):
        lines = dict(settings(backup | {"recipient": recipient, "names_hidden": is_hidden}))
        assert ("names" in lines) == (bool(recipient) and not is_hidden)
