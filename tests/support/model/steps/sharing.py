"""Steps that make, use and end shares and links."""

from typing import Literal
from urllib.parse import urlsplit

from tests.support.model.reference import MARKER, Bucket, Sender, Share, Version, is_folder
from tests.support.model.run import GUEST, Run, judge, need
from tests.support.model.steps import step

Which = Literal["first", "last"]


def share_rows(run: Run) -> dict[str, dict]:
    """The links and shares that the owners of the buckets are shown, by id."""
    rows = {}
    for name, bucket in run.ref.buckets.items():
        answer = run.api(run.ref.clerks[bucket.tenant], "GET", "/v1/shares", bucket=name, people="true")
        rows |= {row["id"]: row for row in answer.json["shares"]}
    return rows


def _create(
    run: Run, bucket: Bucket, name: str, who: Sender, fields: dict, *, possible: bool
) -> Share | None:
    ref = run.ref
    if not is_folder(name):
        version = need(bucket.current(name))
        possible = possible and ref.allows(who, "read", bucket, name) and not version.content.needs_key
    if is_folder(name) and (marker := bucket.current(name)):
        need(marker.implied is not None or ("receive" not in fields and len(bucket.objects(name)) > 1))
    is_missing = bool(name) and not bucket.has_files(name)
    creates = run.may_store(ref.allows(who, "write", bucket, name), bucket)
    if is_missing and possible:
        need(creates is not None)
        possible = creates
    answer = run.api(
        who,
        "POST",
        "/v1/shares",
        {"bucket": bucket.name, "prefix" if is_folder(name) else "key": name, **fields},
    )
    if not judge(answer, possible and ref.works(who) and who.user.tenant == bucket.tenant and not who.grant):
        return None
    if known := next((one for one in ref.shares if one.id == answer.json["id"]), None):
        return known
    marker = bucket.current(name)
    if is_missing or ("receive" in fields and (not marker or marker.implied)):
        bucket.add(name, Version(MARKER, ref.day))
    ref.shares.append(
        Share(answer.json["id"], who.user, bucket.id, name, path=urlsplit(answer.json["url"]).path)
    )
    ref.shares[-1].made_with = who.credentials
    return ref.shares[-1]


@step(shares=6, lag=2)
def share(
    run: Run,
    bucket: Bucket,
    name: str,
    who: Sender,
    to: Literal["ben", "ann", "kids"],
    right: Literal["view", "edit"],
):
    if to == "kids":
        recipient, fields = need(run.ref.groups.get(run.ref.tenants["blue"])), {"group": "blue/kids"}
    else:
        recipient, fields = need(run.ref.senders.get(to)).user.id, {"user": to}
        need(run.ref.works(run.ref.senders[to]) and who.user is not run.ref.senders[to].user)
    possible = right == "view" or bucket.versioning == "enabled"
    if made := _create(run, bucket, name, who, fields | {"edit": right == "edit"}, possible=possible):
        made.to, made.called, made.edit = recipient, to, right == "edit"


@step(links=5, lag=1)
def link(run: Run, bucket: Bucket, name: str, who: Sender, life: Literal["forever", "a_day"]):
    fields = {"forever": True} if life == "forever" else {"expires": run.cluster.now(1).isoformat()}
    if made := _create(run, bucket, name, who, fields, possible=True):
        made.until = None if life == "forever" else run.ref.day + 1


@step(links=1)
def link_that_receives(run: Run, bucket: Bucket, folder: Literal["apple/", "berry/"], who: Sender):
    need(not run.ref.has_quota(bucket))
    possible = run.ref.allows(who, "write", bucket, folder)
    if made := _create(run, bucket, folder, who, {"receive": 10**6, "forever": True}, possible=possible):
        made.receives = True


@step(links=2)
def send_to_link(run: Run, which: Which):
    ref = run.ref
    link = need([one for one in ref.shares if one.path and is_folder(one.name)])[
        0 if which == "first" else -1
    ]
    bucket, content, key = ref.bucket_of(link), run.new_content("inline"), f"{link.name}xenon"
    need(not (bucket and link.receives and bucket.keys.get(key)))  # it would get a random name (DROP-2)
    answer = run.api(GUEST, "PUT", f"{link.path}/xenon", content.body)
    if judge(answer, bool(bucket) and run.may_store(ref.opens(link, "write", bucket, key), bucket)):
        bucket.add(key, Version(content, ref.day))


@step(shares=2, links=2)
def change_share(run: Run, which: Which, how: Literal["revoke", "view_only", "prolong"]):
    share = need([one for one in run.ref.shares if not one.revoked])[0 if which == "first" else -1]
    who, path = need(run.ref.senders.get(share.maker.name)), f"/v1/shares/{share.id}"
    need(who.user is share.maker and run.ref.works(who))
    expected = (run.ref.lasts(share) and not share.ended) or None
    if how == "revoke":
        share.revoked = judge(run.api(who, "DELETE", path), expected)
    elif how == "view_only":
        share.edit = need(share.edit) and not judge(run.api(who, "PATCH", path, {"edit": False}), expected)
    elif judge(run.api(who, "PATCH", path, {"expires": None}), expected):
        share.until = None
