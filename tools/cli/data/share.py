"""`atoll share`: links for people without an account, and shares with users and groups."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import Any, Final

import click

from atoll.client.model import SHARE_LIFE, ShareInfo, parse_time
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, NotFound
from tools.cli.data.describing import of_version
from tools.clikit.candidates import objects
from tools.clikit.common_options import LIFETIME, connects, current, lists, to_be_set
from tools.clikit.habits import unknown_command
from tools.clikit.limits import Size
from tools.clikit.output import Column, clean, emit, emit_one, size_text, time_text, write
from tools.clikit.rules import Case, excludes, needs, overrides
from tools.clikit.session import connect, note, read_secret, split_target

GROUP: Final = "group:"
MAX_STEPS: Final = 200
OBSTACLES: Final = {
    "version": "it opens one version only",
    "empty": "it opens nothing that could take it along",
    "merged": "it would show other objects, too",
    "unreadable": "its user may not read the new place",
}
Name = tuple[str, str]
"""A bucket, and a key or folder."""


class ShareGroup(click.Group):
    """Makes `atoll share BUCKET/KEY` mean `atoll share create BUCKET/KEY`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args[:1] in (["download"], ["upload"]) and re.match(r"[^-].*/", "".join(args[1:2])):  # as in `mc`
            ctx.fail(unknown_command(["share"], args[:1], []))
        if args and args[0] not in self.commands and args[0] not in ("--help", "-h"):
            args = ["create", *args]
        return super().parse_args(ctx, args)


@click.group(cls=ShareGroup)
def share() -> None:
    """Share an object or a folder: by a link that needs no account, or with users and groups.

    \b
      atoll share photos/a.jpg                      # for 7 days; prints the link
      atoll share photos/2026/ --for 30d            # a folder
      atoll share photos/a.jpg --downloads 1
      atoll share photos/2026/ --with bob --edit    # with a user
      atoll share photos/party/ --receive 2GB       # guests send files
      atoll share list
      atoll share revoke LINK
    """


def _names_an_object(given: Mapping[str, Any]) -> bool:
    return split_target(given["target"])[1][-1:] not in ("", "/")


@share.command()
@excludes("--for", "--forever")
@excludes("--password-file", "--ask-password")
@excludes("--with", "--downloads", "--ask-password", "--password-file", "--version")
@excludes("--receive", "--with", "--downloads", "--version")
@needs("--edit", "--with")
@overrides("--ask-password", "--no-input")
@needs("--version", Case("a single object", _names_an_object))
@click.argument("target", metavar="BUCKET[/KEY]", shell_complete=objects)
@click.option(
    "--with",
    "whom",
    metavar="NAME",
    help="No link: share with this user or e-mail address, or with group:NAME or group:TENANT/NAME.",
)
@click.option(
    "--edit", is_flag=True, help="They may also store, rename and delete. The bucket must keep versions."
)
@click.option(
    "--for",
    "life",
    type=LIFETIME,
    metavar="TIME",
    help="How long it works, as in 12h or 30d.  [a link: 7d]",
)
@click.option(
    "--forever", is_flag=True, help="Until it is revoked, or the access key that creates it expires."
)
@click.option(
    "--downloads", type=click.IntRange(1, 1_000_000), metavar="N", help="Allow only this many downloads."
)
@click.option(
    "--receive",
    type=Size(),
    help="The link shows nothing: guests send files into the folder, up to this size, as in 2GB.",
)
@click.option(
    "--ask-password", "ask", is_flag=True, help="Ask for a password, which will be needed to open the link."
)
@click.option("--password-file", metavar="FILE", help="File with that password; `-` reads stdin.")
@of_version("Share this version, even if the object changes")
@lists
@connects
def create(
    target: str, whom: str | None, edit: bool, life: float | None, forever: bool, downloads: int | None, ask: bool,
    password_file: str | None, version: str | None, receive: int | None,
) -> None:  # fmt: skip
    """Create a link to an object, to a folder (KEY/), or to a whole bucket. `atoll share TARGET` does the same.

    The link has your rights, so it stops working if your account is disabled or deleted. If an access key creates it,
    it expires with that key at the latest. A link to a folder also shows objects that are stored there later. A
    download that is interrupted and continued from the same network within an hour counts once.

    With --with, these people use their own access keys or the web UI instead, until you revoke the share. Run the command
    again to change whether they may edit.
    """
    bucket, key = split_target(target)
    lasts = None if life is None else timedelta(seconds=life)
    if whom is not None:
        return _share_with(bucket, key, whom, edit=edit, life=lasts, forever=forever)
    secret = to_be_set(read_secret(password_file)) if password_file is not None else None
    if ask:
        secret = click.prompt("Password of the link", hide_input=True, confirmation_prompt=True, err=True)
    folder: dict[str, Any] = {"prefix": key and key.removesuffix("/") + "/"}
    with connect() as client:
        info = client.share(
            bucket,
            **(_share_target(client, bucket, key, version) if receive is None else folder),
            version=version,
            life=None if forever else lasts or SHARE_LIFE,
            password=secret,
            downloads=downloads,
            receive=receive,
        )
    if current().output == "table":
        write(info.url)
        does = (
            f"receives {size_text(receive)} into {bucket}/{info.prefix}"
            if receive
            else f"opens {_target_text(info)}"
        )
        note(clean(f"{does} {_validity_text(info)}; `atoll share revoke {info.id}` ends it"))
    else:
        emit_one(info.to_json(), info.url, [])


