"""Steps that cut a long command. Other steps follow, and `finish` runs it again.

Each attempt is judged from the state in which it begins, by what it was to keep and what its exit code says.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Literal

from tests.support.model.cutting import How, cut
from tests.support.model.reference import RULED, Bucket, Content, Grant, Sender, covers, new_id
from tests.support.model.run import GUEST, Run, judge, need, succeeded
from tests.support.model.steps import step
from tests.support.model.steps.backup import restore, restore_at
from tests.support.model.steps.objects import rewind_to, shares_within
from tests.support.waiting import wait_until

After = Literal["1", "2", "3", "4", "5"]
Folder = Literal["apple/", "berry/"]
OTHER = {"apple/": "berry/", "berry/": "apple/"}


def _begin(
    run: Run, attempt: Callable[[], None], after: str, how: How, *, counts_reads: bool = False
) -> None:
    with cut(run.cluster, after, how, counts_reads=counts_reads):
        attempt()
    run.unfinished.append(attempt)


@step(cuts=8, rewinds=2)
def finish(run: Run):
    need(run.unfinished).pop()()


def _need_rights(run: Run, who: Sender, *buckets: Bucket) -> None:
    """Refusals are left to the steps that are not cut."""
    for bucket in buckets:
        need(
            bucket in run.ref.buckets.values()
            and run.ref.owns(who, bucket)
            and not bucket.policy.startswith("deny")
        )


def _judge_end(run: Run, ran, is_complete: bool, *, may_fail: bool = False) -> None:
    assert is_complete or not succeeded(ran), f"halfway: called done, but it is not: {ran}"
    assert succeeded(ran) or may_fail or run.cluster.is_cutting, f"halfway: cannot be finished: {ran}"


def _files(bucket: Bucket, folder: str) -> dict[str, Content]:
    return {key.removeprefix(folder): one.content for key, one in bucket.objects(folder).items()}


def _adopt(run: Run, bucket: Bucket, folder: str, *, renames: bool = False) -> dict[str, Content]:
    """Take over a folder. Only null versions may be gone, and unlocked current ones that were renamed."""
    for key in [key for key in bucket.keys if covers(folder, key)]:
        if renames and bucket.current(key) and not run.ref.is_locked(bucket.current(key)):
            bucket.keys[key].pop()
        if bucket.versioning != "enabled":
            bucket.keys[key] = [one for one in bucket.keys[key] if one.id != "null"]
    run.adopt(bucket, folder)
    return _files(bucket, folder)


@step(cuts=4)
def cut_move(
    run: Run,
    bucket: Bucket,
    folder: Folder,
    who: Sender,
    target: Bucket,
    kind: Literal["rename", "plain"],
    after: After,
    how: How,
):
    to_folder, renames = OTHER[folder], kind == "rename"

    def attempt() -> None:
        _need_rights(run, who, bucket, target)
        files, there = need(_files(bucket, folder)), _files(target, to_folder)
        is_locked = renames and any(map(run.ref.is_locked, bucket.objects(folder).values()))
        for share in shares_within(run, bucket, folder) if renames else ():
            share.undecided += [
                (bucket.id, share.name),
                (target.id, to_folder + share.name.removeprefix(folder)),
            ]
        ran = run.cli(
            who,
            "mv",
            "-r",
            "--jobs",
            1,
            *(["--rename"] if renames else []),
            f"{bucket.name}/{folder}",
            f"{target.name}/{to_folder}",
        )
        wait_until(
            lambda: all(one["state"] != "running" for one in run.api(who, "GET", "/v1/moves").json["moves"]),
            "halfway: the move ends",
        )
        left, arrived = _adopt(run, bucket, folder, renames=renames), _adopt(run, target, to_folder)
        assert arrived | left == there | files and there.keys() <= arrived.keys(), (
            f"halfway: a move of {files} to {there} left {left} and {arrived}: {ran}"
        )
        _judge_end(run, ran, not left, may_fail=is_locked or run.ref.has_quota(target))

    _begin(run, attempt, after, how)


@step(cuts=4)
def cut_sync(
    run: Run,
    bucket: Bucket,
    folder: Folder,
    who: Sender,
    way: Literal["up", "down", "across"],
    after: Literal["1", "2", "3", "4", "5", "6", "7", "8"],
    how: How,
):
    """With `--delete`. On the laptop, one file of the folder has another name, and one is new or changed."""
    laptop, remote = run.cluster.home / "laptops" / str(new_id()), f"{bucket.name}/{folder}"
    _, renamed = need(_files(bucket, folder)).popitem()
    need(not renamed.needs_key)
    laptop.mkdir(parents=True)
    for name, content in {"berry": renamed, "box": run.new_content("chunked")}.items():
        (laptop / name).write_bytes(content.body)
    source, destination = {
        "up": (laptop, remote),
        "down": (remote, laptop),
        "across": (remote, f"{bucket.name}/{OTHER[folder]}"),
    }[way]

    def bodies(place: Path | str) -> dict[str, bytes]:
        if place is laptop:
            return {file.name: file.read_bytes() for file in laptop.iterdir()}
        return {name: one.body for name, one in _files(bucket, place.partition("/")[2]).items() if name}

    def attempt() -> None:
        _need_rights(run, who, bucket)
        for name, content in [*_files(bucket, folder).items(), *_files(bucket, OTHER[folder]).items()]:
            need(not content.needs_key and "/" not in name and (name or not content.size))
        wanted, before = need(bodies(source)), bodies(destination)
        ran = run.cli(who, "sync", "--delete", "-y", "--jobs", 1, source, destination)
        if destination is not laptop:
            _adopt(run, bucket, destination.partition("/")[2])
        now = bodies(destination)
        assert now.items() <= before.items() | wanted.items(), (
            f"halfway: a sync left strange files among {[*now]}: {ran}"
        )
        assert before.keys() <= now.keys() or wanted.items() <= now.items(), (
            f"halfway: a sync deleted before it had copied: {ran}"
        )
        _judge_end(run, ran, now == wanted, may_fail=run.ref.has_quota(bucket))

    _begin(run, attempt, after, how, counts_reads=True)


@step(cuts=2, rewinds=4)
def cut_rewind(
    run: Run,
    bucket: Bucket,
    folder: Literal["", "apple/"],
    who: Sender,
    back: Literal["2", "4", "8"],
    after: Literal["4", "7", "8", "10", "11", "12", "13", "14", "16", "18"],
    how: How,
):
    need(bucket.versioning == "enabled")
    _begin(run, partial(rewind_to, run, bucket, folder, who, need(run.history[-int(back) :])[0]), after, how)


@step(cuts=2, backup=1)
def cut_restore(
    run: Run,
    source: Literal["one", "two"],
    name: Literal["", "apple/"],
    into: Literal["", "three"],
    after: After,
    how: How,
):
    attempt = partial(restore, run, source, name, into, "last", "-y")
    if (into or source) in run.ref.buckets:
        _begin(run, attempt, after, how)
        return
    # The reference has no half-made buckets, so this one is finished at once.
    moment = need(run.backed_up)[-1]
    then = need(moment.state.buckets.get(source))
    files = need(then.objects(name))
    with cut(run.cluster, after, how):
        restore_at(run, moment, f"{source}/{name}", "-y", *(["--into", into] if into else []))
    with run.cluster.impatient():
        answers = [
            (who, key, run.s3(who, "HEAD", f"/{into or source}/{key}"))
            for who in run.ref.senders.values()
            for key in files
        ]
    attempt()
    for who, key in [(who, key) for who, key, answer in answers if succeeded(answer)]:
        assert run.ref.allows(who, "read", run.ref.buckets[into or source], key, s3=True), (
            f"sight: {who.user} could read {key} only during its restore"
        )


@step(cuts=2)
def cut_apply(
    run: Run, bucket: Bucket, user: str, policy: Literal["readonly", "undeleting"], after: After, how: How
):
    """The law of sight then judges the rights, such as those of a key that exists before its limits do."""
    ref, home, person = run.ref, run.cluster.home, run.ref.senders[user].user
    key = Sender(person, (f"applied-{new_id()}", "s" * 40), Grant(bucket.name, "apple/", write=False))

    def attempt() -> None:
        need(bucket in ref.buckets.values() and ref.works(Sender(person)) and person.tenant == bucket.tenant)
        (home / "secret").write_text(key.credentials[1])
        public = f', public = "{RULED}"' if bucket.policy == "public" else ""  # a file must say so
        (home / "store.toml").write_text(
            f'users.{user}.policies = ["{policy}"]\n'
            f'buckets.{bucket.name} = {{tenant = "{ref.tenant_name(bucket.tenant)}", versioning = true{public}}}\n'
            f'keys.{key.credentials[0]} = {{user = "{user}", secret-file = "secret", read = ["{bucket.name}/apple/"]}}\n'
        )
        ran = run.cli(run.root, "apply", "store.toml")
        if run.operate("GET", f"/v1/users/{user}").get("policies") == [policy]:
            person.policy = policy
        if run.as_clerk(bucket, "GET", "")["versioning"] == "enabled":
            bucket.versioning = "enabled"
        if has_key := key.credentials[0] in str(run.operate("GET", "/v1/keys", user=user)):
            ref.senders["limited"] = key
        _judge_end(run, ran, has_key and (person.policy, bucket.versioning) == (policy, "enabled"))

    _begin(run, attempt, after, how)


@step(cuts=2)
def cut_import(
    run: Run, bucket: Bucket, who: Sender, after: Literal["1", "2", "3", "4", "5", "6", "8"], how: How
):
    """From the cluster's own S3 port, into a bucket that exists only within this step."""
    ref, cluster, copy = run.ref, run.cluster, Bucket("imported", bucket.tenant)
    _need_rights(run, who, bucket)
    need(len(cluster.peers) == 1)  # it would ask other peers than the gateway
    need(bucket.objects() and bucket.lock == "off" and not ref.has_quota(copy))
    need(not any(one.content.needs_key for _, one in bucket.versions()))
    source = "--from", f"http://127.0.0.1:{cluster.place(0).port}", "--from-credentials-file", "keys.json"
    wanted, clerk = _files(bucket, ""), ref.clerks[bucket.tenant]

    def attempt() -> bool:
        ran = run.cli(who, "import", bucket.name, copy.name, *source, "--jobs", 1)
        exists = succeeded(run.api(clerk, "GET", f"/v1/buckets/{copy.name}"))
        copy.keys = run.listed(copy) if exists else {}
        for key, version in copy.objects().items():
            is_public = ref.allows(GUEST, "read", bucket, key, s3=True) and wanted.get(key) == version.content
            is_public |= any(
                one.public and one.content == version.content for one in bucket.keys.get(key, ())
            )
            assert is_public or not succeeded(run.s3(GUEST, "GET", f"/{copy.name}/{key}")), (
                f"sight: an import exposes {key}: {ran}"
            )
        copied, originals = (
            [(key, version.content) for key, version in one.versions() if key in bucket.keys]
            for one in (copy, bucket)
        )
        _judge_end(
            run, ran, _files(copy, "") == wanted and copied == originals, may_fail="berrybox" in wanted
        )
        return exists

    with cut(cluster, after, how):
        exists = attempt()
    if exists:
        wanted["berrybox"] = run.new_content("inline")
        run.as_clerk(copy, "PUT", "/objects/berrybox", wanted["berrybox"].body)
        attempt()
        assert _files(copy, "") == wanted, f"halfway: an import left {_files(copy, '')}, not {wanted}"
        run.as_clerk(copy, "DELETE", "/objects/berrybox", version=copy.current("berrybox").id)
        del wanted["berrybox"]
    attempt()
    run.ever_encrypted.update([copy.id] if bucket.encrypted else [])
    judge(run.cli(clerk, "rm", "-rfy", "--versions", copy.name))
    run.as_clerk(copy, "DELETE", "")
