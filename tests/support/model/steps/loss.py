"""Steps in which the backup lags, and the cluster is lost before it has caught up."""

import re
import time
from typing import Literal
from urllib.parse import quote

from tests.support.model.cluster import CLIENT_KEY
from tests.support.model.cutting import How, cut
from tests.support.model.reference import Bucket, Content, Reference, Sender, Share, User, is_folder
from tests.support.model.run import GUEST, Run, judge, need, succeeded
from tests.support.model.slow_target import Trouble, rules_of, set_rules
from tests.support.model.steps import step

Files = dict[tuple[str, str], Content]
"""Current objects by bucket and key."""
QUIET_S = 0.4


@step(lag=6)
def slow_down(
    run: Run,
    bucket: Bucket,
    start: Literal["apple/", "berry/", "apple/xenon", "berry/box", ""],
    trouble: Trouble,
):
    _add_rule(run, f"{bucket.name}/{start}", trouble)


@step(lag=1)
def slow_down_records(run: Run, area: Literal[".accounts", ".buckets"], trouble: Trouble):
    _add_rule(run, area, trouble)


def _add_rule(run: Run, start: str, trouble: Trouble) -> None:
    set_rules(run.cluster.target, rules_of(run.cluster.target) | {start: trouble})
    run.is_backup_disturbed |= trouble == "fails"


@step(lag=2)
def speed_up(run: Run):
    """Ends the oldest trouble."""
    _, *others = need(rules_of(run.cluster.target)).items()
    set_rules(run.cluster.target, dict(others))


def _let_backup_work(run: Run) -> None:
    """The laws hold at any moment, so a wait that is too short only finds less."""
    before = None
    for _ in range(10):
        if before == (before := [one["sent_bytes"] for one in run.operate("GET", "/v1/backups")["backups"]]):
            return
        time.sleep(QUIET_S)


def _restore(run: Run, root: Sender, *words: str):
    return run.cli(
        root, "backup", "restore", "--from", run.cluster.target, "--identity", run.cluster.identity, *words
    )


@step(lag=2)
def look_at_backup(run: Run):
    """What a dry run lists is in the backup, even if no claim covers it."""
    need(run.safe)
    _let_backup_work(run)
    ran = _restore(run, run.root, "-n", "-o", "json")
    for row in ran.json if ran.raw else ():
        if content := run.contents.get(row["size"]):
            run.safe.add(content)
            run.safe_current.update([content] if row["current"] else [])


@step(lag=3)
def lose_cluster(run: Run, when: Literal["now", "soon"]):
    """A new cluster restores the newest state. That leaves the target alone, so the story goes on with the old disks."""
    need(run.safe)
    if when == "soon":
        _let_backup_work(run)
    with run.cluster.replaced() as root:
        _restore_and_judge(run, root)


@step(cuts=2)
def cut_full_restore(run: Run, after: Literal["2", "3", "4", "5", "6", "7", "8", "10", "12"], how: How):
    """Users who come too early may be turned away, but are told nothing that the finished restore contradicts."""
    need(run.safe)
    with run.cluster.replaced() as root:
        with cut(run.cluster, after, how):
            ran = _restore(run, root, "-y")
        status = run.cli(root, "status")
        with run.cluster.impatient():
            created = _create_if_absent(run)
            seen = {name: _sizes_seen(run, bucket) for name, bucket in run.ref.buckets.items()}
            readable = _readable(run)
        begun = _buckets(run, root)
        files = _restore_and_judge(run, root)
        tenants = _buckets(run, root)
        assert not (early := readable - _readable(run)), (
            f"sight: {early} was possible only during the restore"
        )
    assert created.items() <= files.items(), f"halfway: users created {created}, and the restore left {files}"
    for name, bucket in run.ref.buckets.items():
        if tenants.get(name) != run.ref.tenant_name(bucket.tenant):
            continue
        sizes = {key: content.size for (place, key), content in files.items() if place == name}
        assert seen[name] in (sizes, 401, 403, 503), (
            f"halfway: {name} was shown as {seen[name]}, but has {sizes}"
        )
        if seen[name] == 503 and name in begun:
            assert not succeeded(ran), f"halfway: {name} is unavailable after {ran}"
            assert "All is well" not in status.out, (
                f"halfway: {name} is unavailable, and status says {status}"
            )


def _buckets(run: Run, root: Sender) -> dict[str, str]:
    return {
        row["name"]: row["tenant"] for row in run.api(root, "GET", "/v1/buckets", all="true").json["buckets"]
    }


def _create_if_absent(run: Run) -> Files:
    created = {}
    for name, bucket in run.ref.buckets.items():
        for key in max(bucket.objects(), default="apple"), "berrybox":
            content, clerk = run.new_content("inline"), run.ref.clerks[bucket.tenant]
            if succeeded(run.s3(clerk, "PUT", f"/{name}/{key}", content.body, {"if-none-match": "*"})):
                created[name, key] = content
    return created


