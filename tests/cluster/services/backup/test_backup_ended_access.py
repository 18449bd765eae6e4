"""A restore to an earlier time revives no access that was ended later."""

import json
import re
import shlex
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pyotp
import pytest

from atoll.client.sync import Client
from atoll.errors import Denied
from peer.services.backup.target.ciphers import for_identities
from peer.services.backup.target.names import ACCOUNTS, LAST_US
from peer.services.backup.target.records import _size_and_hash, seal_record
from tests.support.accounts.mail_server import Receiver, serving
from tests.support.backup.drills import (
    PASSWORD,
    Target,
    backed_up,
    post,
    s3_of,
    sign_in,
    site,
    succeed,
    versioned_store,
)
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.cli.backup.restore import open_source

PUBLIC = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}


def policy(*folders: str) -> str:
    statements = [PUBLIC | {"Resource": f"arn:aws:s3:::docs/{folder}/*"} for folder in folders]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def test_what_was_ended_later_is_left_out_and_listed(tmp_path: Path) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        s3 = s3_of(old)
        client.create_bucket("docs", shards=1)
        for name in ("site/a", "draft/a", "shown", "hidden"):
            s3.put_object(Bucket="docs", Key=name, Body=b"x", ACL="private" if "/" in name else "public-read")
        s3.put_bucket_policy(Bucket="docs", Policy=policy("site", "draft"))
        for name in ("ann", "leaver"):
            client.create_user(name)
        stolen, kept = (client.create_access_key(user="ann").access_key for _ in range(2))
        for name in ("revoked", "rotated", "stays"):
            client.give_access_key(name, "the old secret", user="ann")
        ended, open_link = client.share("docs", "hidden"), client.share("docs", "shown", downloads=2)
        succeed(old, *target.add)
        then = backed_up(old).isoformat()

        for key in (stolen, "revoked"):
            client.revoke_access_key(key)
        client.give_access_key("rotated", "the new secret", user="ann", replace=True)
        client.revoke_share(ended.id)
        assert old.call("GET", f"/s/{open_link.url.rpartition('/')[2]}/").status == 200
        succeed(old, "user", "disable", "leaver")
        s3.put_bucket_policy(Bucket="docs", Policy=policy("site"))
        s3.put_object_acl(Bucket="docs", Key="hidden", ACL="private")
        backed_up(old)

    with site(tmp_path / "new") as new, new.client() as client:
        ran = new.atoll(*target.restore, "--at", then)
        assert ran.returncode == 0 and "warning" not in ran.stderr, ran.stderr
        listed = ran.stderr.partition("is left out:")[2]
        for name in (
            stolen,
            "key revoked",
            "key rotated",
            "link to docs/hidden",
            "user leaver",
            "bucket docs",
        ):
            assert name in listed, ran.stderr
        assert {key.access_key for key in client.access_keys(user="ann")} == {kept, "stays"}
        assert [(link.id, link.used) for link in client.shares()] == [(open_link.id, 1)]
        assert client.user("leaver").state == "disabled"
        s3 = s3_of(new)
        assert json.loads(s3.get_bucket_policy(Bucket="docs")["Policy"]) == json.loads(policy("site"))
        grants = {name: s3.get_object_acl(Bucket="docs", Key=name)["Grants"] for name in ("shown", "hidden")}
        assert [name for name, found in grants.items() if "AllUsers" in str(found)] == ["shown"]
        for key in (stolen, "revoked"):
            assert client.give_access_key(key, "another secret", user="ann").new


def test_users_who_lost_access_later_do_not_regain_it(tmp_path: Path) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        client.create_tenant("closed")
        for name, role in (("fired", "operator"), ("demoted", "operator"), ("lowered", "viewer")):
            client.create_user(name, role=role)
        for name in ("limited", "confined", "moved", "same"):
            client.create_user(name)
        succeed(old, *target.add)
        then = backed_up(old).isoformat()

        client.delete_user("fired")
        client.change_user("demoted", role="viewer")  # this also moves her out of the operators' tenant
        client.change_user("lowered", role="user")
        client.change_user("limited", policies=["readonly"])
        client.change_user("confined", confined=True)
        client.change_user("moved", tenant="closed")
        client.change_user("same", max_objects=5)
        client.change_tenant("closed", state="disabled")
        backed_up(old)

    with site(tmp_path / "new") as new, new.client() as client:
        ran = new.atoll(*target.restore, "--at", then, "--yes")
        disabled = {user.name for user in client.users() if user.state == "disabled"}
        assert disabled == {"fired", "demoted", "limited", "confined", "moved"}
        assert [client.user(name).role for name in ("demoted", "lowered")] == ["viewer", "user"]
        assert client.tenant("closed").state == "disabled"
        assert ran.returncode == 0 and "warning" not in ran.stderr, ran.stderr
        listed = ran.stderr.partition("is left out:")[2]
        assert all(f"user {name}" in listed for name in (*disabled, "lowered")) and "tenant closed" in listed


