"""Measures how fast and how reliably gossip notices a death, what that costs, and how stalled members affect the others.

`measure`, `stalls`, `cut_off` and `notice_s` are the experiments, on a `World`; `gossip_sim` prints their results.
"""

import gc
import math
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product
from statistics import fmean

import click

from gossip.config import Config
from tools.clikit.rules import overrides
from tools.lab.sim.gossip.world import World


def expected_failure(loss: float) -> float:
    """The expected share of failed probes of healthy members, without the TCP probe (gossip/probe.py). `loss`: the
    share of packets that are lost. Assumes three indirect probes."""
    kept = 1 - loss
    return float((1 - kept**2) * (1 - kept**4) ** 3)


@dataclass(frozen=True, slots=True)
class Report:
    """The result of `measure`. Times of suspicion and death are in seconds after the crash, None if the event did not
    happen; `last_death_s` is None unless all survivors noticed. `seconds` and `wall_s`: the virtual and the real length
    of the whole run. Rates are per member."""

    members: int
    loss: float
    seconds: float
    first_suspicion_s: float | None
    first_death_s: float | None
    last_death_s: float | None
    noticed: int
    false_deaths: int
    false_deaths_per_member_hour: float
    packets_per_s: float
    bytes_per_s: float
    tcp_bytes_per_s: float
    probes: int
    probes_failed: int
    wall_s: float


def measure(
    size: int,
    loss: float,
    seconds: float,
    seed: int,
    config: Config | None = None,
    *,
    encrypted: bool = False,
) -> Report:
    """Run `size` members for `seconds` of virtual time, losing the share `loss` of packets, and count the traffic. Then
    crash one member, and run until all others have noticed, at most 60 s beyond the longest suspicion timeout. False
    deaths are counted over the whole run."""
    began = time.perf_counter()
    collecting = gc.isenabled()
    gc.disable()  # with millions of objects a collection takes seconds and finds nothing
    try:
        world = World(size, loss, seed, config, encrypted=encrypted)
        world.run(seconds)
        packets, sent, tcp, stats = world.packets, world.bytes, world.tcp_bytes, world.stats()
        crashed_at = world.now
        world.crash(world.rng.randrange(size))
        _, longest_s = world.config.suspicion_s(size)
        limit = crashed_at + longest_s + 60.0
        while len(world.sightings.deaths) < size - 1 and world.now < limit:
            world.run(world.now + 0.5)
    finally:
        if collecting:
            gc.enable()
    seen = world.sightings
    deaths = sorted(moment - crashed_at for moment in seen.deaths.values())
    hours = size * world.now / 3600.0
    return Report(
        members=size,
        loss=loss,
        seconds=world.now,
        first_suspicion_s=None if seen.suspected is None else seen.suspected - crashed_at,
        first_death_s=deaths[0] if deaths else None,
        last_death_s=deaths[-1] if len(deaths) == size - 1 else None,
        noticed=len(deaths),
        false_deaths=len(world.false_deaths),
        false_deaths_per_member_hour=len(world.false_deaths) / hours,
        packets_per_s=packets / seconds / size,
        bytes_per_s=sent / seconds / size,
        tcp_bytes_per_s=tcp / seconds / size,
        probes=stats.probes,
        probes_failed=stats.probes_failed,
        wall_s=time.perf_counter() - began,
    )


@dataclass(frozen=True, slots=True)
class StallReport:
    """How stalls of one length affected the members that never stalled."""

    length_s: float
    stalled: int
    false_deaths: int
    false_suspicions: int
    pauses: int


def stalls(
    size: int,
    stalled: int,
    length_s: float,
    seed: int,
    config: Config | None = None,
    *,
    loss: float = 0.0,
    rounds: int = 4,
    drain_first: bool = True,
) -> StallReport:
    """In a cluster of `size` members, pause the first `stalled` for `length_s` each, at slightly different moments. Do
    that `rounds` times, a few seconds apart. Returns how often the other members were falsely suspected or declared
    dead."""
    world = World(size, loss, seed, config, drain_first=drain_first)
    start = 3.0
    for _ in range(rounds):
        for index in range(stalled):
            world.stall(world.nodes[index], start + world.rng.random(), length_s)
        start += length_s + 2.0 + 4.0 * world.rng.random()
    _, longest_s = world.config.suspicion_s(size)
    world.run(start + longest_s + 5.0)
    stats = world.stats()
    return StallReport(
        length_s,
        stalled,
        len(world.false_deaths),
        len(world.false_suspicions),
        stats.pauses,
    )


def cut_off(size: int, disks: int, length_s: float, seed: int) -> int:
    """Cut the first host off for `length_s`. Return how many members of the other hosts were believed dead there."""
    world = World(size, 0.0, seed, disks=disks)
    world.run(5.0)
    world.islands = [index < disks for index in range(size)]
    world.run(world.now + length_s)
    world.islands = None
    world.run(world.now + world.config.suspicion_s(size)[1])
    return len({subject for observer, subject in world.verdicts if min(observer, subject) >= disks})


