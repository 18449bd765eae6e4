"""Runs command lines in this process without a network, and records all that they do: requests, questions, output, files.

Requests get one answer that has the fields of all answers. Of commands that would start peers, a screen or a simulation,
only what they hand over is recorded (HANDED_TO).
"""

import inspect
import io
import json
import os
import re
import shlex
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import fields
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import click
import pytest

from atoll.client import AsyncClient, Client, Event, Profile
from atoll.client.model import TAGS
from atoll.client.protocol.calls import Call
from peer.base.reports.records import Backup, BackupCheck
from peer.health.status.opinions import with_opinion
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import PeerConfig
from tests.support.network.certificates import key_pem, new_authority
from tests.support.terminal import canned as tui_canned
from tools.cli.root import cli, run
from tools.importing import places


class Stopped(BaseException):
    """As a result in HANDED_TO: the command ends there."""


LONG_AGO = "2020-01-01T00:00:00Z"
AUTHORITY = new_authority()
FILES = {
    "config.toml": 'default = "one"\n'
    + "".join(
        f'[profiles.{name}]\nendpoints = ["http://{name}.invalid"]\naccess_key = "{name}"\nsecret_key = "s"\n{more}\n'
        for name, more in (("one", ""), ("two", 'ca_file = "two.pem"'), ("in", 'token = "t"'))
    ),
    "config.toml.lock": "",
    "keys.json": '{"access_key": "other", "secret_key": "secret"}',
    "rules.json": '{"rules": []}',
    "other.json": '{"rules": [{"id": "other"}]}',
    "cors.json": '{"CORSRules": []}',
    "wishes.toml": '[tenants.box]\nquota = "1GB"',
    "secret": "0123456789abcdef",
    "both.pem": (AUTHORITY.pem + key_pem(AUTHORITY.key)).decode(),
    "tree/a": "x",
    "tree/b": "x" * 200_000,  # too large for a batch
    "more/a": "x",
}
OBJECT = {"key": "a", "size": 1, "etag": "e" * 32, "modified": LONG_AGO, "version": "1"}
MIXED = [
    OBJECT | {"key": f"{at:02}{name}", "size": size, "modified": f"{year}-01-01T00:00:00Z"}
    for at, (size, year, name) in enumerate([*product((1, 2, 3), (2018, 2019, 2020), "abc")] * 2)
]
"""Objects of which each condition of `find` selects others."""
EVENTS = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
RULES = [
    {"id": "1", "target": target, "prefix": prefix, "suffix": suffix, "events": EVENTS}
    for target, prefix, suffix in product(("hook", "other"), "ab", "yz")
]
RECORD = OBJECT | {
    "name": "box", "id": "1", "bucket": "box", "url": "http://link.invalid", "access_key": "k", "upload": "1", "token": "t",
    "created": LONG_AGO, "expires": LONG_AGO, "begun": LONG_AGO, "bytes": 1, "objects": 1, "removed": True, "sealed": 1,
    "tags": {"a": "1"}, "rules": RULES, "versioning": "suspended", "encrypted": True, "change": "a change",
    "issuer": "https://id.invalid", "audiences": [], "redirect_urls": [], "client_id": "", "has_secret": False, "label": "",
    "tenant": "box", "built_in": False, "policies": [], "allowed": True, "reason": "it may", "statements": [],
    "outcomes": [{"outcome": "missing", "why": "", "wants_content": False, "replaces": False}],
    "due": [], "policy": '{"Statement": []}',
    "members": [{"url": "http://one.invalid", "s3_url": "http://one.invalid", "alive": True}],
}  # fmt: skip
LISTS = {
    "buckets": [RECORD | {"name": name} for name in ("box", "bucket", "crate")],
    "objects": [OBJECT, OBJECT | {"key": "folder/sub/c"}],
    "versions": [OBJECT | one for one in ({"marker": True}, {"version": "2"}, {"version": "null"}, {"key": "folder/sub/c"})],
    "events": [],
    "providers": [RECORD | {"rules": [], "label": "", "problems": []}],
    "policies": [RECORD], "groups": [RECORD | {"members": ["ann"]}],
} | {name: [RECORD] for name in ("users", "tenants", "keys", "targets", "shares", "uploads")}  # fmt: skip
BACKUP = dict.fromkeys(Backup.__annotations__, 0) | dict.fromkeys(("copied_up_to", "as_of"), LONG_AGO) | {
    "name": "box", "to": "/disk", "state": "complete", "buckets": [], "left_out": [],
    "notes": [],
    "check": dict.fromkeys(BackupCheck.__annotations__, 0) | {"asked": LONG_AGO, "ended": LONG_AGO},
}  # fmt: skip
MOVE = (
    {"id": "1", "bucket": "box", "to_bucket": "bucket", "state": "done", "complete": True}
    | dict.fromkeys(("files", "bytes", "backup_bytes", "total", "moved", "left", "was_public"), 0)
    | {"moves": [], "steps": [], "problems": [], "reason": None, "locked": None}
)
PLACE = SimpleNamespace(name="peer-1", directory=Path())
PLAN = SimpleNamespace(
    name="box", into="box", amount=SimpleNamespace(objects=1, size=1, whole=True), exists=False, problem=""
)
RING = SimpleNamespace(generation=1, number=1, members=[], code=None)
OVERRIDE = SimpleNamespace(old=RING, new=RING, lost=[], total=1, in_doubt=0, gone=0)
RESULT = SimpleNamespace(ok=True, lines=["a story"])
IDENTITIES = {"peer.services.backup.target.ciphers.for_identities": "identities"}
HANDED_TO: dict[str, dict[str, Any]] = {
    "setup": {"os.geteuid": 0, "_set_up": 0, "_invite": 0, "for_identities": None},
    "peer": {"peer.runtime.run.run_peer": None, "need_key": None},
    "serve": {"peer.runtime.machine.supervisor.serve": 0, "startup_spec": None},
    "init": {"peer.runtime.bootstrap.found_once": ""},
    "doctor": {"owner_of": 1, "need_key": None, "tools.cli.cluster.probes.of_address": ([], True)}
    | {f"peer.runtime.examine.{name}": () for name in ("machine", "directory_and_ports", "other_peers")},
    "dev": {"tools.dev.run.run": None},
    "dev corrupt": {"load": SimpleNamespace(place=lambda name: PLACE), "flip_bits": 1},
    "demo": {"_layout": None, "Guide": Stopped},
    "top": {"tui.source.Live": None, "tui.source.Recorded": None, "_run": Stopped},
    "status": {"tools.cli.cluster.watch.Changes": SimpleNamespace(apply=lambda *_: [], tick=lambda _: [])},
    "events": {"asyncio.timeout": nullcontext()},
    "trace": {"time.sleep": Stopped},
    "import": {
        "tools.importing.plan.buckets_of": ["box"],
        "tools.importing.plan.need_another": None, "tools.importing.plan.plan": [PLAN], "time.sleep": Stopped,
        "Import": SimpleNamespace(close=lambda: None, run=lambda *_: 0, look=lambda *_: False),
        "tools.importing.minio_export.read_export": "export",
        "tools.importing.users.UserImport.run": [],
    },
    "backup restore": {
        "open_source": SimpleNamespace(close=int, open=print, address="/disk"), **IDENTITIES,
        "tools.restoring.repairing.repair_damaged": 0,
        "tools.restoring.command.RestoreCommand": SimpleNamespace(
            prepare=print, run=lambda client, *given: print(given, client.backups())
        ),
    },
    **{name: {
        "tools.cli.backup.restore.open_source": SimpleNamespace(close=int, address="/disk"), **IDENTITIES,
        "tools.restoring.offline.browsing.ListCommand": SimpleNamespace(
            list_buckets=print, list_objects=lambda *given, **how: print(given, how)
        ),
        "tools.restoring.offline.fetching.GetCommand": SimpleNamespace(
            resolve=lambda *given: SimpleNamespace(folder=given), get_folder=lambda *given, **named: print(given, named)
        ),
    } for name in ("backup ls", "backup get")},
    "backup check": {
        "tools.cli.backup.restore.open_source": SimpleNamespace(close=int), **IDENTITIES,
        "tools.restoring.offline.verifying.CheckCommand": SimpleNamespace(run=print),
    },
    "recover export": {"Export": nullcontext(SimpleNamespace(objects=list, problems=[], peers=1))},
    "recover epoch": {"plan": OVERRIDE, "write": None},
    "recover root": {
        "peer.runtime.settings.is_initialised": True, "new_root_key": ("new", "secret"),
        "tools.clikit.local_peer.local_client": nullcontext(SimpleNamespace(members=list, set_root_key=lambda *_: 0)),
    },
    "key root": {"new_root_key": ("new", "secret")},
    "login": {"tools.cli.admin.login_sso.sign_in": "token"},
    "bench": {"tools.lab.bench.run.run": Stopped},
    "chaos": {"Run": Stopped, "measure": ([], [])},
    "sim gossip": {"measure": Stopped, "stalls": "", "_host_lines": Stopped},
    "sim ring": {"measure": Stopped, "space_rows": Stopped},
    "sim ring-churn": {
        "ChurnRun": SimpleNamespace(loop=None, run=lambda: RESULT), "VirtualHours": nullcontext(), "summary": "",
    },
    "sim registers": dict.fromkeys(("run_seed", "run_seeds", "_is_caught", "_print_all"), Stopped),
    "sim objects": dict.fromkeys(("_run_with_progress", "run_seeds"), Stopped),
    "sim founding": dict.fromkeys(("run_machine_seed", "run_seeds", "_is_caught", "_print_all"), Stopped),
    "sim backup": dict.fromkeys(("run_backup_seed", "run_seeds", "_is_caught", "_print_all"), Stopped),
    "sim versions": dict.fromkeys(("run_version_seed", "run_seeds", "_is_caught", "_print_all"), Stopped),
}  # fmt: skip
"""What commands call instead of starting peers, a screen or a simulation, and its result. A name without a dot is one in the
command's module."""


