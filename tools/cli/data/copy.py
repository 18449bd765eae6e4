"""`atoll cp` and `atoll mv`: copy and move objects within the cluster. `cp` passes local files on to `put` and `get`."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import compress, islice
from typing import Any

import click

from atoll.client.model import Moved, ObjectInfo, Stored, name_of
from atoll.client.protocol.wire import MAX_KEY_BYTES
from atoll.client.sync import Client
from atoll.errors import Conflict, Denied, Invalid, NotFound
from tools.cli.data.describing import of_version, pairs_in
from tools.cli.data.measure import COUNT_S, measure
from tools.cli.data.move_folder import move_folder
from tools.cli.data.places import Below, below, local_names
from tools.cli.data.share import links_following
from tools.cli.root import tell
from tools.clikit.audience import Audience
from tools.clikit.candidates import objects
from tools.clikit.common_options import confirms, connects, current, lists
from tools.clikit.exits import OfOtherTenant
from tools.clikit.limits import paced
from tools.clikit.localtree import LINKS
from tools.clikit.output import Records, clean, size_text
from tools.clikit.parallel import Tally, run_parallel, terminable
from tools.clikit.progress import Steps, has_terminal
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import connect, explain_folder, need_key, note, resolve, split_target
from tools.clikit.tree_writer import key_in, name_in


@dataclass(frozen=True, slots=True)
class Pair:
    """The bucket and key of an object, and those of its copy."""

    source: tuple[str, str]
    target: tuple[str, str]
    public: bool = False
    """Whether the source's own ACL is known to let others read it."""


Work = Callable[[Client, Pair], Stored]


def _shared_options(command: Callable[..., int]) -> Callable[..., int]:
    for decorate in (
        excludes("--recursive", Case("several sources", lambda given: len(given["names"]) > 2)),
        connects,
        lists,
        click.option(
            "--jobs", type=click.IntRange(1, 256), default=16, show_default=True, help="Objects in parallel."
        ),
        click.option("--if-none-match", metavar="*", help="With `*`: only if the target does not exist."),
        click.option(
            "-r",
            "--recursive",
            is_flag=True,
            help="Include everything below the source folder.",
        ),
        click.argument("names", metavar="SOURCE... TARGET", nargs=-1, required=True, shell_complete=objects),
    ):
        command = decorate(command)
    return command


@click.command()
@needs("--links", "--recursive")
@excludes("--version", "--recursive", Case("several objects", lambda given: len(given["names"]) > 2))
@of_version("Copy this version")
@click.option("--content-type", metavar="TYPE", help="The copy's type.  [default: that of the source]")
@click.option(
    "--meta", metavar="NAME=VALUE", multiple=True, help="User metadata of the copy, in place of the source's."
)
@click.option(
    "--links",
    type=click.Choice(LINKS),
    help="With -r and a local folder: as for `atoll put` and `atoll get`.",
)
@paced
@_shared_options
def cp(
    names: tuple[str, ...],
    recursive: bool,
    if_none_match: str | None,
    jobs: int,
    version: str | None,
    content_type: str | None,
    meta: tuple[str, ...],
    links: str | None,
) -> int:
    """Upload, download, or copy within the cluster. An existing target is replaced.

    \b
      atoll cp a.jpg s3://photos/                   # upload, as `atoll put`
      atoll cp s3://photos/a.jpg .                  # download, as `atoll get`
      atoll cp photos/a.jpg photos/b.jpg backup/    # into the bucket backup
      atoll cp -r photos/2026 backup/2026

    A name that begins with the name of a bucket means that bucket, so write ./NAME for a local file or folder if in doubt.
    A copy within the cluster does not pass through this machine, so --limit does not slow it. It does not get the source's
    ACL and lock.
    """
    local = _local(names, recursive)
    if any(local):
        options = {
            "version": version,
            "if_none_match": if_none_match,
            "content_type": content_type,
            "meta": meta,
            "links": links,
        }
        return _transfer(names, local, {"recursive": recursive, "jobs": jobs, **options})
    metadata = pairs_in("--meta", meta) or None

    def copy(client: Client, pair: Pair) -> Stored:
        return client.copy(
            *pair.source,
            *pair.target,
            version=version,
            if_none_match=if_none_match,
            content_type=content_type,
            metadata=metadata,
        )

    try:
        return _run("copied", names, recursive, jobs, copy)
    except NotFound as problem:
        code = tell(problem)
        if problem.code == "NoSuchBucket" and not isinstance(problem, OfOtherTenant):
            note("  for a file or folder on this machine, write ./NAME")
        return code


