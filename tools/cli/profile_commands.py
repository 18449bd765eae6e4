"""`atoll profile`: the clusters that this machine knows."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from atoll.client import fallback
from atoll.client.profile import Profile, config_path, read_profiles
from atoll.client.protocol.peers import normal_url
from atoll.client.sync import Client
from atoll.errors import AtollError, Invalid
from tools.clikit import profiles
from tools.clikit.common_options import connects, current, lists, profile_names
from tools.clikit.output import Column, emit
from tools.clikit.rules import COMMAND, excludes
from tools.clikit.session import given_keys, members_of, note

MOST_OTHERS = 8
"""How many other machines `add` tries. Commands learn the rest from whichever answers."""


@click.group()
def profile() -> None:
    """Save the address and keys of a cluster under a name, like an alias of mc or a remote of rclone."""


@profile.command("list")
@lists
def list_() -> None:
    """List the profiles; secrets are not shown."""
    found = read_profiles()
    known = found.usable
    for name, problem in found.broken.items():
        note(f"{problem}; add it again, or `atoll profile remove {name}`")
    rows: list[dict[str, Any]] = [
        {
            "name": item.name,
            "default": item.name == found.default or len(known) + len(found.broken) == 1,
            "endpoints": list(item.endpoints),
            "access_key": item.access_key,
        }
        for item in known.values()
    ]
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("DEFAULT", lambda row: "yes" if row["default"] else ""),
        Column("ENDPOINTS", lambda row: " ".join(row["endpoints"])),
        Column("ACCESS KEY", lambda row: row["access_key"] or ""),
    ]
    if not rows and not found.broken and current().output == "table":
        note(f"no profile in {config_path()}; create one with `atoll dev` or `atoll profile add`")
        return
    emit(rows, columns, lambda row: str(row["name"]))


@profile.command()
@excludes(COMMAND, "--profile", "--patience")
@excludes("--ca-fingerprint", "--ca-file")
@click.argument("name")
@click.option("--default/--no-default", default=None, help="Make it the default.  [if it is the first]")
@click.option("--add-endpoint", metavar="URL", multiple=True, help="Another peer of the same cluster.")
@click.option(
    "--ca-fingerprint",
    metavar="SHA256",
    help="Download the cluster's CA certificate, and trust it if it has this fingerprint.",
)
@connects
def add(name: str, default: bool | None, add_endpoint: tuple[str, ...], ca_fingerprint: str | None) -> None:
    """Create or replace a profile. Give --endpoint URL, and the keys with --credentials-file or similar options. A
    profile that is replaced loses its former endpoints, keys, CA file and session. Without --add-endpoint, it also gets
    the cluster's other machines that answer now.

    For https with certificates that this machine does not trust, give --ca-file, or --ca-fingerprint, which a peer with
    --tls auto logs when it starts. By default a ca.pem beside the credentials file is tried. If you give an existing
    profile one of these two options, and neither keys nor a new address, only its certificate authority changes.
    """
    settings, known = current(), read_profiles()
    old = known.usable.get(name)
    if old and not add_endpoint and (ca_fingerprint or "ca_file" in settings.flagged) and _adds_nothing(old):
        url = normal_url(settings.endpoint or old.endpoints[0])
        profiles.set_entry(name, "ca_file", _authority(name, url, settings.ca_file, ca_fingerprint))
        if default:
            profiles.set_default(name)
        note(f"profile {name} has the new authority, and keeps its endpoints and keys")
        return
    if settings.endpoint is None:
        raise Invalid("give the cluster's address: --endpoint https://HOST:7401 (the API port of any peer)")
    access_key, secret_key = given_keys(settings) or (None, None)
    first = not known.usable and not known.broken
    endpoints = [normal_url(url) for url in (settings.endpoint, *add_endpoint)]
    ca_file = _authority(profiles.check_name(name), endpoints[0], settings.ca_file, ca_fingerprint)
    if ca_file is None and (own := _authority_beside(settings.credentials_file, endpoints[0])):
        ca_file = _copy(name, own)
        note(f"the profile trusts the authority in {own}")
    if not add_endpoint:
        endpoints += _other_machines(Profile(name, (endpoints[0],), ca_file=ca_file))
    profiles.write_profile(
        name, endpoints, access_key, secret_key, first if default is None else default, ca_file=ca_file
    )
    fallback.file_of(name).unlink(missing_ok=True)
    note(f"profile {name} written to {config_path()}, with {', '.join(endpoints)}")


def _adds_nothing(old: Profile) -> bool:
    """Whether the command names neither keys nor an address that the profile lacks."""
    settings = current()
    if settings.endpoint is None:
        return settings.flagged.isdisjoint(("credentials_file", "access_key", "secret_key_file"))
    return normal_url(settings.endpoint) in map(normal_url, old.endpoints) and given_keys(settings) is None


def _other_machines(given: Profile) -> list[str]:
    """The other addresses of the cluster that lead to it from here; behind a proxy or in containers they may not."""
    (url,) = given.endpoints
    try:
        with Client.from_profile(given, pin=True, patience_s=0.0) as client:
            nodes = client.members(brief=True)
    except AtollError as problem:
        note(f"warning: the profile gets no other machines of the cluster: {problem}")
        return []
    ids = {node.id for node in nodes}
    schemes = ("https:",) if url.startswith("https:") else ("http:", "https:")  # keys never lose their TLS
    named = dict.fromkeys(normal_url(node.api_url) for node in nodes if node.api_url.startswith(schemes))
    others = [other for other in named if other != url][:MOST_OTHERS]

    def is_member(other: str) -> bool:
        return not ids.isdisjoint(members_of(replace(given, endpoints=(other,)), brief=True))

    with ThreadPoolExecutor(MOST_OTHERS) as pool:
        reached = dict(zip(others, pool.map(is_member, others), strict=True))
    if missed := [other for other in others if not reached[other]]:
        note(f"left out, as the cluster does not answer there now: {', '.join(missed)}")
    return [other for other in others if reached[other]]


def _authority_beside(credentials: Path | None, url: str) -> Path | None:
    """The ca.pem beside the credentials file, if `url` is trusted with it, and only with it."""
    if credentials is None or not url.startswith("https:"):
        return None
    file, plain = credentials.with_name("ca.pem"), Profile("", (url,))
    fits = file.is_file() and members_of(replace(plain, ca_file=str(file)), brief=True)
    return file if fits and not members_of(plain, brief=True) else None


def _copy(name: str, authority: Path) -> str:
    return str(profiles.keep_file(f"{name}.ca.pem", authority.read_bytes()))


def _authority(name: str, url: str, file: str | None, fingerprint: str | None) -> str | None:
    """The absolute path of the CA certificates for the profile `name`; None without `file` and `fingerprint`. With
    `fingerprint`, fetch the authority from `url`, verify it, and store it beside the profiles. Raises Invalid if the
    file cannot be read or has no certificate."""
    from atoll.client.trust import fetch_authority, trust

    if fingerprint is not None:
        file = str(profiles.keep_file(f"{name}.ca.pem", fetch_authority(url, fingerprint)))
    if file is None:
        return None
    trust(file)  # raises an error if the file has no certificate
    path = Path(file).absolute()
    # A peer's disk may fail. Any other file is the user's, who may renew it.
    is_a_peers = path.name == "ca.pem" and path.with_name("peer.json").exists()
    return _copy(name, path) if is_a_peers else str(path)


@profile.command()
@click.argument("name", shell_complete=profile_names)
def use(name: str) -> None:
    """Make a profile the default."""
    profiles.set_default(name)


@profile.command()
@click.argument("name", shell_complete=profile_names)
def remove(name: str) -> None:
    """Remove a profile from this machine. Its keys and its session stay valid in the cluster."""
    profiles.remove_profile(name)
    fallback.file_of(name).unlink(missing_ok=True)
