"""`atoll bucket`: settings of buckets."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import Any

import click
from click.core import ParameterSource

from atoll.base.documents import BadDocument, located, parse_json
from atoll.client.model import BucketInfo
from atoll.client.profile import Profile
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, Invalid, NotFound
from peer.base.denials import policy_warnings
from peer.base.lifecycle_names import s3_names
from tools.cli.admin.policy_files import policy_in
from tools.cli.data.aws_forms import Json, cors_from_aws, cors_to_aws, lifecycle_from_aws, with_cors_key
from tools.cli.data.cors_origins import cors_warnings
from tools.cli.data.lifecycle_words import conditions, deletions, deletions_if_suspended, lifecycle_warnings
from tools.cli.data.public_access import (
    ACLS_STAY,
    block_to_close,
    public_statement,
    statements_of,
    unpublished,
    with_public,
    with_statements,
)
from tools.cli.env_command import s3_addresses
from tools.clikit.candidates import buckets, targets, tenants
from tools.clikit.common_options import confirms, connects, current, lists, warn
from tools.clikit.limits import LIMITS, limits, limits_text
from tools.clikit.output import (
    Column,
    Prose,
    count_text,
    emit,
    emit_done,
    emit_one,
    json_text,
    write,
)
from tools.clikit.prefixes import check_place, filter_warnings, is_bare, is_unlikely
from tools.clikit.rules import COMMAND, excludes, needs
from tools.clikit.session import BucketName, client_of, confirm, connect, note, resolve
from tools.clikit.user_files import name_of, read_json_text


@click.group()
def bucket() -> None:
    """Show and change the settings of a bucket."""


@bucket.command()
@excludes("--set", "--remove")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option(
    "--set", "source", type=click.Path(allow_dash=True), metavar="FILE",
    help="Replace the rules by those in this JSON file, in Atoll's form or that of `aws s3api`; - for stdin.",
)  # fmt: skip
@click.option("--remove", is_flag=True, help="Remove all rules: nothing expires any more.")
@lists
@connects
def lifecycle(name: str, source: str | None, remove: bool) -> None:
    """Show, set or remove the rules by which objects, old versions and unfinished uploads expire.

    `-o json` prints the rules in the form that --set reads.
    """
    rules = None if source is None else _read_object(source, '{"rules": [...]}')
    is_aws = "Rules" in (rules or {})
    if rules and is_aws:
        with located(f"lifecycle rules of {name}"):
            rules = lifecycle_from_aws(rules)
    with connect() as client, s3_names() if is_aws else nullcontext():
        if remove or rules is not None:
            client.set_lifecycle(name, rules)
            note(f"the lifecycle rules of {name} were {'removed' if remove else 'set'}")
            if rules is not None:
                _note_deletions(client, name, rules)
            if current().output == "table":
                return
        document = {"rules": []} if remove else client.lifecycle(name)
    if current().output == "json":
        emit_one(document, name, [])
        return
    columns = [
        Column("RULE", lambda rule: str(rule.get("id"))),
        Column("ON", lambda rule: "yes" if rule.get("enabled") else "no"),
        Column("ABOUT", lambda rule: " and ".join(conditions(rule.get("filter") or {})) or "everything"),
        Column("DOES", lambda rule: "; ".join(_action_texts(rule))),
    ]
    emit(document["rules"], columns, lambda rule: str(rule.get("id")))


@bucket.command()
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option(
    "--enable/--suspend",
    default=None,
    help="Start or stop keeping replaced and deleted objects as old versions.",
)
@lists
@connects
def versioning(name: str, enable: bool | None) -> None:
    """Show or change whether a bucket keeps old versions of objects that are replaced or deleted.

    `atoll versions` lists old versions, `atoll restore` and `atoll rewind` bring them back. They are kept when
    versioning is suspended, with one exception: writing or deleting a key then destroys its version `null`, which was
    stored while versioning was off or suspended.
    """
    with connect() as client:
        info = client.bucket(name) if enable is None else client.set_versioning(name, enabled=enable)
        if enable is False:
            note(
                f'warning: replacing or deleting an object of {name} now destroys its version "null" for good'
            )
            with suppress(AtollError):  # there are no rules, or the caller may not read them
                warn(deletions_if_suspended(client.lifecycle(name)))
    emit_one({"versioning": info.versioning}, info.versioning, [("versioning", info.versioning)])


@bucket.command()
@excludes("--no-default", "--mode")
@excludes("--days", "--years")
@needs("--mode", "--days", "--years")
@needs("--days", "--mode")
@needs("--years", "--mode")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option("--enable", is_flag=True, help="Allow versions to be locked. This cannot be undone.")
@click.option(
    "--mode", type=click.Choice(["governance", "compliance"], case_sensitive=False),
    help="Lock new versions. Users who may bypass governance can end it early; compliance cannot be ended early.",
)  # fmt: skip
@click.option("--days", type=click.IntRange(1), help="Days to lock them for.")
@click.option("--years", type=click.IntRange(1), help="Years to lock them for.")
@click.option("--no-default", is_flag=True, help="Stop locking new versions. Locked versions stay locked.")
@lists
@connects
def lock(
    name: str, enable: bool, mode: str | None, days: int | None, years: int | None, no_default: bool
) -> None:
    """Show or set the object lock of a bucket. A locked version cannot be removed before its retention ends, except in
    governance mode by users who may bypass it.

    The bucket must keep versions. --mode implies --enable, which cannot be undone: versioning can then no longer be
    suspended. S3 clients can also lock single versions, or put them on legal hold.
    """
    with connect() as client:
        if mode is not None:
            info = client.set_lock(name, mode=mode, days=days or 0, years=years or 0)
        else:
            info = client.bucket(name)
            # Without a mode, `set_lock` both enables the lock and removes the default retention.
            if (enable and info.lock is None) or (no_default and info.lock is not None):
                info = client.set_lock(name)
    emit_one({"lock": info.lock}, _lock_text(info.lock), [("lock", _lock_text(info.lock))])


def _lock_text(lock: Json | None) -> str:
    if lock is None:
        return "off"
    span = f"{lock['days']} days" if lock["days"] else f"{lock['years']} years"
    return f"{lock['mode']}, {span}" if lock["mode"] else "on, no default"


@bucket.command()
@excludes("--set", "--remove", "--public")
@excludes("--remove", "--public")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option(
    "--public",
    metavar="PREFIX",
    help="Let everybody read a folder (site/), a prefix ('site*'), one object, or all ('').",
)
@click.option(
    "--set", "source", type=click.Path(allow_dash=True), metavar="FILE", help="Set the policy of this JSON file; - is stdin."
)  # fmt: skip
@click.option("--remove", is_flag=True, help="Remove the policy. ACLs and share links still apply.")
@connects
def policy(name: str, public: str | None, source: str | None, remove: bool) -> None:
    """Show, set or remove a bucket's policy: what it allows to others through S3, and what it denies to everybody.

    --set replaces the whole policy. --public replaces what it allows, and keeps what it denies.

    \b
      atoll bucket policy demo --public downloads/
    """
    profile = resolve(current())
    if public is None and source is None and not remove:
        write(text := _get_setting(profile, name, "policy")["policy"])
        _warn_of_repeated_key(name, text)
        return
    address, former, wanted = "", None, None
    if public is not None:
        with client_of(profile, current()) as client:
            address = s3_addresses(client.members(), profile.endpoints)[0]
            check_place(client, name, public)
        with suppress(NotFound):
            former = _get_setting(profile, name, "policy")
        wanted = with_public(former, name, public)
    elif source is not None:
        document = _read_object(source, '{"Statement": [...]}')
        wanted = {"policy": policy_in(json.dumps(document), f"--set {source}").text}
    _set_setting(profile, name, "policy", wanted)
    emit_done()
    if wanted:
        warn((*policy_warnings(former, wanted), *prefix_warnings(name, public)))
    if public is not None:
        start = public.removesuffix("*")
        what = f"objects of {name} whose keys begin with {start}" if start else f"all objects of {name}"
        if is_bare(public):
            what = f"the object {name}/{public}"
        if "*" in start or "?" in start:
            what += " (* stands for any text, ? for any character)"
        note(f"everybody may read {what}{_except_denied(wanted)}: {address}/{name}/{start}")
        return
    note(f"the policy of {name} was {'removed' if remove else 'set'}")
    if remove:
        with client_of(profile, current()) as client:
            _warn_of_acls(client, name)


def _warn_of_acls(client: Client, name: str) -> None:
    with suppress(AtollError):  # the change has succeeded, so the command must not fail
        if switches := block_to_close(
            client.bucket(name), _setting_or_empty(client, name, "public-access-block")
        ):
            block = json.dumps(dict.fromkeys(switches, True))
            warn([f"{ACLS_STAY}: echo '{block}' | atoll bucket setting {name} public-access-block --set -"])


@bucket.command()
@excludes("--set", "--remove")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option(
    "--set", "source", type=click.Path(allow_dash=True), metavar="FILE",
    help="Replace the rules by those in this JSON file, in Atoll's form or that of `aws s3api`; - for stdin.",
)  # fmt: skip
@click.option("--remove", is_flag=True, help="Remove all rules.")
@connects
def cors(name: str, source: str | None, remove: bool) -> None:
    """Show, set or remove a bucket's CORS rules: which websites may use it from a browser, through S3."""
    profile = resolve(current())
    if source is None and not remove:
        write(json.dumps(cors_to_aws(_get_setting(profile, name, "cors")), indent=2))
        return
    rules = None if source is None else _read_cors(source, name)
    _set_setting(profile, name, "cors", rules)
    if rules is not None:
        warn(cors_warnings(rules))
    emit_done()
    note(f"the CORS rules of {name} were {'removed' if remove else 'set'}")


