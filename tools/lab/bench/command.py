"""`atoll bench`: reads the options, runs the bench and prints the results."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from atoll.client.protocol.peers import normal_url
from tools.clikit import common_options
from tools.clikit.rules import COMMAND, Case, excludes, needs, overrides
from tools.lab.bench.workloads import BY_NAME, COMPARED, USUAL, WORKLOADS, Plan

if TYPE_CHECKING:
    from tools.lab.bench.report import Report
    from tools.lab.bench.run import Options


@click.command()
@excludes(COMMAND, "--patience")
@overrides("--start", *common_options.CLUSTER, "--keep")
@needs("--with-tls", "--start")
@needs("--scratch", "--start", "--floor")
@excludes("--beside", "--figures")
@excludes("--figures", Case("a WORKLOAD", lambda given: set(given["workloads"]) - {"all"}))
@click.argument("workloads", nargs=-1, type=click.Choice([*BY_NAME, "all"]), metavar="[WORKLOAD]...")
@click.option(
    "--start",
    type=click.IntRange(1, 30),
    help="Start a cluster of N peers and measure that.",
    metavar="N",
)
@click.option(
    "--clients",
    type=click.IntRange(1, 4096),
    default=32,
    show_default=True,
    help="Clients at once (small objects).",
)
@click.option(
    "--rounds",
    type=click.IntRange(1, 1000),
    default=5,
    show_default=True,
    help="Rounds; medians are over them.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(0.05, 3600),
    default=3.0,
    show_default=True,
    help="Length of a round. One of get-64m-cold reads each object once; one of s3-delete-1000 is one request.",
)
@click.option(
    "--warm-up",
    type=click.FloatRange(0.0, 3600),
    default=1.0,
    show_default=True,
    help="Seconds before the first round.",
)
@click.option(
    "--keys",
    type=click.IntRange(1, 100_000_000),
    default=100_000,
    show_default=True,
    help="Keys in the listing.",
)
@click.option(
    "--deadline",
    type=click.FloatRange(0.1, 3600),
    default=30.0,
    show_default=True,
    help="Seconds a request may take; for 64m, parts and deletions, each wait of its socket.",
)
@click.option(
    "--verify", is_flag=True, help="Compare every byte read and every page listed (costs the generator CPU)."
)
@click.option("--with-tls", is_flag=True, help="With --start: over TLS.")
@click.option("--floor", is_flag=True, help="Measure the bare machine in the same run.")
@click.option("--figures", is_flag=True, help="Run all workloads and print the release's table of figures.")
@click.option(
    "--beside",
    is_flag=True,
    help="Compare the HTTP API, the S3 port and a bare aiohttp server in turns, a round each.",
)
@click.option("--keep", is_flag=True, help="Leave the bucket and its objects.")
@click.option(
    "--scratch",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    default=Path(),
    help="Where --start and --floor write; on the disk to be measured.  [default: .]",
)
@common_options.connects
@common_options.lists
def bench(
    workloads: tuple[str, ...],
    start: int | None,
    clients: int,
    rounds: int,
    seconds: float,
    warm_up: float,
    keys: int,
    deadline: float,
    verify: bool,
    with_tls: bool,
    floor: bool,
    figures: bool,
    beside: bool,
    keep: bool,
    scratch: Path,
) -> None:
    """Measure a cluster: the profile's, or a temporary one that --start creates.

    WORKLOADs: put-4k get-4k head put-inline put-above get-inline get-above put-128k get-128k put-64m get-64m
    get-64m-cold list put-one, or all. The puts and gets of 4k, 128k and 64m, head and list also exist for the S3 port,
    as in s3-put-4k. The default is put-4k get-4k head put-128k get-128k put-one; --figures and --beside have their own.

    What mounts, sync tools and readers of tables send, by one client: s3-list-folder s3-probe s3-list-top
    s3-list-folders s3-list-deleted s3-range-4k s3-range-128k s3-put-parts s3-delete-1000.

    Clients are spread over the living peers; with --endpoint, they use only that address. CPU seconds are those of all
    living peers together, without the load generator. The bench deletes what it has stored, unless --keep is given."""
    names = (
        [workload.name for workload in WORKLOADS]
        if figures or "all" in workloads
        else list(workloads or USUAL)
    )
    if beside:
        names = list(workloads or COMPARED)
        if unknown := [name for name in names if name not in COMPARED]:
            raise click.UsageError(f"--beside compares {', '.join(COMPARED)}, not {unknown[0]}")
    plan = Plan(clients, rounds, seconds, warm_up, deadline, keys, verify)
    from tools.lab.bench.run import Options

    run_and_print(Options(names, plan, scratch, start or 0, floor, figures, keep, with_tls, beside))


def run_and_print(options: Options) -> None:
    """Run the bench and print the report in the chosen output format. Ctrl-C and SIGTERM raise KeyboardInterrupt after
    the usual clean-up. Raises Invalid for a session in place of an access key, NoPeerAnswers if no peer gives the
    cluster's state, ClickException for any other BenchError or a DevError."""
    import asyncio
    import signal

    import uvloop
    from rich.console import Console

    from atoll.errors import Invalid, NoPeerAnswers
    from tools.clikit import session
    from tools.lab.bench.run import Access, progress_to_stderr, run
    from tools.lab.bench.target import BenchError, NobodyAnswersError

    asked = common_options.current()
    access = None
    if not options.start:
        profile = session.resolve(asked)
        if profile.token:
            raise Invalid(
                "the bench needs an operator's access key and cannot use the session of `atoll login`: give "
                "--credentials-file FILE, or run `atoll logout` if the profile has keys"
            )
        keys = (profile.access_key or "", profile.secret_key or "")
        tls, urls = None, tuple(map(normal_url, profile.endpoints))
        if all(url.startswith("https:") for url in urls):
            from atoll.client.trust import trust

            tls = profile.tls_context() or trust()
        access = Access(urls, *keys, pinned=asked.endpoint is not None, tls=tls)

    async def measure() -> Report:
        """Run the bench; SIGTERM cancels it."""
        task = asyncio.current_task()
        assert task is not None
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        return await run(options, access, progress_to_stderr)

    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            report = runner.run(measure())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    except NobodyAnswersError as error:
        raise NoPeerAnswers(str(error)) from None
    except BenchError as error:
        raise click.ClickException(str(error)) from None
    finally:
        click.echo(err=True)
    if asked.output == "table":
        report.show(Console())
    elif asked.output == "json":
        click.echo(json.dumps(report.document()))
    else:
        for result in report.document()["beside" if report.beside else "workloads"]:
            click.echo(json.dumps(result) if asked.output == "jsonl" else result["name"])