def test_denials_that_were_added_later_stay(tmp_path: Path) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        s3 = s3_of(old)
        client.create_bucket("docs", shards=1)
        for name in ("hidden", "site/a", "site/b"):
            s3.put_object(Bucket="docs", Key=name, Body=b"x", ACL="private" if "/" in name else "public-read")
        s3.put_bucket_policy(Bucket="docs", Policy=policy("site"))
        client.create_user("ann")
        ann = client.create_access_key(user="ann")
        succeed(old, *target.add)
        then = backed_up(old).isoformat()

        later = json.loads(policy("site"))
        for who, name in (("*", "hidden"), ({"AWS": "arn:aws:iam::ann:user/ann"}, "site/b")):
            denial = {"Effect": "Deny", "Principal": who, "Resource": f"arn:aws:s3:::docs/{name}"}
            later["Statement"].append(PUBLIC | denial)
        s3.put_bucket_policy(Bucket="docs", Policy=json.dumps(later))
        backed_up(old)

    with site(tmp_path / "new") as new:
        ran = new.atoll(*target.restore, "--at", then, "--yes")
        reader = Account(new.place(0).s3_url, ann.access_key, str(ann.secret_key))
        statuses = [reader.send("GET", f"docs/{name}").status for name in ("hidden", "site/a", "site/b")]
        assert statuses == [403, 200, 403]
        assert json.loads(s3_of(new).get_bucket_policy(Bucket="docs")["Policy"]) == later
        assert ran.returncode == 0 and "warning" not in ran.stderr, ran.stderr
        assert "later Deny statements of bucket docs" in ran.stderr


def printed_commands(text: str, about: str) -> list[list[str]]:
    (line,) = (line for line in text.splitlines() if about in line)
    return [shlex.split(command)[1:] for command in re.findall("`(.*?)`", line)]


def test_a_user_whose_sign_in_has_changed_gets_in_only_through_an_operator(tmp_path: Path) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        for name in ("ann", "bob", "same"):
            client.create_user(name, password=PASSWORD, email=f"{name}@example.org")
        key, token = client.create_access_key(user="ann"), sign_in(old, "bob")
        app = post(old, "/v1/auth/factors/begin", token, kind="totp", password=PASSWORD)["secret"]
        post(old, "/v1/auth/factors/confirm", token, kind="totp", code=pyotp.TOTP(app).now())
        succeed(old, *target.add)
        then = backed_up(old).isoformat()
        client.set_user_password("ann", "no longer stolen")
        post(old, "/v1/auth/factors/begin", token, kind="recovery", password=PASSWORD)
        backed_up(old)

    server = serving(box := Receiver())
    try:
        with site(tmp_path / "new", environment={"ATOLL_SMTP": f"smtp://127.0.0.1:{server.port}"}) as new:
            said = succeed(new, *target.restore, "--at", then)
            for name in ("ann", "bob", "same"):
                new.call("POST", "/v1/auth/reset", json.dumps({"user": name}).encode(), authorised=False)
            wait_until(lambda: box.mails, "the last mail arrives")
            with Client(new.api_url(), access_key=key.access_key, secret_key=key.secret_key) as own:
                assert own.buckets() == []
            for name in ("ann", "bob"):
                with pytest.raises(Denied):
                    sign_in(new, name)
                *_, invitation = (succeed(new, *words) for words in printed_commands(said, f"user {name}"))
                code = re.search("[a-z2-7]{32}", invitation)[0]
                body = json.dumps({"code": code, "password": "a fresh password"}).encode()
                assert new.call("POST", "/v1/auth/reset", body, authorised=False).status == 204
                sign_in(new, name, "a fresh password")
            assert [to for to, _, _ in box.mails] == ["same@example.org"]
            new.call("POST", "/v1/auth/reset", b'{"user": "ann"}', authorised=False)
            wait_until(lambda: len(box.mails) == 2, "she can reset her password again")
    finally:
        server.stop()


