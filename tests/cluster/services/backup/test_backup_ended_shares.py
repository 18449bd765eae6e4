"""Goal: links and shares into a removed bucket are listed as ended, and its restore says how to repeat them."""

import shlex
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from atoll.client import Client
from tests.support.backup.drills import Target, claimed_at_target, site, succeed
from tests.support.cli.runner import Atoll


def test_the_printed_commands_share_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    target, atoll = Target.folder(tmp_path), Atoll(tmp_path, monkeypatch)
    with site(tmp_path / "site") as world, world.client() as root:
        atoll.use_real(world, 0)
        for name in ("ann", "ben"):
            root.create_user(name)
        key = root.create_access_key(user="ann")
        (tmp_path / "secret").write_text(key.secret_key)
        as_ann = "--access-key", key.access_key, "--secret-key-file", str(tmp_path / "secret")
        monkeypatch.setattr("click.prompt", lambda *_, **__: "another long password")

        def advice(*words: str) -> list[list[str]]:
            ran = atoll(*target.restore, *words, "--yes")
            lines = [line for line in ran.err.splitlines() if line.startswith("  atoll share")]
            assert ran.code == 0 and ("ann runs:" in ran.err) == bool(lines), ran.err
            return sorted(shlex.split(line, comments=True)[1:] for line in lines)

        def working() -> list[str]:
            terms = "key", "prefix", "version", "to", "edit", "password", "downloads", "receive"
            rows = [one.to_json() for one in ann.shares(people=True) if not one.files_gone]
            return sorted(str([*map(row.get, terms), bool(row["expires"])]) for row in rows)

        with Client(world.api_url(0), access_key=key.access_key, secret_key=key.secret_key) as ann:
            ann.create_bucket("docs", shards=1)
            ann.set_versioning("docs", enabled=True)
            stored = ann.put("docs", "my trip/it's", b"a")
            ann.share_with("docs", prefix="my trip/", user="ben", edit=True)
            link = ann.share("docs", key=stored.key, version=stored.version, downloads=3)
            ann.share("docs", prefix="", password="a rather long password", life=None)
            ann.share("docs", prefix="in/", receive=5000)
            before, revoked = working(), ann.share("docs", prefix="my trip/")
            succeed(world, *target.add)
            claimed_at_target(world, target)
            root.remove_backup("offsite")
            ann.revoke_share(revoked.id)
            ann.share("docs", key=ann.put("docs", "too late", b"b").key)
            assert advice("docs") == []
            for version in list(ann.versions("docs")):
                ann.delete("docs", version.key, version=version.version)
            ann.delete_bucket("docs")
            assert working() == []

            elsewhere = advice("docs/my trip/", "--into", "other/x")
            assert [words[1] for words in elsewhere] == ["other/x/", "other/x/it's"]
            commands = advice("docs")
            assert atoll("share", "list", *as_ann).out.count("files gone") == 5
            hers = {"Authorization": f"Bearer {key.access_key}:{key.secret_key}"}
            assert (
                world.call("PATCH", f"/v1/shares/{link.id}", b'{"expires": null}', hers).code == "LinkEnded"
            )
            for words in commands:
                assert (ran := atoll(*words, *as_ann)).code == 0, ran.err
            assert working() == before and advice("docs") == []
            new = next(one for one in ann.shares(bucket="docs") if one.key)
            assert world.call("GET", urlsplit(new.url).path, authorised=False).body == b"a"
            assert [atoll(*words, *as_ann).code for words in elsewhere] == [0, 0]
            for bucket in ("docs", "other"):
                assert atoll("bucket", "set", bucket, "--tenant", "ben", "--yes").code == 0
            assert working() == []