def _share_with(bucket: str, key: str, recipient: str, **terms: Any) -> None:
    terms["group" if recipient.startswith(GROUP) else "user"] = recipient.removeprefix(GROUP)
    with connect() as client:
        info = client.share_with(bucket, **_share_target(client, bucket, key, None), **terms)
    if current().output == "table":
        write(info.id)
        message = f"shared {_target_text(info)} {_people(info.to_json())}, {_validity_text(info)}"
        note(clean(f"{message}; `atoll share revoke {info.id}` ends it"))
    else:
        emit_one(info.to_json(), info.id, [])


def _expiry(row: Mapping[str, Any]) -> str:
    if row.get("files_gone"):
        return "other tenant" if row.get("other_tenant") else "files gone"
    return time_text(parse_time(row["expires"])) if row["expires"] else "never"


def _usage_text(row: Mapping[str, Any]) -> str:
    if "receive" in row:
        return f"received {size_text(row['received'])} of {size_text(row['receive'])}"
    return f"{row['used']} of {row['downloads']}" if row["downloads"] else str(row["used"] or 0)


def _people(row: Mapping[str, Any]) -> str:
    """Describe who shares with whom, as in "with bob to edit" or "from ann to view"."""
    to = None if row.get("user") else row.get("to")
    who = f"with {to.get('user') or GROUP + to['group']}" if to else f"from {row.get('user')}"
    return f"{who} to {'edit' if row.get('edit') else 'view'}"


def _share_target(client: Client, bucket: str, key: str, version: str | None) -> dict[str, Any]:
    """The `key` or `prefix` argument for `Client.share`. If an object and a folder have the name, the object wins."""
    if not key or key.endswith("/"):
        return {"prefix": key}
    if version is None:
        try:
            client.stat(bucket, key)
        except NotFound:
            if not _has_objects(client, bucket, f"{key}/"):
                raise
            return {"prefix": f"{key}/"}
        except Denied:  # the caller may have rights only inside the folder
            with suppress(Denied):
                if _has_objects(client, bucket, f"{key}/"):
                    return {"prefix": f"{key}/"}
            raise
    return {"key": key}


def _has_objects(client: Client, bucket: str, prefix: str) -> bool:
    return next(iter(client.list(bucket, prefix, page_limit=1)), None) is not None


@share.command("list")
@lists
@connects
def list_links() -> None:
    """List your links and shares, the newest first, and then what others share with you.

    Expired links are still listed for 30 days. `-o name` prints only your own, as `atoll share revoke` takes them.
    """
    with connect() as client:
        infos = list(client.shares(people=True))
        if current().output != "name":
            infos += [entry for entry in client.shares(received=True) if entry.user]
    columns = [
        Column("ID", lambda row: row["id"]),
        Column("EXPIRES", _expiry),
        Column("DOWNLOADS", _usage_text, right=True),
        Column("PASSWORD", lambda row: "yes" if row["password"] else "no"),
        Column("OPENS", lambda row: f"{row['bucket']}/{row.get('key') or row.get('prefix') or ''}"),
        Column("LINK", lambda row: row["url"] or _people(row)),
    ]
    emit((entry.to_json() for entry in infos), columns, lambda row: str(row["url"] or row["id"]))


@share.command()
@click.argument("links", metavar="LINK...", nargs=-1, required=True)
@connects
def revoke(links: tuple[str, ...]) -> None:
    """Revoke your own links, named by address or id. After at most 5 seconds, no peer opens them.

    A share with people, named by its id, ends at once. You can also end one that was given to you.

    The command stops at the first error, so the links after that one stay valid.
    """
    with connect() as client:
        for link in links:
            client.revoke_share(link)
            note(clean(f"revoked {link}"))


@contextmanager
def links_following(client: Client, renames: Sequence[tuple[Name, Name]]) -> Iterator[None]:
    """Make share links follow the renames within the block. The affected links are printed first."""
    grouped: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for (bucket, key), (to_bucket, to) in renames:
        grouped.setdefault((bucket, to_bucket), []).append((key, to))
    begun = []
    try:
        for (bucket, to_bucket), steps in grouped.items():
            for start in range(0, len(steps), MAX_STEPS):
                announce = partial(
                    client.announce_moves, bucket, dict(steps[start : start + MAX_STEPS]), to_bucket=to_bucket
                )
                links = announce("begin")
                begun += [announce] if links else []
                name_links(bucket, links)
        yield
    except AtollError:
        _end(begun)
        raise
    _end(begun)


def name_links(bucket: str, links: Sequence[Mapping[str, Any]]) -> None:
    """Print for each link that `announce_moves` has returned whether it follows the rename."""
    for link in links:
        kind = "share" if "to" in link else "link"
        whose = f"the {kind} of {link['user']}" if link["user"] else f"your {kind}"
        if why := OBSTACLES.get(link["obstacle"], link["obstacle"]):
            note(clean(f"{whose} to {bucket}/{link['key']} cannot follow, and ends: {why}"))
        else:
            who = next(iter(link["to"].values())) if "to" in link else "whoever has it"
            does = (
                "will still see the files" if "to" in link else "can still use it"
            )  # "use", as it may only receive
            note(clean(f"note: {whose} to {bucket}/{link['key']} follows, so {who} {does}"))


def _end(begun: Sequence[Callable[[str], object]]) -> None:
    # A command that gives up has closed its client. Then each link is settled when it is next opened.
    with suppress(AtollError, RuntimeError):
        for announce in begun:
            announce("end")


def _target_text(info: ShareInfo) -> str:
    if info.key is not None:
        return f"{info.bucket}/{info.key}"
    return f"everything below {info.bucket}/{info.prefix}" if info.prefix else f"all of {info.bucket}"


def _validity_text(info: ShareInfo) -> str:
    return "until it is revoked" if info.expires is None else f"until {time_text(info.expires)}"
