"""`atoll env`: prints the variables that tell S3 clients a cluster's address and key."""

import hashlib
import json
import os
import shlex
import tempfile
from collections.abc import Sequence
from pathlib import Path

import click

from atoll.base.pem import read_certificates
from atoll.client.model import NodeInfo
from atoll.client.profile import Profile
from atoll.client.protocol.peers import normal_url
from atoll.client.sync import Client
from atoll.errors import Denied, Invalid, Unavailable
from tools.clikit.common_options import connects, current, lists
from tools.clikit.output import write
from tools.clikit.rules import COMMAND, excludes, output
from tools.clikit.session import client_of, resolve

REGION = "us-east-1"
PUBLIC = Path("/usr/local/share/atoll")
"""Has the copies of CA files that all users may read."""


@click.command("env")
@excludes(COMMAND, output("name"))
@lists
@connects
def env() -> None:
    """Print the variables that S3 clients read: the address of one peer, key and certificates.

    \b
    eval "$(atoll env)"
    aws s3 ls

    On a server that setup has made, use `eval "$(sudo atoll env)"`.

    The variables contain the secret key, so do not print them where others can read them. This command needs an access key;
    `atoll login` is not enough.
    """
    profile, addresses = s3_access("env")
    values = {
        "AWS_ENDPOINT_URL": addresses[0],
        "AWS_ACCESS_KEY_ID": profile.access_key,
        "AWS_SECRET_ACCESS_KEY": profile.secret_key,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
        "S3_ENDPOINT_URL": addresses[0],  # s5cmd reads only this one; without it, it would ask Amazon
    }
    if addresses[0].startswith("http:"):
        values["AWS_ALLOW_HTTP"] = "true"  # without it, obstore, deltalake and polars refuse http
    if profile.ca_file:
        values["AWS_CA_BUNDLE"] = str(for_caller(Path(profile.ca_file).absolute()))
    form = current().output
    if form in ("json", "jsonl"):
        write(json.dumps(values))
    else:
        write("\n".join(f"export {name}={shlex.quote(value or '')}" for name, value in values.items()))


def for_caller(ca_file: Path) -> Path:
    """Under sudo, the variables are for a user who may not read root's files. That user gets a copy of the certificates."""
    if os.environ.get("SUDO_UID", "0") == "0" or os.name != "posix" or os.geteuid():
        return ca_file
    try:
        return ca_file if _is_public(ca_file) else _publish(ca_file)
    except OSError as error:
        click.echo(
            f"warning: only root may read {ca_file}, and {PUBLIC} takes no copy: {error.strerror}", err=True
        )
        click.echo("  copy its certificates to a file of yours, and name that in AWS_CA_BUNDLE", err=True)
        return ca_file


def _is_public(file: Path) -> bool:
    folders = {*file.parents, *file.resolve().parents}
    return bool(file.stat().st_mode & 0o004) and all(folder.stat().st_mode & 0o001 for folder in folders)


def _publish(ca_file: Path) -> Path:
    """The copy of a file always has the same name. It lacks all but certificates, as a PEM file may hold a key, too."""
    certificates = read_certificates(ca_file).encode()
    copy = PUBLIC / f"ca-{hashlib.sha256(bytes(ca_file)).hexdigest()[:8]}.pem"
    umask = os.umask(0o022)
    try:
        PUBLIC.mkdir(parents=True, exist_ok=True)
    finally:
        os.umask(umask)
    with tempfile.TemporaryDirectory(dir=PUBLIC) as folder:
        (part := Path(folder, copy.name)).write_bytes(certificates)
        part.chmod(0o644)
        return part.replace(copy)


def s3_access(command: str, profile: Profile | None = None) -> tuple[Profile, list[str]]:
    """What S3 clients need to reach the cluster that the options name: its profile with an access key, and the S3 addresses
    of the living peers.

    `command`: the user's command, for the message. `profile`: if the options are resolved already. Raises Invalid if
    there is no access key, Unavailable if no peer is alive. A profile's stored key does not count while it has a session.
    """
    profile = profile or resolve(current())
    if not profile.access_key:
        raise Invalid(
            "S3 clients need an access key, and none is given: create one with `atoll key create -o json > key.json`, "
            f"then run `atoll --credentials-file key.json {command}`"
        )
    with client_of(profile, current()) as client:
        return profile, find_s3(client, profile)


def find_s3(client: Client, profile: Profile) -> list[str]:
    """The S3 addresses of the living peers, those of the profile first. Raises Unavailable if no peer is alive."""
    try:
        nodes = client.nodes()
    except Denied:  # only operators may list the nodes
        nodes = client.members()
    else:
        urls = set(map(normal_url, profile.endpoints)) - {node.api_url for node in nodes}
        if any(url.startswith("https:") for url in urls):
            nodes = client.members()  # these have the name for which the certificate is valid
    addresses = s3_addresses(nodes, profile.endpoints)
    uses_tls = all(normal_url(url).startswith("https:") for url in profile.endpoints)
    if addresses[0].startswith("http:") and uses_tls:
        click.echo(f"warning: S3 is reached at {addresses[0]}, past the proxy and without TLS", err=True)
    return addresses


def s3_addresses(nodes: Sequence[NodeInfo], endpoints: Sequence[str]) -> list[str]:
    """The S3 addresses of the peers whose state is alive or unknown. Peers whose API address is among `endpoints` come
    first. Raises Unavailable if there is no such peer."""
    addresses = {normal_url(node.api_url): str(node.raw["s3_url"]) for node in nodes if node.usable}
    wanted = [addresses[url] for url in map(normal_url, endpoints) if url in addresses]
    if not addresses:
        raise Unavailable("no peer is alive; see `atoll status`")
    return list(dict.fromkeys((*wanted, *addresses.values())))