def test_a_revocation_that_the_target_has_lost_still_counts(tmp_path: Path) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        client.create_user("ann")
        stolen, kept = (client.create_access_key(user="ann").access_key for _ in range(2))
        succeed(old, *target.add)
        then = backed_up(old).isoformat()
        client.revoke_access_key(stolen)
        backed_up(old)
        succeed(old, "backup", "check", "offsite", "--all")  # this writes an inventory
    (revocation,) = Path(target.address, ACCOUNTS).glob("3/key-*/*_null")
    revocation.unlink()
    with site(tmp_path / "new") as new, new.client() as client:
        assert stolen in succeed(new, *target.restore, "--at", then)
        assert [key.access_key for key in client.access_keys(user="ann")] == [kept]


def forge_newest_records(target: Target, s3, then: datetime) -> None:
    """A thief repeats each record of that time as the newest, and adds unreadable ones to a webhook."""
    keys = json.loads((target.home / "target.json").read_text())
    cipher = for_identities((target.home / "identity.txt").read_text())
    with closing(open_source(target.address, keys, then)) as source:
        source.open(cipher)
        for record in [
            history.current(None) for area in (ACCOUNTS, ".buckets") for history in source.histories(area)
        ]:
            forged, data = seal_record(cipher, record._replace(time_us=LAST_US), source.read_record(record))
            if "/target-" in record.folder:
                data = cipher.seal(b'{"format": 99}')
                forged = forged._replace(sent=_size_and_hash(data))
                locked = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
                s3.put_object(Bucket="atoll-copy", Key=forged._replace(time_us=1).name, Body=data, **locked)
            s3.put_object(Bucket="atoll-copy", Key=forged.name, Body=data)


def test_a_thief_at_the_store_can_only_withhold(tmp_path: Path) -> None:
    with versioned_store(tmp_path) as (store, target):
        with site(tmp_path / "old") as old, old.client() as client:
            client.create_user("ann")
            stolen, kept = (client.create_access_key(user="ann") for _ in range(2))
            client.create_bucket("docs", shards=1, tenant="ann")
            client.create_target("hook", store.api_url(), local=True)
            s3 = s3_of(old, (kept.access_key, kept.secret_key))
            s3.put_object(Bucket="docs", Key="site/a", Body=b"x")
            s3.put_bucket_policy(Bucket="docs", Policy=policy("site"))
            succeed(old, *target.add)
            succeed(old, "backup", "status", "--wait")
            then = datetime.now(UTC)
            client.revoke_access_key(stolen.access_key)
            s3.put_bucket_policy(Bucket="docs", Policy=policy("site").replace("Allow", "Deny"))
            succeed(old, "backup", "status", "--wait")
        forge_newest_records(target, s3_of(store), then)

        restore = (*target.restore, "--target-at", then.isoformat())
        with site(tmp_path / "new") as new, new.client() as client:
            said = succeed(new, *restore)
            assert "revoke it again" in said and "webhook target hook" in said
            assert [key.access_key for key in client.access_keys(user="ann")] == [kept.access_key]
            ann = Account(new.place(0).s3_url, kept.access_key, kept.secret_key)
            assert [ann.send("GET", "docs/site/a", signed=signed).status for signed in (True, False)] == [
                403,
                403,
            ]
            succeed(new, *restore)  # a repeat finds the bucket where it has put it

            partly = new.atoll(*restore, "docs", "--into", "copy")
            assert partly.returncode and "Deny statements" in partly.stderr and "--yes" in partly.stderr

            (command,) = printed_commands(said, "give it to a tenant")
            (lost,) = re.findall("which you must check: (.*)", said)
            (file := tmp_path / "policy.json").write_text(f'{{"Statement": {lost}}}')
            succeed(new, *command[:-1], "operators")
            succeed(new, "bucket", "policy", "docs", "--set", str(file))
            succeed(new, *command[:-1], "ann")
            assert ann.send("GET", "docs/site/a").status == 403
            s3_of(new, (kept.access_key, kept.secret_key)).delete_bucket_policy(Bucket="docs")
            assert [ann.send("GET", "docs/site/a", signed=signed).status for signed in (True, False)] == [
                200,
                403,
            ]
