"""`atoll key root` and `atoll recover root`: replace or disable the root key."""

import dataclasses
from contextlib import suppress
from pathlib import Path

import click

from atoll.client.profile import Profile, read_profiles
from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict, Denied, Invalid, NoPeerAnswers, Unavailable
from peer.base.rootkey import ROOT_OFF, new_root_key
from tools.clikit import profiles
from tools.clikit.common_options import confirms, connects, current, lists
from tools.clikit.exits import PARTLY, need_linux
from tools.clikit.output import count_text, emit_one
from tools.clikit.recovery_kit import RENEW_ADVICE
from tools.clikit.rules import excludes
from tools.clikit.session import client_of, confirm, keys_in, note, resolve

Keys = tuple[str, str]
_QUESTION = "Programs that use it are refused from then on, and its share links end. Go on?"


@click.command("root")
@excludes("--replace", "--off")
@excludes("--show", "--replace", "--off")
@click.option(
    "--show", type=click.Path(path_type=Path, file_okay=False), metavar="DIR",
    help="Print the root key that this data directory has, also if it is sealed.",
)  # fmt: skip
@click.option("--replace", is_flag=True, help="Make a new root key, and show it.")
@click.option("--off", is_flag=True, help="Disable the root key. Needs an operator who can sign in.")
@confirms
@lists
@connects
def key_root(show: Path | None, replace: bool, off: bool) -> int:
    """Show or replace the root key, or switch it off. For operators.

    The old key's temporary keys, presigned URLs and share links stop working. If your profile has the old key, it gets
    the new one. If you lock yourself out, run `atoll recover root`.
    """
    if show is not None:
        keys = keys_in(show / "root.json")
        if keys[0] == ROOT_OFF:
            raise Conflict(f"the root key is off; `atoll recover root --data {show}` makes a new one")
        _show(keys)
        return 0
    if not (replace or off):
        raise click.UsageError("give --show DIR, --replace or --off")
    settings = current()
    profile = resolve(settings)
    with client_of(profile, settings) as client:
        if off:
            _warn_of_providers(client)
            confirm(f"The root key will be switched off. {_QUESTION}")
            return _switch_off(client)
        confirm(f"The root key will be replaced. {_QUESTION}")
        is_root, keys = _is_root(client), new_root_key()
        try:
            revoked = client.set_root_key(*keys)
        except Unavailable as problem:
            revoked = _retry_with_new_key(
                dataclasses.replace(profile, access_key=keys[0], secret_key=keys[1], token=None),
                keys,
                problem,
            )
    _show(keys)
    note(RENEW_ADVICE)
    if is_root:
        _update_profile(profile, keys)
    return _report(revoked)


@click.command("root")
@click.option(
    "--data", type=click.Path(path_type=Path, file_okay=False, exists=True), required=True,
    help="The directory of a running peer, or one disk of `atoll serve`.",
)  # fmt: skip
@confirms
@lists
def recover_root(data: Path) -> int:
    """Create and show a new root key, if you are locked out. Run it on the machine of a running peer, as the owner of
    its files.

    It needs no credentials, and also works if the root key is off, lost, or was replaced by somebody else. If the
    cluster cannot store a new key now, you get a temporary key that works with `atoll` commands for an hour, and exit
    code 7.
    """
    need_linux("reading the directory of a peer")
    from peer.runtime import settings
    from tools.clikit.local_peer import local_client, local_url, machine_pass

    if not settings.is_initialised(data):
        raise Invalid(f"{data} is not the directory of a peer; give that of a running one")
    keys = new_root_key()
    peer = settings.PeerConfig(data=data, **settings.merged({}, settings.remembered(data)))
    with local_client(peer) as client:
        try:
            client.members()
        except NoPeerAnswers:
            raise Unavailable(
                f"the peer of {data} does not answer at {local_url(peer)}; it must run, so start it first"
            ) from None
        confirm(f"A new root key will replace the former one, if there is any. {_QUESTION}")
        try:
            revoked = client.set_root_key(*keys)
        except AtollError as problem:
            if not isinstance(problem, Conflict | Unavailable):
                raise
            _show(machine_pass(data))
            outcome = "no new root key"
            if isinstance(problem, Unavailable):  # the ring may have taken it, or take it later
                outcome = (
                    "it is not known whether the root key is replaced, so the former one may stop working"
                )
            note(f"{outcome}: {problem}\nthe key shown serves `atoll` for an hour; run this again later")
            return PARTLY
    _show(keys)
    note(RENEW_ADVICE)
    _update_disabled_profiles(local_url(peer), keys)
    return _report(revoked)


def _update_disabled_profiles(url: str, keys: Keys) -> None:
    """Store a recovered key in this peer's profiles that were written while the root key was off."""
    with suppress(Invalid):  # the key is shown, also if the profiles cannot be read or changed
        for profile in read_profiles().usable.values():
            if profile.access_key == ROOT_OFF and url in profile.endpoints:
                _update_profile(profile, keys)
    note(
        f"to put it into a profile: `atoll profile add NAME --endpoint {url} --credentials-file FILE`, with the founding"
        " peer's root.json, or a JSON file with access_key and secret_key"
    )


def _warn_of_providers(client: Client) -> None:
    with suppress(Unavailable):
        operators = [
            user
            for user in client.users()
            if (user.role, user.state) == ("operator", "active")
            and not (user.policies or user.groups or user.confined)
        ]
        if any(user.sso for user in operators) and not any(user.password for user in operators):
            note(
                "warning: no active operator has a password, so none can sign in while the provider is down; make one"
                " with `atoll user create NAME --role operator`"
            )


def _is_root(client: Client) -> bool:
    try:
        client.access_keys()
    except Invalid as problem:
        return problem.code == "NotAUser"
    return False


def _switch_off(client: Client) -> int:
    try:
        revoked = client.switch_root_key_off()
    except Unavailable:
        note("the root key may be off nevertheless; run this again, as an operator")
        raise
    emit_one({"root_key": "off"}, "off", [("root key", "off")])
    note("`atoll recover root --data DIR` on a peer's machine makes a new one")
    return _report(revoked)


def _retry_with_new_key(new: Profile, keys: Keys, problem: Unavailable) -> int | None:
    """Repeat a request of unknown outcome with the new key. If that fails, show the key, and raise `problem`."""
    with suppress(Denied, Unavailable), client_of(new, current()) as client:
        return client.set_root_key(*keys)
    _show(keys)
    note(
        "this key may still take effect: keep it and the former one, and run this again with the one that works"
    )
    raise problem


def _show(keys: Keys) -> None:
    record = {"access_key": keys[0], "secret_key": keys[1]}
    emit_one(record, ":".join(keys), [("access key", keys[0]), ("secret key", keys[1])])


def _update_profile(used: Profile, keys: Keys) -> None:
    stored = read_profiles().usable.get(used.name) if used.name else None
    if stored is not None and (stored.access_key, stored.secret_key) == (used.access_key, used.secret_key):
        profiles.write_profile(stored.name, stored.endpoints, *keys, ca_file=stored.ca_file)
        if stored.token is not None:
            profiles.set_token(stored.name, stored.token)
        note(f"the profile {stored.name} has the new key")


def _report(revoked: int | None) -> int:
    if revoked is None:
        note("share links of the former key may be left; run this again when `atoll status` is healthy")
        return PARTLY
    if revoked:
        note(f"{count_text(revoked, 'share link')} of the former key ended")
    return 0
