"""The output of `atoll dev`: plain lines, or the panel below the live view."""

import shlex
import shutil
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from peer.base.rootkey import ROOT_OFF
from tools.clikit.output import clean
from tools.dev.cluster import REMOVED, Peer
from tools.dev.firstlink import ADMIN
from tools.dev.layout import DevError, Layout, Place, credentials_file, first_awake, root_credentials

if TYPE_CHECKING:
    from atoll.client import SignInLink

STARTING = (("starting", "addresses and commands appear here when the cluster is ready"),)


def atoll_command() -> str:
    """The command that runs this installation of Atoll from another terminal, whatever its PATH is. It is quoted
    for a shell."""
    script = Path(sys.argv[0])
    if script.parent == Path(sys.prefix, "libexec"):  # behind the launcher of `make install`
        script = Path(sys.prefix, "bin", script.name)
    if script.name == "atoll" and script.exists():
        return "atoll" if _on_every_path(script) else shlex.quote(str(script.absolute()))
    return shlex.join([sys.executable, "-m", "atoll"])


def _on_every_path(script: Path) -> bool:
    """Whether `atoll` on the PATH is this script, and runs outside a virtual environment. Other terminals are then
    assumed to find it, too."""
    found = shutil.which("atoll")
    return sys.prefix == sys.base_prefix and found is not None and Path(found).samefile(script)


def try_commands(atoll: str) -> list[str]:
    """Commands to paste that store a file and list it. They are short, because a wrapped line cannot be pasted.
    `atoll`: the result of `atoll_command`; unless that is plain "atoll", a first line sets an alias or PATH."""
    script = Path(shlex.split(atoll)[0])
    named = [] if atoll == "atoll" else [f"alias atoll={shlex.quote(atoll)}"]
    if script.is_absolute() and script.name == "atoll":
        named = [f'export PATH="{script.parent}:$PATH"']
    return [
        *named,
        "atoll mb demo && atoll put /etc/hosts demo/hosts && atoll ls demo",
        'eval "$(atoll env)" && aws s3 ls s3://demo',
    ]


def start_command(atoll: str, layout: Layout, place: Place) -> str:
    """The command that brings one peer back; with --data unless the cluster is in the default directory."""
    is_default = layout.data == Path("atoll-data").absolute()
    elsewhere = "" if is_default else f" --data {shlex.quote(str(layout.data))}"
    return f"{atoll} dev start {place.name}{elsewhere}"


def browser_lines(
    layout: Layout, members: Sequence[Place], link: SignInLink | None, *, brief: bool = False
) -> list[tuple[str, str]]:
    """Lines as (heading, text) with the address for browsers and how to sign in: by `link`, if it is given, and by the
    operator's password, in clear text, if its file can be read. `brief`: in two lines at most."""
    try:
        password = layout.admin_file.read_text().strip()
    except OSError:
        password = ""
    if link is None or not any(link.url.startswith(f"{place.api_url}/") for place in members):
        who = f"   sign in as {ADMIN}, password {password}" if password else ""
        return [("browser", first_awake(members).api_url + who)]
    until = link.expires.astimezone().strftime("%H:%M")
    if brief and password:
        return [
            ("browser", link.url),
            ("", f"works once, until {until}; or sign in as {ADMIN} with {password}"),
        ]
    later = [("", f"or sign in as {ADMIN} with {password}")] if password else []
    return [("browser", link.url), ("", f"works once, until {until}; `atoll dev link` makes another"), *later]


def _seed_line(members: Sequence[Place]) -> tuple[str, str]:
    seed = first_awake(members)
    return "seed", f"{seed.host}:{seed.peer_port}   a new peer names it with --join"


def _key_lines(members: Sequence[Place], remark: str) -> list[tuple[str, str]]:
    """Where the root key is, and commands that use it. While it is off: how to do without."""
    atoll, file = atoll_command(), credentials_file(members)
    with suppress(DevError):
        if root_credentials(file)[0] == ROOT_OFF:
            directory = shlex.quote(str(first_awake(members).directory))
            return [
                ("credentials", f"the root key is off; `atoll recover root --data {directory}` makes one"),
                ("paste this", f"{atoll} login {ADMIN}"),
            ]
    first, *others = try_commands(atoll)
    return [
        ("credentials", f"{file}{remark}"),
        ("paste this", first),
        *(("", line) for line in others),
    ]


def heading_lines(layout: Layout, link: SignInLink | None = None) -> list[tuple[str, str]]:
    """Endpoints, credentials and commands to paste, as (heading, words)."""
    places = layout.read_members()
    return [
        *browser_lines(layout, places, link),
        ("API", "  ".join(place.api_url for place in places)),
        ("S3", "  ".join(place.s3_url for place in places)),
        _seed_line(places),
        *_key_lines(places, "  (profile dev, the default now)"),
    ]


def panel_lines(
    layout: Layout, peers: list[Peer], link: SignInLink | None = None, mail: str = ""
) -> list[tuple[str, str]]:
    """The lines of `heading_lines` for the live view, which has less room. Dead peers come first, with the command that
    brings each back. A `mail` takes the place of the other lines."""
    places = layout.read_members()
    api = " ".join([places[0].api_url, *(f":{place.api_port}" for place in places[1:])])
    dead = [
        (peer.place.name, f"{peer.detail}: {start_command('atoll', layout, peer.place)}")
        for peer in peers
        if peer.failed
    ]
    if mail:
        return [
            *dead,
            ("new", mail),
            ("", "page 6 keeps all mails; addresses and commands return here in a minute"),
        ]
    credentials, *commands = _key_lines(places, " (profile dev)")
    return [  # a small terminal loses the last lines
        *dead,
        *browser_lines(layout, places, link, brief=True),
        ("API", f"{api}   S3 {' '.join(f':{place.port}' for place in places)}"),
        *commands,
        credentials,
        _seed_line(places),
    ]


class MailView:
    """Shows the mails that peers write to their journals from now on."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._began = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        self._mailed: dict[str, str] = {}  # peer -> the time of its last mail that was shown

    def mail(self, entry: Mapping[str, Any]) -> None:
        """Show the mail in a journal's entry, once: each new stream of events repeats old entries."""
        peer = entry["node"]["id"]
        if entry["time"] > self._mailed.get(peer, self._began):
            self._mailed[peer] = entry["time"]
            self._show(clean(entry["message"]))


class PlainView(MailView):
    """Prints a line when the cluster is ready, and one for every change, on stdout."""

    def __init__(self, layout: Layout) -> None:
        """Note the present time, from which `ready` measures how long the start took."""
        super().__init__(self.say)
        self.layout = layout
        self.started = time.monotonic()

    def say(self, words: str) -> None:
        """Print a line that begins with the local time of day."""
        click.echo(f"{time.strftime('%H:%M:%S')} {words}")

    def changed(self, peer: Peer) -> None:
        """Print the peer's new state; for a dead peer also its log's path and the command that restarts it."""
        words = peer.news
        if peer.failed:
            words += f" (log {peer.place.log}; bring it back: {start_command(atoll_command(), self.layout, peer.place)})"
        self.say(words)

    def ready(self, peers: list[Peer], link: SignInLink | None) -> None:
        """Print how many peers are ready and after what time, then the `heading_lines`."""
        took = time.monotonic() - self.started
        serving = sum(peer.state == "ready" for peer in peers)
        members = sum(peer.detail != REMOVED for peer in peers)
        self.say(f"ready: {serving} of {members} peers after {took:.1f} s; Ctrl-C stops them")
        for heading, words in heading_lines(self.layout, link):
            click.echo(f"  {heading:<12} {words}")