@bucket.command()
@excludes("--publish", "--remove")
@needs("--index", "--publish")
@needs("--error", "--publish")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option(
    "--publish", is_flag=True, help="Serve the bucket as a website, and let everybody read all its objects."
)
@click.option("--index", metavar="NAME", help="The file that stands for its folder.  [index.html]")
@click.option("--error", metavar="KEY", help="The file that is shown for missing pages.  [404.html]")
@click.option("--remove", is_flag=True, help="Stop serving the website, and close what --publish opened.")
@lists
@connects
def website(name: str, publish: bool, index: str | None, error: str | None, remove: bool) -> None:
    """Show, publish or remove the website of a bucket.

    `atoll bucket setting BUCKET website` sets redirects, or a website without changing the policy.

    \b
      atoll mb blog
      atoll sync ./site blog
      atoll bucket website blog --publish
    """
    with connect() as client:
        if remove:
            _unpublish(client, name)
            return
        if publish:
            _publish(client, name, {"index": index, "error": error})
        site, address = client.bucket_setting(name, "website"), client.bucket(name).website
        with suppress(Denied):
            _note_obstacles(client, name, site)
    lines = [
        ("address", address or "none; start the peers with --site-domain"),
        *((field, site[field]) for field in ("index", "error") if field in site),
        *([("redirects", count_text(len(site["rules"]), "rule"))] if "rules" in site else []),
        *([("redirects", f"all to {site['redirect_all']['host']}")] if "redirect_all" in site else []),
    ]
    emit_one(site | {"address": address}, address, lines)


