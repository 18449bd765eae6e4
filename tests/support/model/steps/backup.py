"""Steps of the backup: claims, restores, and clusters that are older than their backup."""

import shutil
from copy import deepcopy
from dataclasses import replace
from datetime import datetime
from typing import Literal

from tests.support.model.reference import OPERATORS, Bucket, Reference, is_folder, new_id
from tests.support.model.run import Moment, Run, judge, need, succeeded
from tests.support.model.slow_target import set_rules
from tests.support.model.steps import step
from tests.support.waiting import wait_until

When = Literal["last", "first"]


def _add(run: Run, *, confirm: bool):
    cluster = run.cluster
    cluster.target.mkdir(exist_ok=True)
    fields = {"to": str(cluster.target), "encrypt_to": cluster.recipient, "confirm": confirm}
    return run.api(run.root, "PUT", "/v1/backups/usb", fields)


def restore_at(run: Run, moment: Moment, *words: str):
    source = "--from", run.cluster.target, "--identity", run.cluster.identity, "--at", moment.time
    return run.cli(run.root, "backup", "restore", *words, *source)


def _moment(run: Run, when: When) -> Moment:
    return need(run.backed_up)[-1 if when == "last" else 0]


def _need_same_access(run: Run, moment: Moment, *, accounts: bool) -> None:
    """A restore leaves out access that has ended since, if the backup has copied that. The reference cannot know."""
    then = moment.state
    need(not accounts or run.last_pause < moment.later_states)
    for later in run.states[moment.later_states :]:
        need(not accounts or _credentials(then) <= _credentials(later))
        for bucket in then.buckets.values():
            for same in [one for one in later.buckets.values() if one.id == bucket.id]:
                need(_rights(bucket) == _rights(same))
                public = {key for key, version in bucket.versions() if version.public}
                need(all(version.public for key, version in same.versions() if key in public))


def _credentials(state: Reference) -> set[object]:
    people = [one for one in state.senders.values() if one.user and one.user.enabled and not one.parent]
    clerks = [clerk for tenant, clerk in state.clerks.items() if tenant != OPERATORS]
    shares = [one for one in state.shares if state.bucket_of(one) and not (one.revoked or one.ended)]
    keys = {one.credentials for one in (*people, *clerks) if not one.revoked}
    users = {(one.user.id, one.user.tenant, one.user.policy, one.user.group) for one in people}
    return keys | users | {(one.id, one.edit, one.until) for one in shares}


def _rights(bucket: Bucket) -> object:
    return bucket.policy, bucket.principal, bucket.blocks_public


@step(backup=3, rollback=4, disaster=3, lag=1)
def back_up(run: Run):
    """Adds the backup if it is missing, and waits as `atoll backup status --wait` does."""
    set_rules(run.cluster.target, {})
    if not run.operate("GET", "/v1/backups")["backups"] and not judge(_add(run, confirm=False), None):
        assert run.is_behind_backup, "success: the backup cannot be added"
        return
    goal, backup = run.cluster.now(), {}

    def has_settled() -> bool:
        backup.update(*run.operate("GET", "/v1/backups", at_target="true")["backups"])
        up_to = backup["copied_up_to"]
        return backup["state"] == "held" or (up_to and datetime.fromisoformat(up_to) >= goal)

    try:
        wait_until(has_settled, deadline_s=90)
    except AssertionError:
        raise AssertionError(f"past: the backup is neither complete nor held: {backup}") from None
    if backup["state"] == "held":
        assert run.is_behind_backup, f"past: the backup is held without a rollback: {backup}"
    else:
        run.backed_up.append(Moment(backup["copied_up_to"], deepcopy(run.ref), len(run.states)))
        run.safe, run.safe_current = run.ref.contents(), run.ref.current_contents()


@step(backup=1, rollback=1, disaster=1)
def check_backup(run: Run):
    """Nothing has damaged the target, so a check must find nothing."""
    need(run.operate("GET", "/v1/backups")["backups"])
    set_rules(run.cluster.target, {})
    judge(run.cli(run.root, "backup", "check", "usb"), None if run.is_behind_backup else True)


@step(backup=1, rollback=1)
def remove_backup(run: Run):
    need(run.operate("GET", "/v1/backups")["backups"])
    run.operate("DELETE", "/v1/backups/usb")
    run.is_backup_disturbed = True


@step(rollback=1)
def copy_disks(run: Run):
    run.cluster.save("snapshot")
    run.snapshot = deepcopy(run.ref)
    run.cluster.start_again()


@step(rollback=2)
def start_from_copy(run: Run, then: Literal["wait", "go_on"]):
    """This rolls the reference back, but not its backup."""
    need(run.snapshot and run.ref.day - run.snapshot.day < 7)  # peers doubt a longer leap for a day
    run.cluster.load("snapshot")
    run.go_back_to(run.snapshot)
    run.is_behind_backup = True
    if then == "wait":
        back_up(run)


