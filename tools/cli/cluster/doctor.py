"""`atoll doctor`: checks this machine, a peer's directory and a cluster, and says what to do."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import click

from atoll.client.profile import Profile
from atoll.client.sync import Client
from atoll.errors import AtollError, Invalid
from peer.base.rootkey import ROOT_OFF
from peer.runtime import examine
from peer.runtime.examine import OK, PROBLEM, WARNING, Finding
from peer.runtime.settings import PeerConfig, is_wildcard
from tools.cli.cluster import checkup, probes
from tools.cli.machine.peer_command import Choice, need_key, peer_options
from tools.clikit.common_options import Settings, connects, current, lists
from tools.clikit.exits import DEGRADED, DOWN, remedy, sentence
from tools.clikit.output import Records, clean, count_text, write
from tools.clikit.owner import owner_of
from tools.clikit.rules import needs
from tools.clikit.session import client_of, keys_in, note, resolve
from tools.clikit.setup_state import STATE_FILE, PendingWork, SetupState

SHOWN = frozenset({"data", "host", "port", "join"})
"""The options of `atoll peer` that --help lists here. The others are accepted as well."""
_COLOURS = {OK: "green", WARNING: "yellow", PROBLEM: "red"}


@click.command()
@peer_options()
@lists
@connects
def doctor(**given: Any) -> int:
    """Check this machine, a peer's directory and the cluster. Each problem comes with what to do. Nothing is changed.

    \b
      atoll doctor                   # this machine, and the cluster of the default profile
      atoll doctor --data DIR        # also the peer of this directory, if it runs, and its cluster
      atoll doctor --data DIR --join 10.0.0.1:7402    # before the first start
      atoll doctor --endpoint URL    # also what a proxy changes; URL is that of the API, WebDAV or S3

    All options of `atoll peer` are accepted. Exit code 0: no problems; 10: warnings; 11: problems.
    """
    findings = []
    records = Records()
    for finding in _findings(given):
        findings.append(finding)
        if current().output == "table":
            _print(finding)
        records.add(finding._asdict(), finding.check)
    records.end()
    counts = {state: sum(finding.state == state for finding in findings) for state in (PROBLEM, WARNING)}
    note(" and ".join(count_text(count, state) for state, count in counts.items() if count) or "all is well")
    return DOWN if counts[PROBLEM] else DEGRADED if counts[WARNING] else 0


for _option in doctor.params:
    if isinstance(_option, click.Option) and _option.expose_value and _option.name not in SHOWN:
        _option.hidden = True
    if _option.expose_value and _option.name != "data" and doctor.callback is not None:
        doctor.callback = needs(_option.opts[0], "--data")(doctor.callback)


def _print(item: Finding) -> None:
    state = click.style(f"{item.state:<8}", fg=_COLOURS[item.state]) if _is_coloured() else f"{item.state:<8}"
    write(f"{state} {item.check:<13} {clean(item.message)}")
    if item.remedy:
        for line in item.remedy.split("\n"):
            write(f"{'':<23}{clean(line.strip())}")
    sys.stdout.flush()


def _is_coloured() -> bool:
    return sys.stdout.isatty() and "NO_COLOR" not in os.environ


def _findings(options: dict[str, Any]) -> Iterator[Finding]:
    yield from examine.machine()
    with suppress(OSError, Invalid):
        yield from _setup_findings(SetupState.read(STATE_FILE))
    settings = current()
    if options["data"] is not None:
        try:
            config = Choice(options, ()).config()
            need_key(config)
        except AtollError as problem:
            yield examine.refused("options", problem)
            return
        except click.UsageError as problem:
            yield examine.finding_of("options", PROBLEM, problem.message)
            return
        running = owner_of(config.data, config.data / "peer.pid") is not None
        yield from examine.directory_and_ports(config, running=running)
        if not running:
            yield from examine.other_peers(config)
        if settings.endpoint is None and settings.profile is None:
            if not running:
                return
            settings = _settings_for_peer(config, settings)
    yield from _cluster(settings)


def _setup_findings(state: SetupState) -> Iterator[Finding]:
    for path in state.kits_on_disk:
        message = f"{path} is still on this server, where a thief finds it and a fire destroys it"
        yield Finding("recovery kit", WARNING, message, "put it into a password manager, and delete it here")
    if state.work != PendingWork():
        yield Finding("setup", WARNING, "`atoll setup` has not finished", "run the same command again")
    elif state.drill:
        message = "this cluster is a drill, without backup and alerts"
        yield Finding("setup", WARNING, message, "to keep it: sudo atoll setup --from KIT --no-drill")


def _settings_for_peer(config: PeerConfig, settings: Settings) -> Settings:
    """Point `settings` at the local peer. Its root.json and ca.pem stand in for a missing --credentials-file and
    --ca-file. Keys on the command line still override that root.json (`given_keys`).
    """
    host = "127.0.0.1" if is_wildcard(config.host) else config.host
    shown = f"[{host}]" if ":" in host else host
    endpoint = f"{'https' if config.serves_tls else 'http'}://{shown}:{config.api_port}"
    if config.tls_cert:  # it may not be for that address
        endpoint = examine.certified_url(config, endpoint)
    root, ca_file = config.data / "root.json", config.data / "ca.pem"
    return replace(
        settings,
        endpoint=endpoint,
        credentials_file=settings.credentials_file or _usable_root_file(root),
        ca_file=settings.ca_file or (str(ca_file) if config.tls and ca_file.exists() else None),
    )


def _usable_root_file(root: Path) -> Path | None:
    with suppress(Invalid):
        if keys_in(root)[0] == ROOT_OFF:
            return None
    return root if root.exists() else None


def _cluster(settings: Settings) -> Iterator[Finding]:
    path = ""
    if with_path := re.fullmatch(r"((?:https?://)?[^/]+)(/[^/?#][^?#]*)", settings.endpoint or ""):
        settings, path = replace(settings, endpoint=with_path[1]), with_path[2]
    try:
        profile = resolve(settings)
        tls = profile.tls_context()
        findings, is_api = probes.of_address(profile, path, named=current().endpoint is not None)
        yield from findings
        if not is_api:
            return
        client = client_of(profile, settings)
    except AtollError as problem:
        if problem.code == "NoSuchProfile" and settings.profile is None:
            advice = "start one with `atoll dev`, or name one with --endpoint URL"
            yield Finding("cluster", OK, "this machine knows no cluster yet", advice)
        else:
            yield Finding("cluster", PROBLEM, sentence(problem), remedy(problem) or "")
        return
    with client:
        client.on_trouble(lambda message: None)
        yield from checkup.of_cluster(
            client, lambda url: Client(url, pin=True, patience_s=0.0, tls=tls), partial(_client_at, profile)
        )


def _client_at(profile: Profile, url: str) -> Client:
    return Client.from_profile(replace(profile, endpoints=(url,)), pin=True, patience_s=0.0)
