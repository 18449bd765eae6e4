"""Goal: a peer that has cached the record of a deleted bucket serves the new bucket of that name."""

import json
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from peer.identity.access.rules import owner_of
from peer.objects.buckets import Buckets
from peer.objects.encryption.masters import Masters
from peer.objects.heads import LIMITS, Bucket
from peer.objects.versions.locks import LOCK, Default
from peer.objects.writes import Writes, _has_new_limits
from tests.support.dav.drives import api
from tests.support.dav.inside import InsideDav
from tests.support.dav.locks import lockinfo
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.objects.recreated import SOURCE, Recreated

NAME = "again"


async def use_after_recreation(cluster: Repairing, *, use: str, has_cached_key: bool) -> None:
    """Take one step of `Recreated` through a peer that knows only the former, encrypted bucket."""
    steps, (owner, stale, _) = Recreated(cluster.world), cluster.peers
    for peer in cluster.peers:
        cluster.store(peer).objects.keys.masters = Masters([bytes(32)])
    keys = cluster.store(stale).objects.keys

    async def create(bucket: str, *, encrypted: bool) -> None:
        await cluster.on(owner, lambda store: store.objects.keys.set_policy(encrypted))
        await cluster.on(owner, lambda store: store.objects.buckets.create(bucket, shards=1))

    await create(SOURCE, encrypted=True)
    await cluster.on(owner, partial(steps._put, SOURCE))
    await create(NAME, encrypted=True)
    for encrypted in (True, False):
        keys._opened.clear()
        await cluster.on(stale, partial(steps._put if has_cached_key else steps._list, NAME))
        await cluster.on(owner, partial(steps._delete, NAME))
        await create(NAME, encrypted=encrypted)
        await cluster.on(stale, partial(getattr(steps, use), NAME))
    assert cluster.world.problems == [] and not keys._kept


@pytest.mark.parametrize("use", ["_put", "_copy", "_upload", "_set", "_list"])
def test_every_use_succeeds_although_the_cached_record_names_a_key_that_is_gone(use):
    simulate(partial(use_after_recreation, use=use, has_cached_key=False), 3, None)


@pytest.mark.parametrize("use", ["_put", "_copy"])
def test_a_write_keeps_the_former_key_until_it_has_encrypted_its_bytes_anew(use, monkeypatch):
    commit = Writes.commit

    async def forget_keys_and_commit(self, *arguments):
        self.rekeying.keys._opened.clear()
        return await commit(self, *arguments)

    monkeypatch.setattr(Writes, "commit", forget_keys_and_commit)
    simulate(partial(use_after_recreation, use=use, has_cached_key=True), 3, None)


def test_a_write_that_was_charged_to_a_former_bucket_is_charged_to_the_new_one():
    limited = Bucket(bytes(8), NAME, 0, 1, generation=1, more={LIMITS: [1, 1]})
    assert _has_new_limits(replace(limited, id=b"12345678"), limited)
    assert _has_new_limits(limited, replace(limited, more=None))
    assert not _has_new_limits(limited, limited)


@pytest.mark.parametrize("method", ["PUT", "UNLOCK"])
def test_a_webdav_lock_in_the_new_bucket_is_found(method):
    with closing(InsideDav(peers=3)) as dav:
        assert dav.ask("GET", "box/a", at=1).status == 404
        dav.run(dav.objects.buckets.delete("box"))
        dav.bucket("box")
        token = dav.ask("LOCK", "box/a", lockinfo("exclusive")).headers["lock-token"]
        headers = {"if": f"({token})"} if method == "PUT" else {"lock-token": token}
        assert dav.ask(method, "box/a", at=1, **headers).status == 204


