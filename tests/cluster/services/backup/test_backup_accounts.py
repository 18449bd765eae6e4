"""Accounts through a real backup, where the drills leave off: second factors, policies, the first operator, plain."""

import gzip
import json
import time
from pathlib import Path

import pyotp
import pytest

from atoll.errors import AtollError
from tests.support.backup.drills import (
    PASSWORD,
    Target,
    claimed_at_target,
    post,
    s3_of,
    sign_in,
    site,
    succeed,
)
from tests.support.s3.comparison import Account


def test_factors_policies_and_links_work_after_the_first_operator_has_restored(tmp_path: Path) -> None:
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "old") as old, old.client() as client:
        succeed(old, *target.add)
        claimed_at_target(old, target)  # so that all else is found through the journal
        client.create_user("admin", password=PASSWORD, role="operator")
        keys = {}
        for name in ("ann", "ben"):
            client.create_user(name, password=PASSWORD)
            made = client.create_access_key(user=name)
            keys[name] = made.access_key, str(made.secret_key)
        token = sign_in(old, "ann")
        app = pyotp.TOTP(post(old, "/v1/auth/factors/begin", token, kind="totp", password=PASSWORD)["secret"])
        codes = post(old, "/v1/auth/factors/confirm", token, kind="totp", code=app.now())["recovery_codes"]
        sign_in(old, "ann", code=codes[0])
        client.create_bucket("shared")
        client.put("shared", "a", b"for ann")
        link = "/s/" + client.share("shared", "a", downloads=2).url.partition("/s/")[2]
        assert old.call("GET", link, authorised=False).body == b"for ann"
        allow = {
            "Effect": "Allow",
            "Principal": {"AWS": "arn:aws:iam::ann:user/ann"},
            "Action": "s3:GetObject",
        }
        policy = {"Statement": [allow | {"Resource": "arn:aws:s3:::shared/*"}]}
        s3_of(old).put_bucket_policy(Bucket="shared", Policy=json.dumps(policy))
        claimed_at_target(old, target)
        tags = [{"Key": "a", "Value": "b"}]
        s3_of(old).put_bucket_tagging(Bucket="shared", Tagging={"TagSet": tags})
        claimed_at_target(old, target)

    with site(tmp_path / "new") as new, new.client() as client:
        client.create_user("admin", password="the first operator's", role="operator")
        own = client.create_access_key(user="admin")
        root, new._credentials = new.credentials, (own.access_key, str(own.secret_key))
        said = succeed(new, *target.restore)
        new._credentials = root
        assert "is now called 'admin-new'" in said.partition("\nrestored ")[0], "before the objects"
        sign_in(new, "admin")
        sign_in(new, "admin-new", "the first operator's")
        sign_in(new, "ann", code=app.at(int(time.time()) + 30))
        sign_in(new, "ann", code=codes[1])
        with pytest.raises(AtollError, match="used before"):
            sign_in(new, "ann", code=codes[0])
        statuses = [
            Account(new.place(0).s3_url, *pair).send("GET", "shared/a").status for pair in keys.values()
        ]
        assert statuses[0] == 200 and statuses[1] in (403, 404)
        assert [new.call("GET", link, authorised=False).status for _ in range(2)] == [200, 410]
        assert s3_of(new).get_bucket_tagging(Bucket="shared")["TagSet"] == tags

        def records() -> set[str]:
            return {str(path) for path in Path(target.address).glob(".[ab][cu]*/**/*_*")}

        before = records()
        succeed(new, *target.add, "--confirm")
        claimed_at_target(new, target)
        kinds = sorted(Path(path).parent.name.partition("-")[0] for path in records() - before)
        assert kinds == ["key", "link", "proof", "user"], (
            "only the first operator, its key, and what was used"
        )


def test_a_plain_backup_has_no_secret_and_the_restore_says_what_users_need(tmp_path: Path) -> None:
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "old") as old, old.client() as client:
        client.create_user("ann", password=PASSWORD)
        secret = str(client.create_access_key(user="ann").secret_key)
        client.create_bucket("sealed")
        client.encrypt_bucket("sealed")
        succeed(old, "backup", "add", "offsite", "--to", target.address, "--plain")
        claimed_at_target(old, target)
    files = {path: path.read_bytes() for path in Path(target.address).rglob("*") if path.is_file()}
    stored = b"".join(
        gzip.decompress(data) if path.suffix == ".gz" else data for path, data in files.items()
    ).decode(errors="replace")
    assert '"ann"' in stored and not any(one in stored for one in ("argon2", secret, secret.encode().hex()))

    with site(tmp_path / "new") as new:
        done = new.atoll("backup", "restore", "--from", target.address)
        assert "until they get a password" in done.stderr and "encrypted bucket sealed" in done.stderr
        with pytest.raises(AtollError):
            sign_in(new, "ann")
        succeed(new, "user", "link", "ann", "--invite")