def commands(group: click.Group = cli, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Every command that can be run, with its words."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        if not isinstance(command, click.Group) or name == "dev":
            yield f"{path}{name}", command
        if isinstance(command, click.Group):
            yield from commands(command, f"{path}{name} ")


class Seen(NamedTuple):
    """What a command line did. `code` is None if it was stopped."""

    code: int | None
    did: tuple[str, ...]
    out: str
    err: str
    files: tuple[tuple[str, bytes], ...]


class Terminal(io.TextIOWrapper):
    def isatty(self) -> bool:
        return True


class OptionWorld:
    """Runs the lines of the command `name` in `home`. Each finds the same files, and a user who agrees to everything."""

    def __init__(self, name: str, command: click.Command, home: Path, patch: pytest.MonkeyPatch) -> None:
        self._name, self._home, self._patch = name, home, patch
        self._did: list[str] = []
        self._seen: dict[str, Seen] = {}
        for variable in [variable for variable in os.environ if variable.startswith("ATOLL_")]:
            patch.delenv(variable)
        patch.setenv("ATOLL_CONFIG_HOME", str(home))
        patch.setenv("ATOLL_SECRET_KEY", "secret")
        patch.setenv("HOME", str(home))
        patch.chdir(home)
        self._reset()
        (home / "empty").mkdir()
        (home / "tree" / "link").symlink_to("../secret")
        self._start = self._files()
        self._replace_clients()
        self._replace_work(inspect.unwrap(command.callback or run).__module__)

    def see(self, line: str) -> Seen:
        """The same as `run`, but each line runs only once."""
        if line not in self._seen:
            self._seen[line] = self.run(line)
        return self._seen[line]

    def run(self, line: str, environment: Mapping[str, str] | None = None) -> Seen:
        self._did = []
        out, err = io.BytesIO(), io.BytesIO()
        screen = Terminal if self._name in ("top", "demo") else io.TextIOWrapper
        with pytest.MonkeyPatch.context() as patch:
            for variable, value in (environment or {}).items():
                patch.setenv(variable, value)
            patch.setattr(sys, "stdin", Terminal(io.BytesIO()))
            patch.setattr(sys, "stdout", screen(out, write_through=True))
            patch.setattr(sys, "stderr", io.TextIOWrapper(err, write_through=True))
            try:
                code: int | None = run(shlex.split(line))
            except Stopped:
                code = None
            texts = _steady(out.getvalue().decode()), _steady(err.getvalue().decode())
        changed = tuple(sorted(self._files().items() ^ self._start.items()))
        if changed:
            self._reset()
        return Seen(code, tuple(sorted(map(_steady, self._did))), *texts, changed)

    def _files(self) -> dict[str, bytes]:
        paths = [Path(folder, name) for folder, _, names in os.walk(".") for name in names]
        return {str(path): _steady(path.read_text()).encode() for path in paths if not path.is_symlink()}

    def _reset(self) -> None:
        for name in self._files().keys() - FILES.keys():
            Path(name).unlink()
        for name, text in FILES.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
            Path(name).chmod(0o600)
            os.utime(name, (1_577_836_800, 1_577_836_800))  # LONG_AGO

    def _note(self, *what: Any) -> None:
        self._did.append(repr(what))

    def _noting(self, result: Any = None) -> Callable[..., Any]:
        def note(*arguments: Any, **named: Any) -> Any:
            self._note([*map(_plain, arguments)], named)
            if result is Stopped:
                raise Stopped
            return result

        return note

    def _note_client(self, client: Any, *what: Any) -> None:
        core = client._core
        self._note(core.book.urls(), core.book.pinned, core._authorization, core._patience_s, *what)

    def _replace_clients(self) -> None:
        def answer(client: Client, call: Call[Any], body: Any = None, *_: Any, **__: Any) -> Any:
            request = call.request
            headers = {name: value for name, value in request.headers.items() if "Operation" not in name}
            sent = request.body and re.sub(
                rb"(?s)(Operation.)[0-9a-f]{16}", rb"\1", request.body
            )  # in a batch
            self._note_client(client, request.method, request.path, headers, sent)
            found = _answer(request.path, request.body)
            if body is not None:
                found |= {"size": sum(map(len, body.blocks())), "etag": body.hasher.etag()}
            return call.parse(
                call.ok[0],
                {TAGS: "", "last-modified": "Wed, 01 Jan 2020 00:00:00 GMT"},
                json.dumps(found).encode(),
            )

        def get(client: Client, *arguments: Any, **named: Any) -> Any:
            self._note_client(client, arguments, named)
            return _Download()

        async def events(client: AsyncClient, types: Any) -> AsyncIterator[Event]:
            self._note(client._core.book.urls(), client._core._authorization, types)
            yield Event("cluster", tui_canned.cluster())

        def pool(workers: int, *_: Any, **__: Any) -> ThreadPoolExecutor:
            self._note("workers", workers)
            return ThreadPoolExecutor(1)

        put = Client.put
        patch = self._patch.setattr
        patch("atoll.client.network.connections.Connections.limit", lambda _, limit: self._note(limit))
        for target in ("socket.socket.connect", "socket.socket.connect_ex", "socket.getaddrinfo"):
            patch(target, _no_network)
        patch(places, "Place", self._noting())
        patch(Client, "_run", answer)
        patch(Client, "_learn", lambda *_, **__: None)
        patch("tools.clikit.session.endpoints_of", lambda profile: profile.endpoints)
        patch(Client, "get", get)
        patch(
            Client, "put", lambda *arguments, **named: self._note(named["resume"]) or put(*arguments, **named)
        )
        patch(AsyncClient, "events", events)
        patch(Profile, "tls_context", lambda profile: self._note(profile.ca_file))
        patch("atoll.client.trust.trust", self._noting())
        patch("atoll.client.trust.fetch_authority", self._noting(b"authority"))
        patch("tools.clikit.parallel.ThreadPoolExecutor", pool)
        patch("tools.clikit.output.print_table", self._noting())  # drawing it is slow
        patch(click, "confirm", self._noting(True))
        patch(click, "prompt", self._noting("peer-2"))

    def _replace_work(self, module: str) -> None:
        self._patch.setattr(PeerConfig, "__post_init__", lambda _: None)  # so that any value will do
        for target, result in HANDED_TO.get(self._name, {}).items():
            self._patch.setattr(target if "." in target else f"{module}.{target}", self._noting(result))


def _plain(value: Any) -> Any:
    """A value with the secrets that its text would hide: those of a peer, and the keys that `top` hands on."""
    if isinstance(value, PeerConfig | MachineConfig):
        return [getattr(value, one.name) for one in fields(value)]
    return value() if inspect.isfunction(value) and not inspect.signature(value).parameters else value


def _no_network(*address: Any, **_: Any) -> None:
    pytest.fail(f"a command uses the network: {address}")


class _Download(io.BytesIO):
    length = 1
    info = SimpleNamespace(metadata={}, modified=datetime.fromisoformat(LONG_AGO))

    def on_progress(self, tell: Any) -> None:
        pass

    def write_to(self, file: Any) -> None:
        file.write(b"x")


def _answer(path: str, body: bytes | None) -> dict[str, Any]:
    if path.startswith("/v1/moves"):
        return MOVE
    if path.startswith("/v1/cluster/damaged"):
        return {"objects": [OBJECT | {"bucket": "box", "found": LONG_AGO}]}
    route = path.partition("?")[0]
    last = route.rpartition("/")[2]
    if route == "/v1/buckets/mixed/objects":
        return {"objects": MIXED}
    if last == "delete":
        return {"results": json.loads(body or b"")["objects"]}
    if route.startswith("/v1/backups"):
        return BACKUP | {"backups": [BACKUP]}
    if route.startswith("/v1/groups/"):
        return RECORD | {"members": []}
    if last == "trace":
        line = {"time": LONG_AGO, "peer": "peer-1", "request_id": "1", "status": 200}
        return {"requests": [line], "dropped": 0, "interrupted": [], "failed": [], "next": "1"}
    if last == "moves":
        return {"shares": []}
    if last == "views":
        return with_opinion([], [])
    if last in ("workers", "epochs"):
        return {last: [], "members": []}
    if last == "rewind":
        return {"as_of": LONG_AGO, "changes": [RECORD | {"change": "returns"}]}
    if last == "locked":
        return RECORD | {"lock": {"mode": "governance", "days": 1, "years": 0}}
    if last == "lookup":
        return {"partition": 1, "owners": [tui_canned.node(1)]}
    if route.startswith("/v1/cluster/nodes/") and route.count("/") > 4:
        return RECORD
    if route == "/v1/cluster/key/rotate":
        return {"key": "0f", "new": True, "away": [], "resealed": 1, "unreadable": 0, "next": None}
    if route.startswith("/v1/cluster/ring"):
        ring = tui_canned.ring()
        return ring | {"epoch": {"generation": 1, "number": 3, "kind": "joint"}, "before": ring["owners"]}
    if route.startswith("/v1/cluster"):
        return tui_canned.node(1) | tui_canned.cluster() | {"sealed": 1, "redundancy": {"message": ""}}
    return RECORD | ({last: LISTS[last]} if last in LISTS else {"events": []})


def _steady(text: str) -> str:
    """The text without what differs between two runs: durations, addresses of objects, temporary names, the time."""

    def hours_from_now(found: re.Match[str]) -> str:
        moment = datetime.fromisoformat(re.sub("%3A", ":", found[0])).replace(tzinfo=UTC)
        return f"{round((moment - datetime.now(UTC)).total_seconds() / 3600)} h"

    text = re.sub(r"(?!2020)20\d\d-\d\d-\d\dT\d\d(:|%3A)\d\d(:|%3A)\d\d(\.\d+)?", hours_from_now, text)
    text = re.sub(r"i[ns] [\d.,]+ s\b( \(.*?/s\))?|0x[0-9a-f]+|atoll-(chaos|demo)-\w+", "", text)
    text = re.sub(r'"at":[\d.]+|(?m:^ +\d+\.\d )', "", text)  # of events
    return "\n".join(sorted(text.splitlines()))