def _note_obstacles(client: Client, name: str, site: Json) -> None:
    """Say why visitors would not get the index page."""
    if "index" not in site:
        return
    if not _setting_or_empty(client, name, "policy"):
        note(f"{name} has no policy, so visitors get only objects with a public ACL; --publish opens all")
    try:
        client.stat(name, site["index"])
    except NotFound:
        note(
            f"{name} has no {site['index']}; upload the site with `atoll sync`, or name another file with --index"
        )


def _publish(client: Client, name: str, documents: dict[str, str | None]) -> None:
    """Set the documents, and add the public statement to the policy. Rules and other statements stay."""
    former, public = _setting_or_empty(client, name, "website"), public_statement(name, "")
    if _setting_or_empty(client, name, "public-access-block").get("restrict_public_buckets"):
        raise Invalid(
            f"the public access block of {name} shuts out visitors;"
            f" `atoll bucket setting {name} public-access-block --remove` lifts it"
        )
    policy = _setting_or_empty(client, name, "policy")
    parse_json(policy.get("policy", "{}"), f"the policy of {name}")  # refuses a repeated key
    statements = statements_of(policy)
    if public not in statements:
        statements.append(public)
    site = {"index": "index.html", "error": "404.html", **former, "redirect_all": None}
    given = {field: value.lstrip("/") for field, value in documents.items() if value is not None}
    client.set_bucket_setting(name, "website", site | given)
    try:
        client.set_bucket_setting(name, "policy", with_statements(policy, statements))
    except AtollError:
        client.set_bucket_setting(name, "website", former or None)
        raise
    if "redirect_all" in former:
        note(f"warning: {name} no longer redirects all requests to {former['redirect_all']['host']}")
    note(f"everybody may read all objects of {name}{_except_denied(policy)}")


