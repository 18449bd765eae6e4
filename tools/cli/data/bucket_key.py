"""`atoll mb --key`: a bucket, an access key for it, and all else that an S3 client needs."""

import shlex
from pathlib import Path

from atoll.client.methods.people import BucketKey
from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict, Invalid
from tools.cli.env_command import REGION, find_s3, for_caller
from tools.clikit.common_options import current
from tools.clikit.output import clean, emit_one, time_text
from tools.clikit.session import client_of, note, resolve, tenant_of


def make_with_key(bucket: str, shards: int | None) -> None:
    profile = resolve(current())
    with client_of(profile, current()) as client:
        # Nothing that can fail comes after the key is made, because its secret would be lost.
        endpoint = find_s3(client, profile)[0]
        ca_file = None
        if profile.ca_file and endpoint.startswith("https:"):
            ca_file = str(for_caller(Path(profile.ca_file).absolute()))
        made, is_new = _create(client, bucket, shards)
    key = made.key
    lines = [
        ("endpoint", endpoint),
        ("region", REGION),
        ("bucket", bucket),
        ("access key", key.access_key),
        ("secret key", key.secret_key or ""),
        ("path style", "yes"),
        *([("CA file", ca_file)] if ca_file else []),
        ("user", key.user),
        ("expires", "never" if key.expires is None else time_text(key.expires)),
    ]
    row = {
        "bucket": bucket, "new": is_new, "endpoint": endpoint, "region": REGION, "path_style": True, "ca_file": ca_file,
        **key.to_json(), "earlier": list(made.earlier), "made_with": made.made_with or None,
    }  # fmt: skip
    emit_one(row, bucket, lines)
    note(f"bucket {bucket} made" if is_new else f"bucket {bucket} is yours already; only the key is new")
    if made.earlier:
        which = "keys for a former bucket of this name open this one" if is_new else "earlier keys stay valid"
        note(clean(f"{which}: {' '.join(made.earlier)}; `atoll key revoke KEY` ends one"))
    if made.made_with:
        note(clean(f"the key ends if you revoke {made.made_with}, with which you ran this command"))
    if key.expires is not None:
        note("the key expires with yours; for one that does not, use `atoll login` first")
    if current().output == "table":
        note("keep the secret key: it is not shown again")


def _create(client: Client, bucket: str, shards: int | None) -> tuple[BucketKey, bool]:
    """Return the key, and whether the bucket is new. The key is tried first, so a sender who gets none makes no bucket."""
    try:
        return client.create_bucket_key(bucket), False
    except AtollError as error:
        if error.code == "NoSuchPath":
            raise Invalid(
                "the peer is too old for --key, and nothing was changed; upgrade it, or use `atoll key create`"
            ) from None
        if error.code != "NoSuchBucket":
            raise
    try:
        is_new = client.create_bucket(bucket, shards=shards)
    except Conflict as error:
        raise _of_other_tenant(client, bucket, error) from None
    try:
        return client.create_bucket_key(bucket), is_new
    except AtollError:
        note(f"bucket {bucket} exists now; to get its key, run this command again")
        raise


def _of_other_tenant(client: Client, bucket: str, error: Conflict) -> Conflict:
    """An operator who picks a name that is taken must not hand out a key to somebody's files by accident."""
    tenant = tenant_of(client, bucket)
    if not tenant:
        return error
    return Conflict(
        f"bucket {bucket} belongs to tenant {tenant}, so no key was made; choose another name. For a key to that very"
        f" bucket, run `atoll user create NAME --tenant {shlex.quote(tenant)} --no-password` and"
        f" `atoll key create --user NAME --read {bucket} --write {bucket}`",
        code=error.code,
        status=error.status,
    )
