"""`atoll key`: access keys, with which programs act for a user."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from atoll.client.methods.people import Grant, KeyInfo
from atoll.client.model import parse_time
from atoll.errors import Denied, Unavailable
from tools.cli.admin.policies import at_creation, policy_option
from tools.cli.admin.policy_files import Document, read_policy
from tools.cli.admin.root_key import key_root
from tools.clikit.candidates import access_keys, objects, users
from tools.clikit.common_options import LIFETIME, connects, current, lists
from tools.clikit.exits import DENIED
from tools.clikit.output import Column, Prose, Row, clean, emit, emit_one, time_text, write
from tools.clikit.prefixes import check_granted
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import connect, note, read_secret, split_target

_NAMED = Case("KEY", lambda given: given["given"] is not None)


@click.group()
def key() -> None:
    """Create and manage access keys. With a key, a program acts for a user, in S3 and in the HTTP API.

    A key reaches the buckets of its user's tenant. These examples are for operators; other users leave out --user.

    \b
      atoll mb wiki --key          # a bucket, and a key for it alone
      atoll user create nas --tenant operators --no-password
      atoll key create --user nas --label backup --for 365d --policy backup
      atoll key create --user nas --read photos --write photos/incoming/
      atoll key create old-key --secret-file secret.txt --user nas
      atoll key list --all
      atoll key revoke old-key
    """


@key.command()
@excludes("--read-only", "--read", "--write")
@needs("--unlock", "--write")
@needs("--secret-file", _NAMED)
@needs(_NAMED, "--secret-file")
@needs(_NAMED, "--user")
@click.argument("given", metavar="[KEY]", required=False)
@click.option("--secret-file", metavar="FILE", help="File with the secret of KEY; `-` reads stdin.")
@click.option("--label", default="", metavar="TEXT", help="A note on what the key is for.")
@click.option(
    "--for",
    "life",
    type=LIFETIME,
    metavar="TIME",
    help="How long it is valid, as in 12h or 90d.  [until it is revoked, or the key that creates it expires]",
)
@click.option("--read-only", is_flag=True, help="Allow reading everything and changing nothing.")
@click.option(
    "--read",
    metavar="BUCKET[/PREFIX]",
    multiple=True,
    shell_complete=objects,
    help="Allow reading in this bucket, folder (web/in/) or prefix ('web/in*').",
)
@click.option(
    "--write",
    metavar="BUCKET[/PREFIX]",
    multiple=True,
    shell_complete=objects,
    help="Allow writing in this bucket, folder or prefix.",
)
@click.option(
    "--unlock",
    is_flag=True,
    help="With --write: also allow lifting legal holds and bypassing governance there.",
)
@policy_option("Allow only what this policy allows; repeat it for several.")
@click.option(
    "--policy-file", metavar="FILE", help="The same, with the policy in this JSON file; `-` reads stdin."
)
@click.option(
    "--user", metavar="NAME", shell_complete=users, help="The user that it acts for; for operators."
)
@lists
@connects
def create(
    given: str | None,
    secret_file: str | None,
    label: str,
    life: float | None,
    read_only: bool,
    read: tuple[str, ...],
    write: tuple[str, ...],
    unlock: bool,
    policies: tuple[str, ...],
    policy_file: str | None,
    user: str | None,
) -> None:
    """Create an access key. Its secret is shown only now.

    Without --read, --write, --read-only and a policy it may do everything that the user may. `-o json` prints the form that
    --credentials-file reads. For an application with a bucket of its own, `atoll mb BUCKET --key` is simpler.

    Operators can choose the KEY and its secret, so that a program can keep its existing credentials. Do not use
    --access-key for that: it names the key with which this command signs in.
    """
    check_granted((*read, *write))
    grants = grants_of(read_only, read, write)
    expires = None if life is None else datetime.now(UTC) + timedelta(seconds=life)
    if policy_file == secret_file == "-":
        raise click.UsageError("only one of --policy-file and --secret-file can read stdin")
    inline_policy = Document("", "") if policy_file is None else read_policy(policy_file)
    rights: dict[str, Any] = {
        "unlock": unlock,
        "policies": at_creation("--policy", policies),
        "policy": inline_policy.text or None,
    }
    with connect() as client, _explaining_access_key(), inline_policy.located():
        if given is None:
            created = client.create_access_key(
                label=label, expires=expires, grants=grants or None, user=user, **rights
            )
            warning = created.warning
        else:
            assert secret_file is not None and user is not None
            result = client.give_access_key(
                given, read_secret(secret_file), user=user, label=label, lifetime_s=life, grants=grants, **rights
            )  # fmt: skip
            created, warning = result.key, result.warning
    lines = [
        ("access key", created.access_key),
        ("secret key", created.secret_key or "as given"),
        ("user", created.user),
        ("allows", _allowed(created)),
        ("expires", "never" if created.expires is None else time_text(created.expires)),
    ]
    emit_one(created.to_json(), created.access_key, lines)
    if warning:
        note(clean(f"warning: {warning}"))
    if current().output == "table" and given is None:
        note("keep the secret key: it is not shown again")


@key.command("list")
@excludes("--user", "--all")
@click.option("--user", metavar="NAME", shell_complete=users, help="The keys of this user; for operators.")
@click.option("--all", "everybody", is_flag=True, help="The keys of all users; for operators.")
@lists
@connects
def list_keys(user: str | None, everybody: bool) -> None:
    """List your access keys, with the day (UTC) on which each was last used."""
    with connect() as client:
        infos = client.access_keys(user=user, everybody=everybody)
    columns = [
        Column("KEY", lambda row: row["access_key"]),
        Column("USER", lambda row: row["user"]),
        Column("EXPIRES", _expires),
        Column("LAST USED", _last_used),
        Column("ALLOWS", lambda row: _allowed(KeyInfo.from_json(row))),
        Column("LABEL", lambda row: Prose(row["label"])),
    ]
    emit((info.to_json() for info in infos), columns, lambda row: str(row["access_key"]))
    if current().output == "table" and not all(info.last_used_exact or info.unused_since for info in infos):
        note(
            "some keys may have been used later than shown: a peer does not answer or has an earlier version (see"
            " `atoll status`), or records were missing until today, as after an upgrade, a crash or the removal of a disk"
        )


@key.command()
@click.argument("keys", metavar="KEY...", nargs=-1, required=True, shell_complete=access_keys)
@connects
def revoke(keys: tuple[str, ...]) -> None:
    """Revoke access keys. After at most 5 seconds, no peer accepts them.

    The links, shares and access keys that a key has made for its own user end with it, except for the key with which you
    run this command.

    The command stops at the first error, so the keys after that one stay valid.
    """
    with connect() as client:
        for access_key in keys:
            made: list[str] = []
            with suppress(Denied, Unavailable):  # a revocation must not depend on this list
                made = client.made_with_access_key(access_key)
            client.revoke_access_key(access_key)
            note(clean(f"access key {access_key} revoked{', and with it:' if made else ''}"))
            for name in made:
                note(clean(f"  {name}"))


key.add_command(key_root)


def _actions(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    from peer.identity.access.actions import Action

    names = {action.policy_name(version) for action in Action if action.has_rules for version in (None, "")}
    names |= {"s3:CreateBucket", "s3:ListAllMyBuckets"}
    written = names if ":" in incomplete else {name.removeprefix("s3:") for name in names}
    return sorted(name for name in written if name.lower().startswith(incomplete.lower()))


@key.command()
@click.argument("checked", metavar="KEY", shell_complete=access_keys)
@click.argument("action", shell_complete=_actions)
@click.argument("target", metavar="[BUCKET[/KEY]]", required=False, shell_complete=objects)
@lists
@connects
def check(checked: str, action: str, target: str | None) -> None:
    """Check whether an access key may do something, and show the policy statement that decides. Exit code 0: allowed;
    4: refused.

    ACTION is written as in a policy, with or without `s3:`. For a listing, what follows the bucket is the prefix.

    \b
      atoll key check KEY PutObject photos/a.jpg
      atoll key check KEY s3:ListBucket photos/2026/
    """
    bucket, name = ("", "") if target is None else split_target(target.removeprefix("arn:aws:s3:::"))
    with connect() as client:
        result = client.check_access_key(checked, action, bucket, name)
    verdict = "allowed" if result.allowed else "refused"
    if current().output == "table":
        write(clean(f"{verdict}: {result.reason}"))
    else:
        emit_one(result.to_json(), verdict, [])
    if not result.allowed:
        click.get_current_context().exit(DENIED)


@contextmanager
def _explaining_access_key() -> Iterator[None]:
    try:
        yield
    except Denied as error:
        if error.code != "InvalidCredentials" or "access_key" not in current().flagged:
            raise
        advice = f"`atoll key create {current().access_key} --secret-file FILE --user NAME`"
        raise Denied(
            f"{error}. --access-key signs this command in; to create that key, use {advice}"
        ) from None


def grants_of(read_only: bool, read: Sequence[str], write: Sequence[str]) -> list[Grant]:
    """The grants for these options; none for a key that may do everything. A place in both lists becomes one grant."""
    if read_only:
        return [Grant(read=True)]
    grants = []
    for place in dict.fromkeys((*read, *write)):
        bucket, prefix = split_target(place)
        grants.append(Grant(bucket, prefix.removesuffix("*"), place in read, place in write))
    return grants


def _expires(row: Row) -> str:
    moment = parse_time(row["expires"]) if row["expires"] else None
    if moment and moment <= datetime.now(UTC):
        return "expired"
    if row.get("lapsed"):
        return "lapsed until its user signs in"
    return time_text(moment) if moment else "never"


def _last_used(row: Row) -> str:
    day, unused_since = row.get("last_used"), row.get("unused_since")
    if row.get("last_used_exact"):
        return day or "never"
    known = [day and f"{day} or later", unused_since and f"not since {unused_since}"]
    return ", ".join(filter(None, known)) or "unknown"


def _allowed(info: KeyInfo) -> str:
    """Describe what a key allows. Its user's policies apply as well."""
    names = [*info.policies, *["of its own"] * bool(info.policy)]
    limits = [
        "policy " + " or ".join(names) if names else "",
        info.made_by and f"what key {info.made_by} may",
    ]
    return ", within ".join(filter(None, [_granted(info), *limits])) or "everything"


def _granted(info: KeyInfo) -> str:
    if info.grants is None:
        return ""
    write = "write, unlock" if info.unlock else "write"
    verbs = {(True, True): f"read, {write}", (True, False): "read", (False, True): write}
    return "; ".join(
        f"{verbs.get((item.read, item.write), 'nothing')} {_place(item)}" for item in info.grants
    )


def _place(grant: Grant) -> str:
    star = "" if grant.prefix.endswith("/") else "*"
    return f"{grant.bucket or 'all buckets'}{f'/{grant.prefix}{star}' if grant.prefix else ''}"