def _unpublish(client: Client, name: str) -> None:
    """Close the bucket first, so that an interruption does not leave it public without its website."""
    policy = _setting_or_empty(client, name, "policy")
    if (closed := unpublished(policy, name)) != policy:
        client.set_bucket_setting(name, "policy", closed)
        note(f"the statement that let everybody read all objects of {name} was removed")
        _warn_of_acls(client, name)
    client.set_bucket_setting(name, "website", None)
    emit_done()
    note(f"the website of {name} was removed")
    if statements_of(closed, "Allow"):
        note(f"other statements stay; `atoll bucket policy {name}` shows who may still read its objects")


def _except_denied(policy: Json | None) -> str:
    return ", except what its policy denies" if statements_of(policy, "Deny") else ""


def _setting_or_empty(client: Client, name: str, setting: str) -> Json:
    try:
        return client.bucket_setting(name, setting)
    except NotFound as error:
        if error.code == "NoSuchBucket":
            raise
        return {}


@bucket.command()
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.argument("called", metavar="SETTING")
@click.option(
    "--set", "source", type=click.Path(allow_dash=True), metavar="FILE",
    help="Replace the setting by the content of this JSON file; - for stdin.",
)  # fmt: skip
@click.option("--remove", is_flag=True, help="Remove the setting.")
@excludes("--set", "--remove")
@connects
def setting(name: str, called: str, source: str | None, remove: bool) -> None:
    """Show, set or remove any setting of a bucket, in the JSON of its route /v1/buckets/BUCKET/SETTING.

    \b
      echo '{"tags": {"team": "web"}}' | atoll bucket setting demo tagging --set -
      echo '{"block_public_policy": true}' | atoll bucket setting demo public-access-block --set -
    """
    advice = "check the name (tagging, public-access-block, cors and so on)"
    if called in ("objects", "uploads", "versions"):  # their routes list things
        raise Invalid(f"a bucket has no setting {called!r}; {advice}")
    value = None
    if source is not None:
        value = _read_cors(source, name) if called == "cors" else _read_object(source, '{"tags": {...}}')
    try:
        with connect() as client:
            if value is None and not remove:
                write(json_text(client.bucket_setting(name, called), indent=2))
                return
            if called == "website" and remove:
                _unpublish(client, name)
                return
            client.set_bucket_setting(name, called, value)
            if called == "lifecycle" and value is not None:
                _note_deletions(client, name, value)
            elif called == "cors" and value is not None:
                warn(cors_warnings(value))
        emit_done()
    except Invalid as error:
        if error.code == "NoSuchPath":
            raise NotFound(f"this peer knows no setting {called!r}; {advice}") from None
        if error.status == 405 and remove:
            raise Invalid(f"{called} of {name} was not removed: it can only be replaced") from None
        raise
    note(f"the setting {called} of {name} was {'removed' if remove else 'set'}")


EVENTS = {"put": "s3:ObjectCreated:*", "delete": "s3:ObjectRemoved:*", "expire": "s3:LifecycleExpiration:*"}
"""The short names for --events, and S3's names for them. S3's names are accepted, too."""


@bucket.command()
@needs("--events", "--to", "--remove")
@needs("--prefix", "--to", "--remove")
@needs("--suffix", "--to", "--remove")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option("--to", "target", metavar="TARGET", shell_complete=targets, help="Notify this webhook.")
@click.option(
    "--events", metavar="LIST", default="put,delete", show_default=True,
    help="Events to report: put, delete, expire, or S3's names, separated by commas.",
)  # fmt: skip
@click.option("--prefix", help="Only for objects whose keys begin with this.")
@click.option("--suffix", help="Only for objects whose keys end with this.")
@click.option(
    "--remove", is_flag=True,
    help="Remove all rules, or those with this --to, --prefix, --suffix. With --events, remove only these events from them.",
)  # fmt: skip
@lists
@connects
def notify(
    name: str, target: str | None, events: str, prefix: str | None, suffix: str | None, remove: bool
) -> None:
    """Show, add or remove the rules by which webhooks are notified of changes of objects.

    An operator has to allow a webhook first (`atoll target`). A new rule replaces the one with the same target, prefix
    and suffix. Each change is sent to one webhook only, so rules that overlap are refused.

    \b
      atoll bucket notify photos --to hooks --events put --suffix .jpg
    """
    named = events_in(events)
    chosen = click.get_current_context().get_parameter_source("events") is not ParameterSource.DEFAULT
    with connect() as client:
        rules = client.notifications(name)["rules"]
        if remove:
            given = {"target": target, "prefix": prefix, "suffix": suffix}
            wanted = {part: value for part, value in given.items() if value is not None}
            left = list(_remove_events(rules, wanted, named if chosen else None))
            client.set_notifications(name, {"rules": left})
            note(_removal_text(name, rules, left))
            if current().output == "table":
                return
            rules = left
        elif target is not None:
            about = {"target": target, "prefix": prefix or "", "suffix": suffix or ""}
            rules = [rule for rule in rules if about != {part: rule.get(part, "") for part in about}]
            rules.append(about | {"events": named})
            rules = client.set_notifications(name, {"rules": rules})["rules"]
            warn(filter_warnings(prefix or "", suffix or ""))
    columns = [
        Column("TARGET", lambda rule: str(rule["target"])),
        Column("EVENTS", lambda rule: ", ".join(event.removeprefix("s3:") for event in rule["events"])),
        Column("PREFIX", lambda rule: str(rule.get("prefix", ""))),
        Column("SUFFIX", lambda rule: str(rule.get("suffix", ""))),
    ]
    emit(rules, columns, lambda rule: str(rule["id"]))