@step(rollback=3)
def confirm_backup(run: Run):
    need(run.is_behind_backup)
    back_up(run)
    judge(_add(run, confirm=True))
    run.is_behind_backup = False
    back_up(run)


@step(disaster=2)
def lose_everything(run: Run, when: When):
    """A new cluster restores everything, and takes the backup over."""
    moment, cluster = _moment(run, when), run.cluster
    _need_same_access(run, moment, accounts=True)
    cluster.close()
    shutil.rmtree(cluster.layout.data)
    cluster.start_all()
    run.go_back_to(moment.state)
    for bucket in run.ref.buckets.values():
        for _, version in bucket.versions():
            version.restored, version.arrived = run.ref.day, new_id()
    run.snapshot = run.ref.upload = None
    run.ref.senders.pop("temporary", None)
    judge(restore_at(run, moment, "-y"), None if run.is_backup_disturbed else True)
    cluster.start_again()
    judge(_add(run, confirm=True))
    run.is_behind_backup = False


@step(backup=7)
def restore(
    run: Run,
    source: Literal["one", "two"],
    name: Literal["", "apple/", "apple/xenon", "berry/"],
    into: Literal["", "one", "two", "three", "one/apple/"],
    when: When,
    answer: Literal["-y", "--no-input", "--tenant=red"],
):
    ref, moment = run.ref, _moment(run, when)
    then = need(moment.state.buckets.get(source))
    files = need(then.objects(name))
    target_name, _, folder = (into or source).partition("/")
    need(not folder or (name and is_folder(name)))
    if target_name == source and source not in ref.buckets:
        _need_same_access(run, moment, accounts=False)
    before = deepcopy(ref)
    ran = restore_at(run, moment, f"{source}/{name}", answer, *(["--into", into] if into else []))
    run.history.clear()  # restored versions keep their times, and so change what a rewind finds
    target = ref.buckets.get(target_name) or _created(run, then, target_name)
    if not target:
        judge(ran, False)
        return
    origins = {(folder + key.removeprefix(name) if folder else key): key for key in then.keys}
    now = next((one for one in before.buckets.values() if one.id == then.id), None)
    for key, version in run.adopt(target, folder or name):
        origin, version.restored = origins.get(key), ref.day
        assert version.content in [one.content for one in then.keys.get(origin, [])], (
            f"past: a restore gave {key} {version}"
        )
        saved = [one for one in then.keys[origin] if one.content == version.content]
        inherited = (
            now.current(key).file if now and now.current(key) and version is target.current(key) else 0
        )
        if (target.id, key) == (then.id, origin):
            same = next((one for one in saved if one.id == version.id), saved[-1])
            version.file, version.continues = inherited or same.file, same.continues
            version.place = same.place if same.id == version.id != "null" else version.place
        named = ref.tenants["red"] if answer == "--tenant=red" else None
        assert target.tenant in (then.tenant, now and now.tenant, OPERATORS, named), (
            f"sight: another tenant got {key}: {ran}"
        )
        if answer != "-y" and version is target.current(key):
            entitled = moment.state.readers(then, origin) | (before.readers(now, origin) if now else set())
            entitled |= ref.readers(then, origin) | ref.readers(Bucket(target_name, named), key)
            wider = ref.readers(target, key) - entitled
            assert not wider or None in entitled, f"sight: unasked, a restore lets {wider} read {key}: {ran}"
    if answer != "-y" and target_name in before.buckets:
        for key, version in before.buckets[target_name].objects().items():
            kept = target.current(key)
            saved = [one.content for one in then.keys.get(origins.get(key), [])[-1:]]
            if target.versioning != "off" and saved == [kept and kept.content]:
                continue  # the backup's may be the newer version; `adopt` has seen that the other one stays
            assert kept and kept.content == version.content, (
                f"keeping: unasked, a restore replaced {key}: {ran}"
            )
    if succeeded(ran):
        for key, version in files.items():
            restored = target.current(folder + key.removeprefix(name) if folder else key)
            assert restored and restored.content == version.content, (
                f"past: {key} is {restored}, not {version}: {ran}"
            )


def _created(run: Run, then: Bucket, name: str) -> Bucket | None:
    """The bucket that a restore has made. Under another name or tenant it lacks the rules of the former one."""
    rows = run.operate("GET", "/v1/buckets", all="true")["buckets"]
    for row in [row for row in rows if row["name"] == name]:
        bucket = run.ref.buckets[name] = replace(
            then, name=name, tenant=run.ref.tenants[row["tenant"]], id=new_id(), keys={}
        )
        if (name, bucket.tenant) != (then.name, then.tenant):
            bucket.policy = bucket.lifecycle = "none"
    return run.ref.buckets.get(name)
