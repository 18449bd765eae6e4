"""`atoll profile`: the clusters that this machine knows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from peer.client.peers import normal_url
from peer.client.profile import config_path, read_profiles
from peer.errors import Invalid
from tools.cli import profiles
from tools.cli.common_options import connects, current, lists, profile_names
from tools.cli.output import Column, emit
from tools.cli.rules import COMMAND, excludes
from tools.cli.session import given_keys, note


@click.group()
def profile() -> None:
    """Clusters this machine knows: their endpoints and keys."""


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
    help="Fetch the cluster's own authority from the endpoint, and keep it if it has this fingerprint.",
)
@connects
def add(name: str, default: bool | None, add_endpoint: tuple[str, ...], ca_fingerprint: str | None) -> None:
    """Create or replace a profile. Give --endpoint URL, and the keys with --credentials-file or similar options. A
    profile that is replaced loses its former endpoints, keys, CA file and session.

    For https with certificates that this machine does not trust, give --ca-file, or --ca-fingerprint, which a peer with
    --tls auto logs when it starts.
    """
    settings = current()
    if settings.endpoint is None:
        raise Invalid("give the cluster's address: --endpoint http://HOST:7401 (the API port of any peer)")
    access_key, secret_key = given_keys(settings) or (None, None)
    known = read_profiles()
    first = not known.usable and not known.broken
    endpoints = [normal_url(url) for url in (settings.endpoint, *add_endpoint)]
    ca_file = _authority(profiles.check_name(name), endpoints[0], settings.ca_file, ca_fingerprint)
    profiles.write_profile(
        name, endpoints, access_key, secret_key, first if default is None else default, ca_file=ca_file
    )
    note(f"profile {name} written to {config_path()}")


def _authority(name: str, url: str, file: str | None, fingerprint: str | None) -> str | None:
    """The absolute path of the CA certificates for the profile `name`; None without `file` and `fingerprint`. With
    `fingerprint`, fetch the authority from `url`, verify it, and store it beside the profiles. Raises Invalid if the
    file cannot be read or has no certificate."""
    from peer.client.trust import fetch_authority, trust

    if fingerprint is not None:
        file = str(profiles.keep_file(f"{name}.ca.pem", fetch_authority(url, fingerprint)))
    if file is None:
        return None
    trust(file)  # raises an error if the file has no certificate
    return str(Path(file).absolute())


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