def events_in(text: str) -> list[str]:
    """Parse the value of --events into S3's event names."""
    named = [EVENTS.get(event, event) for event in map(str.strip, text.split(",")) if event]
    if not named or not all(event.startswith("s3:") for event in named):
        raise click.UsageError(
            f"--events {text!r}: give {', '.join(EVENTS)}, or S3's names such as s3:ObjectCreated:Put"
        )
    return named


def _remove_events(rules: list[Json], wanted: Mapping[str, str], events: list[str] | None) -> Iterator[Json]:
    """Yield the rules that remain after `events` (None: all) are removed from those that match `wanted`.
    `FAMILY:*` also removes the members of its family, but a member does not remove `FAMILY:*`.
    """
    for rule in rules:
        if wanted != {part: rule.get(part, "") for part in wanted}:
            yield rule
        elif events is not None:
            kept = [
                event
                for event in rule["events"]
                if {event, f"{event.rpartition(':')[0]}:*"}.isdisjoint(events)
            ]
            if kept:
                yield {**rule, "events": kept}


def _removal_text(name: str, before: list[Json], after: list[Json]) -> str:
    if not before:
        return f"{name} has no rules; nothing was removed"
    if before == after:
        return f"no rule matches, so nothing was removed; `atoll bucket notify {name}` lists the rules"
    text = f"{len(before) - len(after)} of {count_text(len(before), 'rule')} of {name} removed"
    changed = sum(rule not in before for rule in after)
    return f"{text}; {count_text(changed, 'rule')} kept with fewer events" if changed else text


def _get_setting(profile: Profile, name: str, kind: str) -> Json:
    with client_of(profile, current()) as client:
        return client.bucket_setting(name, kind)


def _set_setting(profile: Profile, name: str, kind: str, value: Json | None) -> None:
    try:
        with client_of(profile, current()) as client:
            client.set_bucket_setting(name, kind, value)
    except AtollError as error:
        if error.status == 501:  # such as a condition that Atoll lacks: the exit code is that of bad input
            raise Invalid(str(error), code=error.code) from None
        raise


def prefix_warnings(name: str, prefix: object) -> list[str]:
    """A warning for a public prefix that was typed as a path or a list. In a policy, `*` is a valid wildcard."""
    if isinstance(prefix, str) and (prefix.startswith(f"{name}/") or is_unlikely(prefix.replace("*", "x"))):
        return [
            f"only objects whose names begin with {prefix!r} are public; a prefix usually looks like site/"
        ]
    return []


