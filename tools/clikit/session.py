"""Makes a client from the shared options, reads keys, and asks for confirmation."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import click

from atoll.base.documents import BadDocument, parse_json
from atoll.base.pem import read_certificates
from atoll.base.textfile import read_text
from atoll.base.uncoded import MISSING_BUCKET
from atoll.client.fallback import endpoints_of
from atoll.client.profile import Profile, config_path, load_profile, read_profiles
from atoll.client.protocol.attempts import PATIENCE_S
from atoll.client.protocol.calls import Call
from atoll.client.protocol.peers import normal_url
from atoll.client.protocol.wire import bucket_path
from atoll.client.sync import Client
from atoll.client.transfers.download import Download
from atoll.errors import AtollError, Invalid, NotFound
from peer.base.rootkey import SEALED
from tools.clikit.common_options import Settings, current
from tools.clikit.common_options import read_secret as read_secret
from tools.clikit.exits import OfOtherTenant, UnsafeRefusal
from tools.clikit.output import note as note

if TYPE_CHECKING:
    from atoll.client.aio import AsyncClient


SCHEMES = ("atoll://", "s3://")
"""Accepted before the name of a bucket, as other tools require them."""


def without_scheme(text: str) -> str:
    """Remove a leading s3:// or atoll://."""
    scheme = next((scheme for scheme in SCHEMES if text.startswith(scheme)), "")
    return text.removeprefix(scheme)


class BucketName(click.ParamType):  # type: ignore[type-arg]  # not generic in all versions of click
    """The name of a bucket, also written as s3://BUCKET/."""

    name = "bucket"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Reduce a bucket URL to its name by removing the scheme and a final slash. Does not validate the name."""
        bare = without_scheme(str(value))
        return bare if bare == value else bare.removesuffix("/")


class _Client(Client):
    """Peers call another tenant's bucket missing. An operator can describe it, and so is told whose it is."""

    _last_owner = "", ""
    """A bucket and its tenant, so that a copy of many objects asks only once."""

    def _run[T](self, call: Call[T], *arguments: Any, **named: Any) -> T:
        """Explains here, as commands for many objects print each error and go on."""
        try:
            return super()._run(call, *arguments, **named)
        except NotFound as error:
            bucket = _missing_bucket(error)
            # `_explain` describes the bucket, and that finds those of all tenants anyway.
            if bucket and (call.request.method, call.request.path) != ("GET", bucket_path(bucket)):
                self._explain(bucket)
            raise

    def get(self, bucket: str, *arguments: Any, **named: Any) -> Download:
        try:
            return super().get(bucket, *arguments, **named)
        except NotFound as error:
            if _missing_bucket(error):
                self._explain(bucket)
            raise

    def _explain(self, bucket: str) -> None:
        """Raise OfOtherTenant if the peers tell this sender who has the bucket."""
        asked, tenant = self._last_owner
        if asked != bucket:
            tenant = tenant_of(self, bucket)
            self._last_owner = bucket, tenant
        if tenant:
            raise OfOtherTenant(bucket, tenant) from None


def tenant_of(client: Client, bucket: str) -> str:
    """The tenant that has the bucket; "" unless the peers tell, which they do only for operators."""
    with suppress(AtollError):
        return client.bucket(bucket, brief=True).tenant
    return ""


def _missing_bucket(error: NotFound) -> str:
    found = MISSING_BUCKET.search(str(error)) if error.code == "NoSuchBucket" else None
    return found[1] if found else ""


def connect(settings: Settings | None = None) -> Client:
    """A client for the cluster that the options name.

    With `--endpoint` it uses only that peer; otherwise a profile says where the cluster is. Keys come from the options
    (`given_keys`); otherwise the profile's session or keys are used (`resolve`). Raises NotFound (code NoSuchProfile)
    if there is neither an endpoint nor a profile, Invalid for options that are not valid.
    """
    settings = settings or current()
    return client_of(settings.resolved or resolve(settings), settings)


def client_of(profile: Profile, settings: Settings) -> Client:
    """A client for the profile that `resolve(settings)` has returned. It prints its notices on stderr. Use it instead
    of `connect` after `resolve`, as a secret key on stdin can be read only once."""
    patience_s = PATIENCE_S if settings.patience is None else settings.patience
    client = _Client._at_endpoints(profile, pin=settings.endpoint is not None, patience_s=patience_s)
    client.on_trouble(note)
    if settings.limit:
        client._connections.limit(settings.limit)
    return client


def connect_async(settings: Settings) -> AsyncClient:
    """An asynchronous client for the cluster that the options name, for commands that follow events. It ignores
    --patience. Raises NotFound (code NoSuchProfile) without a cluster, Invalid for options that are not valid."""
    from atoll.client.aio import AsyncClient  # imported here, as aiohttp is slow to import

    return AsyncClient._at_endpoints(resolve(settings), pin=settings.endpoint is not None)