@click.command()
@click.option(
    "--rename",
    is_flag=True,
    help="Keep the object's time, and leave no old version behind that would count towards quotas.",
)
@confirms
@_shared_options
def mv(names: tuple[str, ...], recursive: bool, if_none_match: str | None, jobs: int, rename: bool) -> int:
    """Move or rename objects within the cluster. The data does not pass through this machine.

    \b
      atoll mv photos/a.jpg photos/b.jpg
      atoll mv -r photos/2026 archive/2026

    Each object is copied first, then removed, so an interruption loses nothing. Run the command again to continue.
    Without --if-none-match, an object at the target is replaced. Old versions, ACLs and locks are not moved.

    In a bucket with versions the source stays as an old version, and counts twice. With --rename no old version stays,
    and locked objects are refused. Share links then follow the object; the command lists those that cannot follow and
    stop working.

    With -r --rename the cluster moves the folder by itself, at its own pace, even if you interrupt the command. If -o
    asks for a record of each object, the command moves them one by one.
    """
    if any(_local(names, recursive)):
        raise click.UsageError(
            "mv moves only within the cluster; upload or download with `atoll cp`, then remove the source"
        )

    if rename and recursive and if_none_match in (None, "*") and current().output == "table":
        source, target = _folders(names)
        current().resolved = current().resolved or resolve(current())
        with connect() as client:
            if not _renames_top_marker(client, source, target):
                code = move_folder(client, source, target, replace=not if_none_match)
                if code is not None:
                    return code

    def move(client: Client, pair: Pair) -> Moved:
        moved = client.move(*pair.source, *pair.target, if_none_match=if_none_match, rename=rename)
        if not moved.removed:
            raise Conflict(
                "it was replaced while it was copied, so it exists in both places now; move it again"
            )
        return moved

    return _run("moved", names, recursive, jobs, move, with_links=rename)


def _renames_top_marker(client: Client, source: Below, target: Below) -> bool:
    """Whether the source has a marker that needs another kind of key at the target. The cluster's move lacks that rule."""
    if bool(source.prefix) == bool(target.prefix):
        return False
    key = key_in(source.prefix, "")
    with suppress(Denied):
        return any(info.key == key for info in islice(client.list(source.bucket, key, page_limit=1), 1))
    return False


def _local(names: tuple[str, ...], recursive: bool) -> list[bool]:
    if len(names) < 2:
        raise click.UsageError("give source and target: BUCKET/KEY... BUCKET[/KEY]")
    return local_names(names, recursive)


def _transfer(names: tuple[str, ...], local: list[bool], options: dict[str, Any]) -> int:
    """Run `put` or `get` for a `cp` with local names."""
    from tools.cli.data.get import get
    from tools.cli.data.put import put

    arguments: dict[str, Any]
    if all(local[:-1]) and not local[-1]:
        command, what, arguments = put, "an upload", {"names": names}
    elif local == [False, True]:
        command, what, arguments = get, "a download", {"source": names[0], "target": names[1]}
        if options["links"] not in (None, "keep"):
            raise click.UsageError(f"--links {options['links']} cannot be used with a download")
    else:
        raise click.UsageError(
            "cp uploads local files to s3://BUCKET/, or downloads one object or, with -r, one folder; "
            f"here these names are local: {', '.join(compress(names, local))}"
        )
    given = {name: value for name, value in options.items() if value not in (None, ())}
    if lacking := given.keys() - {param.name for param in command.params}:
        raise click.UsageError(f"--{min(lacking).replace('_', '-')} cannot be used with {what}")
    code: int = click.get_current_context().invoke(command, **arguments, **given)
    return code


def _run(
    verb: str, names: tuple[str, ...], recursive: bool, jobs: int, work: Work, *, with_links: bool = False
) -> int:
    """Copy or move each object with `work`, and return the exit code. `names` are the sources, then the target.
    The error of a single named object is raised; with several objects, failures are printed and counted.
    """
    with terminable(), connect() as client, ExitStack() as stack:
        pairs: Iterator[Pair]
        if recursive:
            source, target = _folders(names)
            total = _count(client, source)
            pairs = _tree_pairs(client, source, target)
            named = [Pair((source.bucket, source.prefix), (target.bucket, target.prefix))]
        else:
            singles = list(_object_pairs(names))
            total, pairs = len(singles), iter(singles)
            named = [single for single in singles if not single.source[1].endswith("/")]
        audience = Audience(client)
        if verb == "moved":
            if not recursive:
                _check_new_keys(singles)
            elif len(target.prefix.encode(errors="replace")) > len(source.prefix.encode()):
                _check_new_keys(_tree_pairs(client, source, target))
            work = partial(_move_and_warn_of_acl, work, audience)
        if with_links:
            stack.enter_context(links_following(client, [(move.source, move.target) for move in named]))
        if total == 1 and not recursive:
            audience.stores(*singles[0].target)
            with explain_folder(client, *singles[0].source):
                return _single(verb, names[0], lambda: work(client, singles[0]))
        client.bucket(split_target(names[-1])[0])  # report a missing bucket once, not for each object
        with Steps(verb, total) as steps:
            audience.say = steps.say
            return copy_each(
                client,
                _noting_readers(pairs, audience),
                lambda pair: work(client, pair),
                lambda pair: "/".join(pair.source),
                steps,
                jobs,
            )