def notice_s(size: int, disks: int, crashed: int, seed: int) -> float:
    """Crash the first `crashed` members. Return the seconds until all others know it; infinite after ten minutes."""
    world = World(size, 0.0, seed, disks=disks)
    crashed_at = world.run(5.0)
    for index in range(crashed):
        world.end(world.nodes[index])
    awaited = set(product(range(crashed, size), range(crashed)))
    while not awaited <= world.verdicts.keys():
        if world.run(world.now + 1.0) > crashed_at + 600.0:
            return math.inf
    return max(world.verdicts[pair] for pair in awaited) - crashed_at


def _host_lines(size: int, disks: int, length_s: float, seeds: range) -> Iterator[str]:
    wronged = sum(cut_off(size, disks, length_s, seed) > 0 for seed in seeds)
    yield f"{size} members, {disks} on each host: false deaths after {wronged} of {len(seeds)} cuts"
    for what, crashed in (("member", 1), ("host", disks)):
        if crashed < size:
            times_s = [notice_s(size, disks, crashed, seed) for seed in seeds]
            yield f"  all know of a dead {what} after {fmean(times_s):.1f} s, at worst {max(times_s):.1f} s"


_HEAD = (
    f"{'members':>7} {'loss':>5} {'suspected':>9} {'1st death':>9} {'last':>6} {'noticed':>9} {'false deaths':>12} "
    f"{'/member-h':>9} {'packets/s':>9} {'bytes/s':>8} {'TCP B/s':>8} {'failed probes':>13} {'formula':>8} {'run':>6}"
)


def _line(report: Report) -> str:
    """One report as a row of the table below `_HEAD`."""

    def seconds(value: float | None) -> str:
        """A time as in "1.5s"; "-" for None."""
        return "-" if value is None else f"{value:.1f}s"

    failed = report.probes_failed / max(1, report.probes)
    return (
        f"{report.members:>7} {report.loss:>5.0%} {seconds(report.first_suspicion_s):>9} "
        f"{seconds(report.first_death_s):>9} {seconds(report.last_death_s):>6} "
        f"{report.noticed:>4}/{report.members - 1:<4} {report.false_deaths:>12} "
        f"{report.false_deaths_per_member_hour:>9.3f} {report.packets_per_s:>9.2f} {report.bytes_per_s:>8.0f} "
        f"{report.tcp_bytes_per_s:>8.0f} {failed:>13.3%} {expected_failure(report.loss):>8.3%} "
        f"{report.wall_s:>5.0f}s"
    )


@click.command("gossip")
@overrides("--host-disks", "--stall", "--loss", "--seconds", "--encrypt", "--tcp")
@overrides("--stall", "--loss", "--seconds", "--encrypt")
@click.option(
    "--members", multiple=True, type=click.IntRange(2, 10_000), default=(100, 1000), show_default=True
)
@click.option(
    "--loss", multiple=True, type=click.FloatRange(0, 0.9), default=(0.0, 0.05, 0.1, 0.3), show_default=True
)
@click.option(
    "--seconds",
    type=click.FloatRange(0, min_open=True),
    default=120.0,
    show_default=True,
    help="Virtual time before the crash.",
)
@click.option("--seed", default=1, show_default=True, help="The same seed repeats a run exactly.")
@click.option("--tcp/--no-tcp", default=True, show_default=True, help="The fallback probe over TCP.")
@click.option("--encrypt/--no-encrypt", default=False, show_default=True, help="Seal every datagram.")
@click.option(
    "--stall",
    multiple=True,
    type=float,
    help="Instead: stall a tenth of the members this many seconds.",
)
@click.option(
    "--host-disks",
    type=click.IntRange(1, 100),
    help="Instead: put this many members on each host; cut one host off for 15 s, or crash it, in 40 runs.",
)
def gossip_sim(
    members: Sequence[int],
    loss: Sequence[float],
    seconds: float,
    seed: int,
    tcp: bool,
    encrypt: bool,
    stall: Sequence[float],
    host_disks: int | None,
) -> None:
    """Simulate the failure detector: detection times, false deaths, traffic."""
    config = replace(Config(), tcp_probe=tcp)
    if host_disks:
        for size in members:
            click.echo("\n".join(_host_lines(size, host_disks, 15.0, range(seed, seed + 40))))
        return
    if stall:
        for size in members:
            for length_s in stall:
                result = stalls(size, max(1, size // 10), length_s, seed, config)
                click.echo(f"{size} members, {result}")
        return
    click.echo(_HEAD)
    for size in members:
        for share in loss:
            click.echo(_line(measure(size, share, seconds, seed, config, encrypted=encrypt)))


if __name__ == "__main__":
    gossip_sim()