def resolve(settings: Settings) -> Profile:
    """The profile to connect with. An endpoint, keys or a CA file from options or the environment replace the stored
    ones; such keys also displace the session token. Without --endpoint, warns if others can read the profile file, and
    turns to other machines if those of the profile are down (`endpoints_of`).

    With --endpoint and no --profile, stored credentials are used only if they are for that cluster; finding that out may
    send requests.

    Raises NotFound (code NoSuchProfile) if the named profile does not exist, or if there is neither an endpoint nor a
    default profile. Raises Invalid for options or a profile that are not valid.
    """
    keys = given_keys(settings)
    if settings.endpoint is None:
        profile = load_profile(settings.profile)
        _warn_if_readable()
        profile = replace(profile, ca_file=settings.ca_file or profile.ca_file)
        endpoints = endpoints_of(profile)
        if endpoints != profile.endpoints and settings.patience != 0:  # as in the shell's completion
            note(
                f"warning: {profile.endpoints[0]} cannot be used now; going on at the cluster's other machines"
            )
        profile = replace(profile, endpoints=endpoints)
    elif settings.profile is not None:
        profile = replace(load_profile(settings.profile), endpoints=(settings.endpoint,))
    else:
        profile = _profile_of_endpoint(settings.endpoint, settings.ca_file)
    if keys is not None:
        profile = replace(profile, access_key=keys[0], secret_key=keys[1], token=None)
    if settings.ca_file is not None:
        profile = replace(profile, ca_file=settings.ca_file)
    return profile


def _profile_of_endpoint(endpoint: str, ca_file: str | None) -> Profile:
    """A profile with only this endpoint. Its credentials are those of a stored profile that has the endpoint, or else
    of one for the same host and the same cluster. Among several, the default profile wins. If none matches, the result
    has no name and no credentials.

    Sends requests to find out the cluster, but only if a profile has the host and none has the endpoint. `ca_file`: the
    value of --ca-file.
    """
    url = normal_url(endpoint)
    with suppress(AtollError):  # a broken profile file must not matter if it is not needed
        profiles = read_profiles()
        ordered = sorted(profiles.usable.values(), key=lambda profile: profile.name != profiles.default)
        for profile in ordered:
            if url in map(normal_url, profile.endpoints):
                return replace(profile, endpoints=(endpoint,))
        for profile in ordered:
            if _host(url) in map(_host, profile.endpoints) and _is_of_cluster(url, profile, ca_file):
                return replace(profile, endpoints=(endpoint,))
    return Profile("", (endpoint,))


def _is_of_cluster(url: str, profile: Profile, ca_file: str | None) -> bool:
    """Whether the normalised `url` leads to the profile's cluster, as a peer or a proxy. Asks `url` and the profile's
    endpoints for their members; `url` gets no credentials. `ca_file`: the value of --ca-file.

    If both answer, they must have a member in common. If only one does, an address of the other must be among its
    members. This prevents mistakes, not attacks: a server can claim any members, and only TLS proves who it is.
    """
    there = members_of(Profile("", (url,), ca_file=ca_file or profile.ca_file))
    listed = any(normal_url(known) in there.values() for known in profile.endpoints)
    # --endpoint is often given because the profile's peer hangs. If it is listed, its answer is not waited for long.
    ours = members_of(replace(profile, ca_file=profile.ca_file or ca_file), brief=listed)
    if there and ours:
        return not there.keys().isdisjoint(ours)
    return listed or url in ours.values()


def members_of(profile: Profile, *, brief: bool = False) -> dict[str, str]:
    """The id and the normalised API address of each member, as one of the profile's endpoints reports them; {} if that
    fails. Does not retry. `brief`: as for `Client.members`."""
    # Without credentials, because a session that has ended would be refused.
    anonymous = replace(profile, access_key=None, secret_key=None, token=None)
    with suppress(AtollError), Client.from_profile(anonymous, pin=True, patience_s=0.0) as client:
        return {node.id: normal_url(node.api_url) for node in client.members(brief=brief) if node.api_url}
    return {}


def _host(url: str) -> str:
    """The host name or IP address of an endpoint, without scheme and port."""
    return str(urlsplit(normal_url(url)).hostname)


def given_keys(settings: Settings) -> tuple[str, str] | None:
    """The access key and the secret key from --credentials-file, or else from --access-key with --secret-key-file or
    ATOLL_SECRET_KEY. None if none of the three options is set.

    A flag --access-key or --secret-key-file overrides a credentials file that only the environment or the config file
    names. Raises Invalid if only one key is found, or a file cannot be read.
    """
    flagged = settings.flagged
    overridden = "credentials_file" not in flagged and not flagged.isdisjoint(
        ("access_key", "secret_key_file")
    )
    if settings.credentials_file is not None and not overridden:
        return keys_in(settings.credentials_file)
    secret = os.environ.get("ATOLL_SECRET_KEY")
    if settings.secret_key_file is not None:
        secret = read_secret(settings.secret_key_file)
    if settings.access_key is None and settings.secret_key_file is None:
        return None
    if not settings.access_key or not secret:
        raise Invalid(
            "--access-key and its secret belong together: give ATOLL_SECRET_KEY or --secret-key-file FILE as well"
        )
    return settings.access_key, secret