def _check_new_keys(pairs: Iterable[Pair]) -> None:
    for pair in pairs:
        if (size := len(pair.target[1].encode(errors="replace"))) > MAX_KEY_BYTES:
            raise Invalid(
                f"nothing was moved, because the new name of {'/'.join(pair.source)} would have {size:,} bytes,"
                f" and {MAX_KEY_BYTES:,} are allowed; shorten that name or the target",
                code="KeyTooLongError",
            )


def _move_and_warn_of_acl(move: Work, audience: Audience, client: Client, pair: Pair) -> Stored:
    moved = move(client, pair)
    if pair.public or (isinstance(moved, Moved) and moved.was_public):
        audience.say(clean(f"warning: {'/'.join(pair.target)} has lost its public ACL in the move"))
    return moved


def _noting_readers(pairs: Iterable[Pair], audience: Audience) -> Iterator[Pair]:
    for pair in pairs:
        audience.stores(*pair.target)
        yield pair


def copy_each[J](
    client: Client,
    copies: Iterable[J],
    work: Callable[[J], Stored],
    name: Callable[[J], str],
    steps: Steps,
    jobs: int,
) -> int:
    """Make each copy with `work`, `jobs` at a time, print the results, and return the exit code.
    `name` names a copy's source in messages. If it gives up (`Tally.count`) or is interrupted, `client` is closed.
    """
    client.on_trouble(steps.say)
    tally, records = Tally(jobs, steps.say), Records(steps.write)
    with closing(run_parallel(copies, work, workers=jobs, stop=client.close)) as outcomes:
        for outcome in outcomes:
            if outcome.result is not None:
                records.add(outcome.result.to_json(), outcome.result.key)
                steps.advance(1)
            if not tally.count(name(outcome.job), outcome.error):
                break
    records.end()
    steps.summary(tally.failed)
    return tally.exit_code()


def _single(verb: str, name: str, work: Callable[[], Stored]) -> int:
    records = Records()
    stored = work()
    records.add(stored.to_json(), stored.key)
    records.end()
    note(clean(f"{verb} {name} to {stored.bucket}/{stored.key}, {size_text(stored.size)}"))
    return 0


def _object_pairs(names: tuple[str, ...]) -> Iterator[Pair]:
    """With several sources, or a target that is a bucket or ends in `/`, each keeps the last part of its key."""
    bucket, key = split_target(names[-1])
    into_folder = len(names) > 2 or not key or key.endswith("/")
    folder = below(names[-1]).prefix if into_folder else ""
    taken: dict[str, str] = {}
    for name in names[:-1]:
        source = need_key(name)
        wanted = key
        if into_folder:
            last = source[1].rpartition("/")[2]
            if not last:
                raise click.UsageError(f"{name} ends in `/`; to include everything below it, use -r")
            wanted = folder + last
        if wanted in taken:
            raise click.UsageError(f"{taken[wanted]} and {name} would get the same key: {wanted}")
        taken[wanted] = name
        yield Pair(source, (bucket, wanted))


def _folders(names: tuple[str, ...]) -> tuple[Below, Below]:
    source, target = below(names[0]), below(names[1])
    if source.overlaps(target):
        raise click.UsageError(f"{source} and {target} overlap: neither may contain the other")
    return source, target


def _count(client: Client, source: Below) -> int | None:
    """Count the objects for the progress display. Returns None if there are too many to count quickly."""
    extent = measure(client.list(source.bucket, source.prefix), COUNT_S if has_terminal() else 0.0)
    if source.prefix and not extent.objects:
        raise NotFound(f"there is nothing below {source}")
    return extent.objects if extent.whole else None


def _tree_pairs(client: Client, source: Below, target: Below) -> Iterator[Pair]:
    for info in client.list(source.bucket, source.prefix):
        key, public = name_of(info), isinstance(info, ObjectInfo) and bool(info.public)
        yield Pair(
            (source.bucket, key),
            (target.bucket, key_in(target.prefix, name_in(source.prefix, key))),
            public,
        )