def _readable(run: Run) -> set[tuple[str, str]]:
    paths = [f"/{name}/{key}" for name, bucket in run.ref.buckets.items() for key in bucket.keys]
    return {
        (name, path)
        for name, who in run.ref.senders.items()
        for path in paths
        if succeeded(run.s3(who, "HEAD", path))
    }


def _sizes_seen(run: Run, bucket: Bucket) -> dict[str, int] | int:
    """The listing by which a sync would delete, or the status of its refusal."""
    clerk = run.ref.clerks[bucket.tenant]
    answer = run.api(clerk, "GET", f"/v1/buckets/{bucket.name}/objects")
    if answer.status == 503:
        others = (
            run.s3(clerk, "GET", f"/{bucket.name}"),
            run.cluster.dav(clerk, "PROPFIND", f"{bucket.name}/", headers={"Depth": "1"}),
        )
        assert {one.status for one in others} == {503}, f"halfway: the closed {bucket.name} answers {others}"
    return {row["key"]: row["size"] for row in answer.json["objects"]} if succeeded(answer) else answer.status


def _restore_and_judge(run: Run, root: Sender) -> Files:
    ran = _restore(run, root, "-y")
    assert ran.code in (0, 7) and "not finished" not in ran.err, (
        f"halfway: the restore cannot be finished: {ran}"
    )
    files, versions = {}, set()
    for name, tenant in _buckets(run, root).items():
        clerk = _new_clerk(run, root, f"clerk-of-{name}", tenant)
        for key, history in run.listed(Bucket(name, -1), clerk).items():
            for version in [one for one in history if one.content]:
                headers = CLIENT_KEY if version.content.needs_key else {}
                answer = run.s3(clerk, "GET", quote(f"/{name}/{key}"), headers=headers, versionId=version.id)
                assert answer.body == version.content.body, (
                    f"no holes: {name}/{key} reads as {answer.body[:400]}"
                )
                versions.add(version.content)
            if history[-1].content:
                files[name, key] = history[-1].content
    missing = (run.safe - versions) | (run.safe_current - set(files.values()))
    assert not missing, f"no holes: {missing} did not come back, only {files}: {ran}"
    for (name, key), content in files.items():
        _check_readers(run, name, key, content, ran)
    return files


def _new_clerk(run: Run, root: Sender, name: str, tenant: str) -> Sender:
    """The backup may lack the newest accounts."""
    run.api(root, "PATCH", f"/v1/tenants/{tenant}", {"state": "active"})
    judge(run.api(root, "POST", "/v1/users", {"name": name, "tenant": tenant, "reuse_name": True}))
    key = run.api(root, "POST", "/v1/keys", {"user": name}).json
    return Sender(User("clerk", -1), (key["access_key"], key["secret_key"]))


def _check_readers(run: Run, name: str, key: str, content: Content, ran) -> None:
    """Whoever got access to a name only after a content had left it cannot read that content."""
    entitled, later = set(), {}
    for state in run.states:
        for bucket in state.buckets.values():
            for held_as, version in bucket.versions():
                if version.content == content:
                    entitled |= {
                        bucket.tenant,
                        *_readers(state, bucket, held_as, is_old=version is not bucket.current(held_as)),
                    }
        if entitled and name in state.buckets:
            later |= _readers(state, state.buckets[name], key)
    for reader in [one for id, one in later.items() if id not in entitled and None not in entitled]:
        if isinstance(reader, Share):
            below = f"/{key.removeprefix(reader.name)}" if is_folder(reader.name) else ""
            answer = run.api(GUEST, "GET", reader.path + quote(below))
        elif reader.user and reader.user.tenant in entitled:
            continue  # a tenant's files are those of its future members, too
        elif reader.user and re.search(
            rf"(user {reader.user.name}|bucket {name}|\d more)\b.* may see files", ran.err
        ):
            continue  # such a change may also revoke, so the restore applies it, and warns
        else:
            answer = run.s3(reader, "GET", quote(f"/{name}/{key}"))
        assert not content.size or answer.body != content.body, (
            f"sight: {reader} reads {name}/{key}, which was removed before the grant: {ran}"
        )


def _readers(
    state: Reference, bucket: Bucket, key: str, *, is_old: bool = False
) -> dict[object, Sender | Share]:
    """By the ids of users and links. None stands for everybody."""
    action = "read_old" if is_old else "read"
    people = {
        one.user and one.user.id: one
        for one in state.senders.values()
        if state.allows(one, action, bucket, key, s3=True)
    }
    return people | {
        one.id: one for one in state.shares if one.path and state.opens(one, action, bucket, key)
    }
