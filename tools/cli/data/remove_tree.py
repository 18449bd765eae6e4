"""`atoll rm -r`: removes everything below a prefix, after a confirmation."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import groupby, takewhile

from atoll.client.model import Deleted, VersionInfo, name_of
from atoll.client.sync import Client
from atoll.errors import Denied, NotFound
from tools.cli.data.left_behind import Leftovers, left_behind
from tools.cli.data.measure import COUNT_S, measure
from tools.cli.data.places import Below, below
from tools.cli.data.removals import Removals
from tools.clikit.common_options import current
from tools.clikit.exits import NOT_FOUND
from tools.clikit.habits import NO_WILDCARDS
from tools.clikit.output import clean
from tools.clikit.parallel import Tally, pages, run_parallel, terminable
from tools.clikit.progress import Steps, has_terminal
from tools.clikit.session import confirm, connect, note

PAGE_OF_KEY = 50


def remove_tree(targets: tuple[str, ...], jobs: int, force: bool, versions: bool, removals: Removals) -> int:
    """Remove all keys below each target, after a confirmation. Returns the exit code of the last target that failed.
    `force` accepts a target with nothing below it. `versions` also removes old versions and delete markers.
    """
    code = 0
    with terminable(), connect() as client:
        gave_up = False
        for target in targets:
            if gave_up:  # giving up has closed the client
                note(clean(f"atoll: skipped {target}"))
            else:
                place = below(target)
                result, gave_up = _remove(client, place, jobs, force, versions, removals)
                code = result or code
    return code


def _remove(
    client: Client, place: Below, jobs: int, force: bool, versions: bool, removals: Removals
) -> tuple[int, bool]:
    """Returns the exit code, and whether it gave up and closed `client`."""
    count_s = COUNT_S if has_terminal() or not current().yes else 0.0
    keys: Iterable[str | tuple[str, str]]
    if versions:
        extent = measure(client.versions(place.bucket, place.prefix), count_s, "version")
        keys = ((version.key, version.version) for version in client.versions(place.bucket, place.prefix))
    else:
        extent = measure(client.list(place.bucket, place.prefix), count_s)
        keys = (name_of(entry) for entry in client.list(place.bucket, place.prefix))
    if not extent.objects:
        note(clean(f"there is nothing below {place}"))
        if "*" in place.prefix:
            note(NO_WILDCARDS)
        return (0 if force or not place.prefix else NOT_FOUND), False
    how = " for good, and those that renamed objects have left under former names" if versions else ""
    confirm(clean(f"Remove {extent} below {place}{how}?"))
    with Steps("removed", extent.objects if extent.whole else None) as steps:
        client.on_trouble(steps.say)
        tally = Tally(jobs, steps.say)
        if versions:
            _remove_left_behind(client, place, steps, tally, removals)
        if not tally.gave_up:
            _remove_keys(client, place.bucket, keys, steps, tally, removals, jobs)
        steps.summary(tally.failed)
    return tally.exit_code(), tally.gave_up


def _remove_left_behind(client: Client, place: Below, steps: Steps, tally: Tally, removals: Removals) -> None:
    """Runs first, because only the versions below `place` lead to these."""

    def list_versions(bucket: str, key: str, version: str | None) -> Iterator[VersionInfo]:
        after = (key, version) if version else None
        with suppress(NotFound):  # the bucket
            listing = client.versions(bucket, key, after=after, page_limit=PAGE_OF_KEY)
            yield from takewhile(lambda info: info.key == key, listing)

    def is_in_target(bucket: str, key: str) -> bool:
        return bucket == place.bucket and key.startswith(place.prefix)

    def remove(infos: Iterable[VersionInfo]) -> None:
        for bucket, group in groupby(infos, key=lambda info: info.bucket):
            if not tally.gave_up:
                keys = [(info.key, info.version) for info in group]
                _remove_keys(client, bucket, keys, steps, tally, removals, 1)

    def all_leftovers() -> Iterator[Leftovers]:
        for key, history in groupby(client.versions(place.bucket, place.prefix), key=lambda info: info.key):
            try:
                yield from left_behind(history, list_versions, is_in_target)
            except Denied as error:
                tally.fail(f"{key}: its versions under a former name stay", error)

    for page in pages(all_leftovers()):
        failed = tally.failed
        remove(info for left in page for info in left.versions)
        if tally.failed == failed:  # without its marker, a version that stays would become current
            remove(left.marker for left in page if left.marker)
        for name in sorted({f"{left.name.bucket}/{left.name.key}" for left in page if left.has_more}):
            steps.say(
                f"older versions stay under the former name {name}, as they may be another object's;"
                f" see `atoll versions {shlex.quote(name)}`"
            )
        if tally.gave_up:
            return


def _remove_keys(
    client: Client,
    bucket: str,
    keys: Iterable[str | tuple[str, str]],
    steps: Steps,
    tally: Tally,
    removals: Removals,
    jobs: int,
) -> None:
    def remove(page: Sequence[str | tuple[str, str]]) -> Sequence[Deleted]:
        return client.delete_many(bucket, page)

    with closing(run_parallel(pages(keys), remove, workers=jobs, stop=client.close)) as outcomes:
        for outcome in outcomes:
            if outcome.error is not None:
                first, count = str(outcome.job[0]), len(outcome.job)
                name = f"{first} and {count - 1} more" if count > 1 else first
                tally.count(name, outcome.error, count)
            else:
                results = outcome.result or ()
                for result in results:
                    tally.count(result.key, result.error)
                    if result.error is None:
                        removals.add(result, steps.write)
                steps.advance(sum(result.error is None for result in results))
            if tally.gave_up:
                break