def keys_in(path: Path) -> tuple[str, str]:
    """Read the access key and the secret key from a credentials file. Raises Invalid."""
    return _credentials_in(path)[:2]


def _credentials_in(path: Path) -> tuple[str, str, str]:
    """The two keys, and the region or "". The file is read once, as it may be a pipe."""
    wanted = "it should hold access_key and secret_key, like a peer's root.json"
    try:
        keys = parse_json(read_text(path), str(path), show_line=True)
    except OSError as problem:
        raise Invalid(f"{path} cannot be read: {problem.strerror}") from None
    except BadDocument as error:
        raise Invalid(f"{error}; {wanted}") from None
    if isinstance(keys, dict) and SEALED in keys and "secret_key" not in keys:
        keys = _unsealed(path)
    access_key, secret_key = (_text(keys, name) for name in ("access_key", "secret_key"))
    if not access_key or not secret_key:
        missing = "secret_key" if access_key else "access_key"
        raise Invalid(f"{path} has no {missing}, or an empty one; {wanted}")
    return access_key, secret_key, _text(keys, "region")


def _unsealed(path: Path) -> dict[str, Any]:
    if sys.platform != "linux":
        raise Invalid(
            f"{path} is sealed; get a plain copy on its machine with `atoll key root --show DIR -o json`"
        )
    from tools.clikit.local_peer import open_root_file

    return open_root_file(path)


def store_credentials(keys: Path | None, ca: str | None) -> dict[str, str] | None:
    """The keys, region and certificate authorities for the S3 store of a backup; None without either file."""
    found = {}
    if keys is not None:
        found["access_key"], found["secret_key"], region = _credentials_in(keys.expanduser())
        if region:
            found["region"] = region
    if ca is not None:
        found["ca"] = read_certificates(Path(ca).expanduser())
    return found or None


def _text(keys: Any, name: str) -> str:
    """A key from a credentials file, where it may also be a number; "" if it is missing."""
    value = keys.get(name) if isinstance(keys, dict) else None
    return str(value).strip() if isinstance(value, str | int) and not isinstance(value, bool) else ""


def _warn_if_readable() -> None:
    """Print a warning if the profile file, which holds the keys, grants any permission to group or others."""
    with suppress(OSError):
        if sys.platform != "win32" and config_path().stat().st_mode & 0o077:  # Windows has no such modes
            note(f"warning: others can read the keys in {config_path()}; run: chmod 600 {config_path()}")


def can_ask() -> bool:
    """Whether the user can be asked: stdin is a terminal, and --no-input was not given."""
    return not current().no_input and sys.stdin.isatty()


def confirm(question: str) -> None:
    """Ask the user, unless `--yes` was given. Raises UnsafeRefusal (exit code 6) unless the answer is yes, also with
    --no-input or without a terminal."""
    if current().yes:
        return
    if not can_ask():
        raise UnsafeRefusal(f"{question} Cannot ask here, so nothing was done; use --yes to agree")
    if not click.confirm(question, default=False, err=True):
        raise UnsafeRefusal("not confirmed, so nothing was done")


def split_target(text: str) -> tuple[str, str]:
    """Split BUCKET/KEY into (bucket, key), ignoring a leading s3:// or atoll://. The key is "" if there is none. Raises
    UsageError if the bucket part is empty."""
    bucket, _, key = without_scheme(text).partition("/")
    if not bucket:
        raise click.UsageError(f"{text!r} names no bucket; write BUCKET/KEY")
    return bucket, key


def need_key(text: str) -> tuple[str, str]:
    """Split BUCKET/KEY into (bucket, key). Raises UsageError if either part is empty."""
    bucket, key = split_target(text)
    if not key:
        raise click.UsageError(f"{text!r} names no object; write BUCKET/KEY")
    return bucket, key


@contextmanager
def explain_folder(client: Client, bucket: str, key: str) -> Iterator[None]:
    """For commands that have -r: if the block raises NoSuchKey and there are objects below KEY/, raise a NoSuchKey that
    says so instead. Finding that out takes a request."""
    try:
        yield
    except NotFound as problem:
        if problem.code == "NoSuchKey" and _is_folder(client, bucket, key):
            words = f"{bucket}/{key} is a folder; give -r for everything in it"
            raise NotFound(words, code=problem.code) from None
        raise


def _is_folder(client: Client, bucket: str, key: str) -> bool:
    """Whether there is an object below KEY/; False if that cannot be found out."""
    with suppress(AtollError):
        return bool(client.list_page(bucket, key.removesuffix("/") + "/", limit=1).objects)
    return False
