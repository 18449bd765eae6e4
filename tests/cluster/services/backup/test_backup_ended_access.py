"""A restore to an earlier time revives no access that was ended later."""

from __future__ import annotations

import json
from pathlib import Path

from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed
from tests.support.s3.comparison import Account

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