@pytest.mark.parametrize("allowed", ["s3:*", "s3:PutObject"])
@pytest.mark.parametrize("locked", ["former", "new"])
@pytest.mark.parametrize("method", ["PUT", "MKCOL", "LOCK"])
def test_only_the_webdav_locks_of_the_new_bucket_forbid_a_change(method, locked, allowed):
    with closing(InsideDav(peers=3)) as dav:
        statement = {"Effect": "Allow", "Action": allowed, "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        key = "{access_key}:{secret_key}".format(**api(dav, "POST", "keys", policy=policy))
        if locked == "former":
            assert dav.ask("LOCK", "box/", lockinfo()).status == 200
        assert dav.ask("GET", "box/a", at=1).status == 404
        dav.run(dav.objects.buckets.delete("box"))
        dav.bucket("box")
        if locked == "new":
            assert dav.ask("LOCK", "box/", lockinfo()).status == 200
        answer = dav.ask(method, "box/a", lockinfo() if method == "LOCK" else b"", at=1, key=key)
        assert answer.status == (423 if locked == "new" else 201)


@pytest.mark.parametrize("locked", ["former", "new"])
@pytest.mark.parametrize(("path", "depth"), [("box/", "0"), ("box/", "1"), ("box/a", "0")])
def test_a_webdav_listing_shows_only_the_locks_of_the_new_bucket(path, depth, locked):
    with closing(InsideDav(peers=3)) as dav:
        if locked == "former":
            assert dav.ask("LOCK", "box/", lockinfo()).status == 200
        assert dav.ask("GET", "box/a", at=1).status == 404
        dav.run(dav.objects.buckets.delete("box"))
        dav.bucket("box")
        assert dav.ask("PUT", "box/a", b"text").status == 201
        if locked == "new":
            assert dav.ask("LOCK", "box/", lockinfo()).status == 200
        answer = dav.ask("PROPFIND", path, at=1, depth=depth)
        assert (answer.status, b"activelock" in answer.body) == (207, locked == "new")


@pytest.mark.parametrize("method", ["PROPFIND", "LOCK"])
def test_a_deleted_bucket_is_no_drive_at_a_peer_that_has_cached_it(method):
    with closing(InsideDav(peers=3)) as dav:
        assert dav.ask("PROPFIND", "box/", at=1, depth="0").status == 207
        dav.run(dav.objects.buckets.delete("box"))
        answer = dav.ask(method, "box/", lockinfo() if method == "LOCK" else b"", at=1, depth="0")
        assert answer.status == 404


@pytest.mark.parametrize("is_created_again", [False, True])
def test_a_folder_is_shared_only_in_the_present_bucket(is_created_again):
    with closing(InsideDav(peers=3)) as dav:
        assert dav.ask("GET", "box/a", at=1).status == 404
        dav.run(dav.objects.buckets.delete("box"))
        present = [dav.bucket("box").id] if is_created_again else []
        share = json.dumps({"bucket": "box", "prefix": "d/"}).encode()
        answer = dav.ask("POST", "/v1/shares", share, at=1, content_type="application/json")
        assert answer.status == (201 if is_created_again else 404)
        assert [link.bucket_id for link in dav.run(dav.accounts.links.of(dav.ann.id))] == present


@pytest.mark.parametrize(
    "query",
    [
        "list-type=2&max-keys=0",
        "list-type=2&prefix=a&start-after=b",
        "versions&max-keys=0",
        "uploads&max-uploads=0",
    ],
)
def test_a_listing_that_needs_no_scan_notices_that_its_bucket_is_gone(query):
    with closing(InsideDav(peers=3)) as dav:
        dav.s3.ask("PUT", "/own")
        assert dav.s3.ask("GET", f"/own?{query}").status == 200
        dav.run(dav.contexts[1].objects.buckets.delete("own"))
        assert dav.s3.ask("GET", f"/own?{query}").status == 404


def test_a_cors_rule_of_the_former_bucket_allows_no_page_to_read_the_new_one():
    rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
    with closing(InsideDav(peers=3)) as dav:

        def is_allowed() -> bool:
            return (
                "access-control-allow-origin"
                in dav.s3.ask("GET", "/own", {"origin": "http://a.test"}).headers
            )

        dav.s3.ask("PUT", "/own")
        dav.s3.ask("PUT", "/own?cors", body=f"<CORSConfiguration>{rule}</CORSConfiguration>".encode())
        assert is_allowed()
        other = dav.contexts[1].objects.buckets
        dav.run(other.delete("own"))
        dav.run(other.create("own", shards=1))
        assert not is_allowed()


def recreate(dav: InsideDav, **more: Any) -> None:
    """Replace the bucket `own` through the second peer."""
    other = dav.contexts[1].objects
    dav.run(other.buckets.delete("own"))
    dav.run(other.buckets.create("own", shards=1, more=more or None))


@pytest.mark.parametrize("has_lock", [False, True])
@pytest.mark.parametrize(("method", "path"), [("POST", "/own/a?uploads"), ("PUT", "/own/a")])
def test_a_locked_write_goes_by_the_object_lock_of_the_new_bucket(method, path, has_lock):
    with closing(InsideDav(peers=3)) as dav:
        dav.s3.ask("PUT", "/own", {"x-amz-bucket-object-lock-enabled": str(not has_lock).lower()})
        recreate(dav, **({LOCK: list(Default())} if has_lock else {}))
        answer = dav.s3.ask(method, path, {"x-amz-object-lock-legal-hold": "ON"})
        assert answer.status == (200 if has_lock else 400)


@pytest.mark.parametrize("names_owner", [False, True])
def test_a_public_bucket_is_read_although_the_cached_record_names_its_former_tenant(names_owner):
    with closing(InsideDav(peers=3)) as dav:
        dav.s3.ask("PUT", "/own", {"x-amz-acl": "public-read"})
        dav.run(dav.contexts[1].objects.buckets.set_tenant("own", dav.ann.tenant))
        owner = owner_of(dav.contexts[0].replica.epoch.cluster_id, dav.ann.tenant)
        headers = {"x-amz-expected-bucket-owner": owner} if names_owner else {}
        assert dav.s3.ask("GET", "/own", headers).status == 200


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"x-amz-object-lock-legal-hold": "OFF"},
        {"x-amz-object-lock-legal-hold": "ON"},
        {"x-amz-acl": "private"},
    ],
)
def test_small_puts_and_gets_do_not_read_the_record(headers, monkeypatch):
    with closing(InsideDav(peers=3)) as dav:
        dav.s3.ask("PUT", "/own", {"x-amz-bucket-object-lock-enabled": "true"})
        assert dav.ask("PUT", "/v1/buckets/box/objects/a", b"text").status < 300
        monkeypatch.delattr(Buckets, "_read")
        assert dav.s3.ask("PUT", "/own/a", headers, body=b"text").status == 200
        assert [dav.s3.ask("GET", path).status for path in ("/own/a", "/own/b")] == [200, 404]
        for method in ("PUT", "GET"):
            assert dav.ask(method, "/v1/buckets/box/objects/a").status < 300
        assert dav.ask("GET", "box/a").status == 200
