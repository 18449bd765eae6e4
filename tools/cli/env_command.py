"""`atoll env`: prints the variables that tell S3 clients a cluster's address and key."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from peer.client.model import NodeInfo
from peer.client.profile import Profile
from peer.client.protocol.peers import normal_url
from peer.errors import Denied, Invalid, Unavailable
from tools.clikit.common_options import connects, current, lists
from tools.clikit.output import write
from tools.clikit.rules import COMMAND, excludes, output
from tools.clikit.session import client_of, resolve

REGION = "us-east-1"


@click.command("env")
@excludes(COMMAND, output("name"))
@lists
@connects
def env() -> None:
    """Print the variables that S3 clients read: the address of one peer, key and certificates.

    \b
    eval "$(atoll env)"
    aws s3 ls

    They contain the secret key, so do not print them where others can read them. This command needs an access key;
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
        values["AWS_CA_BUNDLE"] = str(Path(profile.ca_file).absolute())
    form = current().output
    if form in ("json", "jsonl"):
        write(json.dumps(values))
    else:
        write("\n".join(f"export {name}={shlex.quote(value or '')}" for name, value in values.items()))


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
        try:
            nodes = client.nodes()
        except Denied:  # only operators may list the nodes
            nodes = client.members()
        else:
            urls = set(map(normal_url, profile.endpoints)) - {node.api_url for node in nodes}
            if any(url.startswith("https:") for url in urls):
                nodes = client.members()  # these have the name for which the certificate is valid
    addresses = s3_addresses(nodes, profile.endpoints)
    if addresses[0].startswith("http:") and all(url.startswith("https:") for url in profile.endpoints):
        click.echo(f"warning: S3 is reached at {addresses[0]}, past the proxy and without TLS", err=True)
    return profile, addresses


def s3_addresses(nodes: Sequence[NodeInfo], endpoints: Sequence[str]) -> list[str]:
    """The S3 addresses of the peers whose state is alive or unknown. Peers whose API address is among `endpoints` come
    first. Raises Unavailable if there is no such peer."""
    addresses = {normal_url(node.api_url): str(node.raw["s3_url"]) for node in nodes if node.usable}
    wanted = [addresses[url] for url in map(normal_url, endpoints) if url in addresses]
    if not addresses:
        raise Unavailable("no peer is alive; see `atoll status`")
    return list(dict.fromkeys((*wanted, *addresses.values())))
