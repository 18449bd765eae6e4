"""`atoll login` and `atoll logout`: a user's session, stored in the profile."""

import os
import re
import sys
from dataclasses import replace
from urllib.parse import urlsplit

import click

from atoll.client.profile import Profile, read_profiles
from atoll.client.protocol.peers import normal_url
from atoll.errors import Denied, Invalid, NotFound
from tools.clikit import profiles
from tools.clikit.common_options import KEYS, connects, current
from tools.clikit.rules import COMMAND, excludes
from tools.clikit.session import client_of, members_of, note, read_secret, resolve


@click.command()
@excludes(COMMAND, *KEYS)
@excludes("--sso", "--password-file")
@click.argument("user", metavar="NAME|E-MAIL", required=False)
@click.option("--password-file", metavar="FILE", help="File with the password; `-` reads stdin.  [asked for]")
@click.option(
    "--sso", is_flag=True, help="Sign in with a browser, through the provider NAME, or the only one."
)
@connects
def login(user: str | None, password_file: str | None, sso: bool) -> None:
    """Sign in. Commands that use this profile then act for this user, until `atoll logout` or until the session expires.

    The session is stored in the profile, and is used instead of its keys. Keys in options or variables override the
    session. While you are signed in, `env` and `import` need such keys. With --endpoint URL a profile is created if there
    is none for that host and cluster; the first profile becomes the default. ATOLL_PASSWORD may hold the password.
    """
    settings = current()
    profile = replace(resolve(settings), access_key=None, secret_key=None, token=None)
    if sso:
        token, how = _sign_in_with_browser(profile, user), "through the provider"
    else:
        user = user or _ask("Name or e-mail address")
        password = read_secret(password_file) if password_file else os.environ.get("ATOLL_PASSWORD")
        with client_of(profile, settings) as client:
            token, how = (
                client.sign_in(user, password or _ask("Password", hidden=True), _ask_code),
                f"as {user}",
            )
    name = profile.name or settings.profile or _profile_name(profile.endpoints[0])
    if name not in read_profiles().usable:
        first = not read_profiles().usable
        profiles.write_profile(name, profile.endpoints, None, None, first, ca_file=profile.ca_file)
    profiles.set_token(name, token)
    note(f"signed in {how}; the profile {name} keeps the session until `atoll logout`")


@click.command()
@excludes(COMMAND, *KEYS)
@click.option("--everywhere", is_flag=True, help="End all sessions of this user. Needs a valid session.")
@connects
def logout(everywhere: bool) -> None:
    """End the session that is stored in the profile. Commands then use the keys of the profile again, if it has any.

    If no peer answers, the session stays valid and stays in the profile.
    """
    settings = current()
    profile = resolve(settings)
    if profile.token is None:
        raise NotFound("this profile has no session", code="NoSuchSession")
    with client_of(profile, settings) as client:
        try:
            client.sign_out(everywhere=everywhere)
        except (Denied, NotFound) as problem:  # the session has ended already
            if everywhere:
                raise Denied(
                    f"other sessions may still be valid: {problem}", code=problem.code, status=problem.status
                ) from None
    profiles.set_token(profile.name, None)


def _sign_in_with_browser(profile: Profile, provider: str | None) -> str:
    from tools.cli.admin import login_sso  # its HTTP server is slow to import

    with client_of(profile, current()) as client:
        names = client.sign_in_providers()
        # The browser cannot try the next peer by itself.
        url = next(
            (
                peer
                for peer in profile.endpoints
                if members_of(replace(profile, endpoints=(peer,)), brief=True)
            ),
            None,
        )
        return login_sso.sign_in(client, normal_url(url or profile.endpoints[0]), names, provider)


def _ask_code(factors: tuple[str, ...]) -> str:
    if not factors:
        return _ask("No code can be sent to you. Enter a recovery code, or ask an operator")
    where = {"email": "mailed to you", "totp": "of your authenticator app", "hook": "sent to you"}
    return _ask(f"Code, {' or '.join(where.get(factor, factor) for factor in factors)}")


def _ask(prompt: str, *, hidden: bool = False) -> str:
    if current().no_input or not sys.stdin.isatty():
        raise Invalid(f"{prompt}: cannot ask here; run this in a terminal, or use an access key")
    return str(click.prompt(prompt, hide_input=hidden, err=True))


def _profile_name(url: str) -> str:
    """The name of a new profile for an address: its host and port, as in 10-0-0-1-7401."""
    return re.sub(r"[^A-Za-z0-9_-]+", "-", urlsplit(url).netloc).strip("-") or "atoll"
