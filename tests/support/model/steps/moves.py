"""The step in which the cluster moves a folder while others change it."""

import secrets
from contextlib import ExitStack
from copy import deepcopy
from typing import Literal

from tests.support.cluster.held_moves import held
from tests.support.model.reference import Bucket, Sender, Version, covers
from tests.support.model.run import Run, judge, need
from tests.support.model.steps import step
from tests.support.model.steps.machines import gateway_dies, restart
from tests.support.waiting import wait_until

ORDERS = {
    "put_old": ("rename change", "change", "copy change"),
    "delete_old": ("rename change", "change", "copy change"),
    "put_new": ("rename change", "change"),
    "delete_new": ("rename change", "change rename"),
}
"""What may happen to a file and the change that races with its move. A new file is never moved or replaced."""


def _kept(versions: list[Version]) -> tuple:
    return [one.content for one in versions if one.content], versions[-1].content if versions else None


@step(moves=5, crashes=1)
def move_meanwhile(
    run: Run,
    bucket: Bucket,
    folder: Literal["apple/", "berry/"],
    who: Sender,
    target: Bucket,
    change: Literal["put_old", "put_new", "delete_old", "delete_new"],
    when: Literal["first", "racing"],
    peer: Literal["lives", "dies"],
):
    """Rights, locks, quotas and shares are left to the step `move`."""
    ref, to_folder, files = run.ref, "berry/" if folder == "apple/" else "apple/", bucket.objects(folder)
    old, new = f"{folder}xenon", f"{to_folder}xenon"
    need(old in files and not any(map(ref.is_locked, files.values())))
    need(not any(one.bucket == bucket.id and covers(folder, one.name) for one in ref.shares))
    for one in (bucket, target):
        need(ref.owns(who, one) and not ref.has_quota(one) and not one.policy.startswith("deny"))
    place, key = (bucket, old) if change.endswith("old") else (target, new)
    content = run.new_content("inline") if change.startswith("put") else None

    id, steps = secrets.token_hex(8), [{"key": folder, "to_key": to_folder, "replace": True}]
    body = {"id": id, "bucket": bucket.name, "to_bucket": target.name, "steps": steps}
    with ExitStack() as hold:
        hold.enter_context(held(run.cluster.home, after=0))
        judge(run.api(who, "POST", "/v1/moves", body))
        if when == "racing":
            hold.close()
        run.as_clerk(place, "PUT" if content else "DELETE", f"/objects/{key}", content and content.body)
        if peer == "dies":
            (gateway_dies if len(run.cluster.peers) > 1 else restart)(run)
    orders = [order for order in ORDERS[change] if when == "racing" or order.startswith("change")]

    def state() -> dict:
        return run.api(who, "GET", "/v1/moves", id=id).json["moves"][0]

    def after(order: str) -> tuple:
        source, destination, changed = deepcopy((bucket, target, place))
        for event in order.split():
            if event == "change":
                changed.add(key, Version(content, ref.day))
            elif event == "copy":
                ref.copy(files[old], destination, new, keeps_null=True)
            else:
                ref.rename(source, old, destination, new)
        return _kept(source.keys[old]), _kept(destination.keys.get(new, []))

    wait_until(lambda: state()["state"] != "running", "the move has ended")
    move, real = state(), (_kept(run.listed(bucket).get(old, [])), _kept(run.listed(target).get(new, [])))
    assert real in map(after, orders), f"keeping: {change} during a move left {real}: {move}"
    named = [problem["key"] for problem in move["problems"]]
    current = real[0][1]
    allowed = [[old]] if current == files[old].content else [[], [old]] if place is bucket else [[]]
    assert move["state"] == "done" and named in allowed, f"success: {move} left {real}"
    for one, name in ((bucket, old), (target, new)):
        one.keys.pop(name, None)
        run.adopt(one, name)
    for name in files.keys() - {old}:
        ref.rename(bucket, name, target, to_folder + name.removeprefix(folder))