@bucket.command("set")
@needs(COMMAND, "--title", "--tenant", *LIMITS, "--encrypt", "--compress", "--open")
@click.argument("name", metavar="BUCKET", type=BucketName(), shell_complete=buckets)
@click.option("--title", metavar="TEXT", help='The name that the browser shows for the bucket; "" for none.')
@click.option(
    "--tenant",
    metavar="NAME",
    shell_complete=tenants,
    help="Give the bucket and its content to this tenant.",
)
@limits
@click.option(
    "--encrypt", is_flag=True, help="Encrypt the bucket and its objects on the disks. This cannot be undone."
)
@click.option(
    "--compress/--no-compress",
    default=None,
    help="Compress new objects on the disks, where that saves space.",
)
@click.option("--open", "opens", is_flag=True, help="Open the bucket although its restore is not complete.")
@confirms
@lists
@connects
def set_(
    name: str, title: str | None, tenant: str | None, max_bytes: int | None, max_objects: int | None, encrypt: bool,
    compress: bool | None, opens: bool = False,
) -> None:  # fmt: skip
    """Change a bucket's title, or encrypt or compress it. Operators can also change its tenant and its limits.

    If one of several changes fails, those that were made before it stay.
    """
    limited = not (tenant is None and max_bytes is None and max_objects is None)
    with connect() as client:
        if encrypt and encryption_ends_backup(client, client.bucket(name)):
            confirm(
                f"Only a plain backup copies {name}, and it leaves out encrypted buckets. End the bucket's backup?"
            )
        if opens:
            _open(client, name)
            info = client.bucket(name)
        if title is not None:
            info = client.rename_bucket(name, title)
        if compress is not None:
            client.set_bucket_setting(name, "compression", {"compressed": compress})
            info = client.bucket(name)
        if encrypt:
            info = client.encrypt_bucket(name)
            note("older objects are encrypted in the background; `atoll encryption status` says when all are")
        if limited:
            info = client.change_bucket(name, tenant=tenant, max_bytes=max_bytes, max_objects=max_objects)
        else:
            with suppress(AtollError):  # only operators may see the tenant
                info = replace(info, tenant=client.bucket(name).tenant)
    lines = [
        ("bucket", info.name),
        *([("title", Prose(info.title))] if info.title else []),
        *([("tenant", info.tenant)] if info.tenant else []),
        ("limits", limits_text(info.max_bytes, info.max_objects)),
        ("encrypted", "yes" if info.encrypted else "no"),
        *(
            [("compressed", "yes" if info.compressed else "no")]
            if info.compressed or compress is False
            else []
        ),
    ]
    emit_one(info.to_json(), info.name, lines)


def encryption_ends_backup(client: Client, bucket: BucketInfo) -> bool:
    """Whether only plain backups copy a plain bucket. Only operators may ask; the cluster itself refuses the others."""
    try:
        backups = [backup.raw for backup in client.backups()]
    except Denied, NotFound:
        return False
    recipients = [
        item["recipient"] for item in backups if not item["buckets"] or bucket.name in item["buckets"]
    ]
    return not bucket.encrypted and bool(recipients) and not any(recipients)


def _open(client: Client, name: str) -> None:
    if client.restore_step("open", [], dry=True, note={"into": name})[0].outcome == "there":
        note(f"{name} is open already")
        return
    note("clients take files that are not restored for deleted, and `sync --delete` deletes their own copies")
    confirm(f"Open {name} as it is?")
    client.restore_step("open", [], note={"into": name})
    note(f"{name} is open; for its missing files, policy, quota and other settings, finish the restore")


def _read_cors(source: str, bucket: str) -> Json:
    given = _read_object(source, '{"CORSRules": [...]}', with_cors_key)
    with located(f"CORS rules of {bucket}"):
        return given if "rules" in given else cors_from_aws(given)


def _read_object(source: str, example: str, wrap: Callable[[Any], Any] = lambda given: given) -> Json:
    try:
        rules = wrap(parse_json(read_json_text(source), name_of(source), show_line=True))
    except Invalid as problem:
        raise click.UsageError(f"--set: {problem}") from None
    if not isinstance(rules, dict):
        raise click.UsageError(f"--set {source}: give an object, as in {example}")
    return rules


def _note_deletions(client: Client, name: str, rules: Json) -> None:
    versioned = None
    with suppress(AtollError):  # the rules are set, even if the caller may not see the bucket
        versioned = client.bucket(name).versioning == "enabled"
    for sentence in deletions(rules, versioned):
        note(sentence)
    warn(lifecycle_warnings(rules))


def _warn_of_repeated_key(name: str, policy: str) -> None:
    """Earlier versions stored policies with a repeated key."""
    try:
        parse_json(policy, f"the policy of {name}")
    except BadDocument as error:
        note(f"warning: {error}")


def _action_texts(rule: Json) -> Iterator[str]:
    expire, old = rule.get("expire") or {}, rule.get("expire_old") or {}
    if "days" in expire:
        yield f"objects expire after {_days(expire)}"
    if "date" in expire:
        yield f"objects expire from {expire['date']} on"
    if old:
        yield f"old versions expire after {_days(old)}" + (
            f", but for {old['keep']}" if old.get("keep") else ""
        )
    if rule.get("expire_markers"):
        yield "delete markers without old versions are removed"
    if rule.get("abort_uploads"):
        yield f"uploads are aborted after {_days(rule['abort_uploads'])}"


def _days(action: Json) -> str:
    return "1 day" if action.get("days") == 1 else f"{action.get('days')} days"
