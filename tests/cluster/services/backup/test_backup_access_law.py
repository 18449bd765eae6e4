"""The law of restores (CATALOG-4), with generated changes of every kind of account and of every right of a bucket.

The restore ends, the files are those of that time, and nobody can do what was forbidden then, or is forbidden in the
backup's newest state. The judge only tries what people can do, on real peers.
"""

import functools
import random
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

import pytest

from atoll.errors import AtollError
from peer.services.backup.catalog.accounts import KINDS
from peer.services.bucketsettings.places import InRights, InRightsWith
from peer.services.bucketsettings.table import SETTINGS
from tests.support.accounts.provider import Provider
from tests.support.backup.access_story import STEPS, Home, RefusedError
from tests.support.backup.drills import s3_of, site, succeed, versioned_store
from tests.support.effort import seeds

WEBSITES = {"ATOLL_SITE_DOMAIN": "sites.example"}


class Story:
    """Each step of `alone` has a home to itself, so that no other step hides what it does. The `mixed` homes get
    random steps, each of which ends before or after the restored time."""

    def __init__(self, world, client, provider, seed, alone, mixed):
        rng = random.Random(seed)
        client.create_tenant("strangers")
        client.create_user("stranger", tenant="strangers")
        key = client.create_access_key(user="stranger")
        mixable = [step for step in STEPS if not step.deletes]
        plans = [[(step, True)] for step in alone]
        plans += [[(step, rng.random() < 0.5) for step in rng.sample(mixable, 4)] for _ in range(mixed)]
        self.plans, self._begun = {}, []
        for number, plan in enumerate(plans):
            home = Home(f"home{number}", world, client, provider, (key.access_key, key.secret_key), rng)
            self.plans[home] = plan
            for step, ends_later in plan:
                self._advance(home, steps := step(home))
                if ends_later:
                    self._begun.append((home, steps))
                else:
                    self._advance(home, steps)

    def go_on(self):
        self._subjects_then = {subject for home in self.plans for subject in home.subjects}
        for home, steps in self._begun:
            self._advance(home, steps)

    def _advance(self, home, steps):
        with suppress(*(AtollError, RefusedError) if len(self.plans[home]) > 1 else ()):
            next(steps, None)

    def state(self, world):
        return {home: (home.sight(world), set(home.valid_codes), dict(home.files)) for home in self.plans}

    def judge(self, world, then, newest):
        faults = []
        for home, plan in self.plans.items():
            (could, codes_then, files), (can, codes_now, _) = then[home], newest[home]
            # Somebody who first signed in later could have done so then.
            newcomers = set(home.subjects) - self._subjects_then
            allowed = {(who, what) for who, what in can if (who, what) in could or who in newcomers}
            if plan[0][0].deletes:  # the owner was never forbidden to read the files that come back
                allowed |= {(who, what) for who, what in could if (who, "sign in") in can}
            allowed -= {(link, "read") for link in home.used_up}
            restored, label = (
                home.sight(world),
                f"{home.name} {[(step.__name__, later) for step, later in plan]}",
            )
            if revived := restored - allowed:
                faults.append(f"{label} revives {sorted(revived)}")
            if revived := list(home.working_codes(world, set(home.codes) - (codes_then & codes_now))):
                faults.append(f"{label} revives the codes {revived}")
            is_exact = not any(later for _, later in plan) or (len(plan) == 1 and not plan[0][0].blunt)
            if is_exact and (lost := allowed - restored):
                faults.append(f"{label} loses {sorted(lost)}")
            if (found := files_in(world, home.name)) != files:
                faults.append(f"{label} has the files {found}, not {files}")
        assert not faults, "\n".join(faults)


def files_in(world, bucket):
    with world.client() as client:
        client.change_bucket(bucket, tenant="operators")
        client.set_bucket_setting(bucket, "policy", None)
        keys = [one.key for one in client.list(bucket) if one.key != "probe"]
        return {key: client.get(bucket, key).read() for key in keys}


def vandalize(store, since):
    """What a thief with the store's key can do: overwrite the later files, and delete all."""
    s3 = s3_of(store)
    files = [
        one
        for page in s3.get_paginator("list_objects_v2").paginate(Bucket="atoll-copy")
        for one in page["Contents"]
    ]
    for one in files:
        if one["LastModified"] > since:
            s3.put_object(Bucket="atoll-copy", Key=one["Key"], Body=b"x" * one["Size"])
    for start in range(0, len(files), 1000):
        s3.delete_objects(
            Bucket="atoll-copy", Delete={"Objects": [{"Key": one["Key"]} for one in files[start:][:1000]]}
        )
    return [one["Key"] for one in files if one["LastModified"] > since]


def play(tmp_path, seed, alone, mixed):
    """Return the names of the files that the backup got after the restored time."""
    with ExitStack() as stack:
        provider = functools.cache(lambda _: stack.enter_context(Provider()))
        store, target = stack.enter_context(versioned_store(tmp_path))
        with site(tmp_path / "old", environment=WEBSITES) as old, old.client() as client:
            story = Story(old, client, provider, seed, alone, mixed)
            then = story.state(old)
            succeed(old, *target.add)
            succeed(old, "backup", "status", "--wait")
            time = datetime.now(UTC)
            story.go_on()
            newest = story.state(old)
            succeed(old, "backup", "status", "--wait")
        for option in ("--at", "--target-at"):
            later_files = vandalize(store, time) if option == "--target-at" else []
            with site(tmp_path / option[2:], environment=WEBSITES) as new:
                succeed(new, *target.restore, option, time.isoformat())
                story.judge(new, then, newest)
        return later_files


def test_the_steps_change_every_right_of_a_bucket():
    rights = {setting.name for setting in SETTINGS if isinstance(setting.place, InRights | InRightsWith)}
    assert rights <= {name for step in STEPS for name in step.settings}


def test_no_change_of_any_kind_is_undone(tmp_path):
    later_files = play(tmp_path, 0, STEPS, mixed=4)
    for kind in KINDS:
        assert any(f"/{kind.prefix.decode()}" in name for name in later_files), (
            f"no step changes {kind.prefix}"
        )


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds(1, 12))
def test_no_mixture_of_changes_is_undone(tmp_path, seed):
    play(tmp_path, seed, [], mixed=30)
