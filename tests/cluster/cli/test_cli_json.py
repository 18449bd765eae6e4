"""Goal: for every command, `-o json` has all that the table shows.

Each line of a tour runs twice. The second run, with `-o json`, gets the answers of the first, so both describe the same
moment and the same change. `tests/support/cli/facts.py` compares them.
"""

import inspect
import json
import shlex
import shutil
import socket
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from atoll.client.protocol.calls import Call
from atoll.client.protocol.wire import Repeat
from atoll.client.sync import Client
from atoll.errors import AtollError
from peer.base.rootkey import new_root_key
from tests.support.accounts.provider import Provider
from tests.support.backup.drills import BriskWorld
from tests.support.cli.facts import gaps, wording_of
from tests.support.cli.option_world import commands
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld

EXCUSED = {
    "cat completion setup serve init top demo dev sim": "has no JSON form, and says so",
    "bench chaos": "belongs to the laboratory, whose output is not public",
    "events": "follows a stream, whose events are the JSON",
}
TRANSFERS = ("put", "get", "cp", "sync", "import", "backup restore")
"""They really run twice, as their requests come in no fixed order."""
WORDING = {
    "status": "tools.cli.cluster.text",
    "ring": "tools.cli.cluster.text",
    "bucket": "tools.cli.data.lifecycle_words",
    "backup": "tools.cli.backup.text tools.restoring.offline.verifying",
}
"""Further modules that have a command's words."""
FIELDS = dict.fromkeys(("bucket", "group", "provider", "target", "tenant", "user", "backup"), "name") | {
    "about": "filter", "allows": "grants", "backup": "name from", "checked": "read_keys", "does": "expire",
    "e-mail": "email", "encrypted": "recipient", "epoch": "generation", "for": "tenant", "from": "network",
    "keeps": "keep_s", "last seen": "last_heard_s", "limit": "max_bytes", "link": "url", "master key": "master",
    "meta colour": "metadata", "meta mode": "metadata", "meta mtime": "metadata", "most/s": "per_second",
    "moved": "bytes", "not whole": "lost", "older objects": "checked", "on": "enabled", "opens": "bucket", "peer": "node",
    "progress": "part", "ring": "generation", "signs in with": "password", "size": "bytes", "state": "exists",
    "to copy": "bytes", "to do": "remedy", "what": "kind", "what happened": "text", "works until": "expires",
    "old": "old_bytes", "unfinished": "part_bytes", "cluster key": "key", "sealed again": "resealed",
    "policies": "groups", "to": "nodes", "stored as": "standing", "where": "copies", "peers": "nodes",
    "copying": "waiting", "deletions": "waiting", "checking": "check", "up to": "copied_up_to",
}  # fmt: skip
"""The fields that a title may stand for, if it does not name them."""


class Tour:
    """Runs command lines, and collects what their JSON lacks."""

    def __init__(self, atoll: Atoll, patch: pytest.MonkeyPatch) -> None:
        self.lacking: list[str] = []
        self.visited: set[str] = set()
        self._atoll = atoll
        self._commands = dict(commands())
        self._answers: dict[tuple[str, str], deque[Any]] = defaultdict(deque)
        self._replays = False
        self._send = Client._run
        patch.setattr(Client, "_run", lambda *arguments, **named: self._answer(*arguments, **named))

    def __call__(
        self,
        line: str,
        *,
        exits: Sequence[int] = (0,),
        terminal: bool = False,
        between: Callable[[], object] = int,
    ) -> Any:
        """Judge a line, and return its JSON. `between` undoes what the first run has changed outside the cluster."""
        words = shlex.split(line)
        name = " ".join(words[:2]) if " ".join(words[:2]) in self._commands else words[0]
        self.visited.add(name)
        self._answers.clear()
        table = self._atoll(*words, "--yes", on_terminal=terminal)
        assert table.code in exits, f"{line}: {table.err}"
        between()
        with pytest.MonkeyPatch.context() as patch:
            if name not in TRANSFERS:
                patch.setattr(self, "_replays", True)
                patch.setattr(time, "sleep", lambda _: None)  # between polls
            ran = self._atoll(*words, "--yes", "-o", "json")
        assert ran.code == table.code, f"{line}: {ran.err}"
        own = inspect.unwrap(self._commands[name].callback or print).__module__
        modules = [own, *WORDING.get(words[0], "").split()]
        wording = {word for module in modules for word in wording_of(module)}
        if name == "trace":  # a stream, with a document on each line
            document: Any = [json.loads(entry) for entry in ran.lines]
        else:
            document = None if ran.code and not ran.raw else ran.json
        found = gaps(table.out, document, wording, FIELDS)
        self.lacking += [f"{line}: {gap}" for gap in dict.fromkeys(found)]
        return document

    def each(self, lines: str) -> None:
        for line in lines.strip().splitlines():
            self(line.strip())

    def run(self, line: str) -> None:
        """Run a line once, without judging it."""
        ran = self._atoll(*shlex.split(line), "--yes")
        assert ran.code == 0, f"{line}: {ran.err}"

    def _answer(self, client: Client, call: Call[Any], body: Any = None, *more: Any, **named: Any) -> Any:
        if body is not None or call.request.repeat is Repeat.ONCE:  # the latter comes here again, in steps
            return self._send(client, call, body, *more, **named)
        answers = self._answers[call.request.method, call.request.path]
        if self._replays and answers:
            answer = answers.popleft() if len(answers) > 1 else answers[0]
            if isinstance(answer, AtollError):
                raise answer
            return call.parse(*answer)
        if self._replays:
            return self._send(client, call, body, *more, **named)
        try:
            answer = self._send(client, replace(call, parse=lambda *raw: raw), body, *more, **named)
        except AtollError as error:
            answers.append(error)
            raise
        answers.append(answer)
        return call.parse(*answer)


FILES = {
    "tree/quince.txt": "q" * 1500,
    "tree/sub/medlar.bin": "m" * 300_000,
    "more/sloe.txt": "s" * 77,
    "password": "a long enough password",
    "rules.json": '{"rules": [{"id": "tidy", "filter": {"prefix": "logs/"}, "expire": {"days": 37}}]}',
    "cors.json": '{"CORSRules": [{"AllowedOrigins": ["https://app.invalid"], "AllowedMethods": ["GET"]}]}',
    "policy.json": '{"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::orchard/*"}]}',
    "wishes.toml": '[tenants.guild]\nquota = "3GB"',
}


@pytest.fixture(autouse=True)
def in_utc() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


TABLE = """\
CREATED               OBJECTS     SIZE  LOCKED  NAME
2027-01-02 03:04:05Z    1,200  1.5 KiB  yes     plums
2027-01-02 03:04:06Z        7     77 B  no      pears
"""
RECORDS: list[dict[str, Any]] = [
    {"created": "2027-01-02T03:04:05.6Z", "objects": 1200, "bytes": 1536, "locked": True, "name": "plums"},
    {"created": "2027-01-02T03:04:06.7Z", "objects": 7, "bytes": 77, "locked": False, "name": "pears"},
]


@pytest.mark.parametrize("field", RECORDS[0])
def test_the_judge_notices_a_field_that_is_missing_or_in_the_wrong_record(field: str) -> None:
    assert not gaps(TABLE, RECORDS, fields=FIELDS)
    assert gaps(TABLE, [{name: row[name] for name in row.keys() - {field}} for row in RECORDS], fields=FIELDS)
    swapped = [row | {field: other[field]} for row, other in zip(RECORDS, RECORDS[::-1], strict=True)]
    assert (
        gaps(TABLE, swapped, fields=FIELDS) or field == "locked"
    )  # of "yes" and "no", only the title is judged


def test_the_json_of_every_command_has_all_that_its_table_shows(
    atoll: Atoll, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    monkeypatch.setenv("ATOLL_ENCRYPTION_KEY", master := "ab" * 32)
    (cluster_key := tmp_path / "cluster.key").touch(0o600)
    cluster_key.write_text("cd" * 32)
    environment = {"ATOLL_ENCRYPTION_KEY": master, "ATOLL_CLUSTER_KEY_FILE": str(cluster_key)}
    with BriskWorld(tmp_path / "cluster", 4, environment=environment) as world:
        atoll.use_real(world, 0)
        tour = Tour(atoll, monkeypatch)
        for part in (_objects, _settings, _accounts, _backups, _this_machine, _cluster, _last_resorts):
            part(tour, world, monkeypatch)
    assert not tour.lacking, "\n".join(tour.lacking)
    excused = {name for names in EXCUSED for name in names.split()}
    everything = {name for name, _ in commands()}
    assert {name for name in everything if name.split()[0] not in excused} == tour.visited
    assert excused <= {name.split()[0] for name in everything}


def _objects(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    tour.each("""
        encryption off
        mb orchard
        mb cellar
        bucket versioning orchard --enable
        put -r tree orchard/
        put more/sloe.txt orchard/sloe.txt --meta colour=blue --tag ripe=late --header Cache-Control:no-cache
    """)
    moment = datetime.now(UTC).isoformat()
    assert world.call("POST", "/v1/buckets/orchard/uploads/unfinished.bin").status < 300
    tour.each(f"""
        cp orchard/sloe.txt orchard/copy.txt
        cp -r orchard/ cellar/
        mv orchard/copy.txt orchard/moved.txt
        mv -r cellar/sub cellar/shelf
        tag orchard/sloe.txt taste=sour
        stat orchard
        stat orchard/sloe.txt
        rm orchard/sloe.txt
        versions -r orchard
        versions orchard/sloe.txt
        rewind orchard --to {moment} --dry-run
        restore orchard/sloe.txt
        rewind orchard --to {moment}
        ls
        ls orchard
        ls -r orchard
        du
        du orchard --depth 1
        find orchard --name *.txt
        uploads orchard
        get orchard/sloe.txt fetched.txt
        get -r orchard fetched
        sync ./more cellar --delete --dry-run
        sync ./more cellar/more
    """)
    tour("usage", terminal=True)
    tour.each("""
        uploads orchard --abort
        rm -r cellar --versions
        rb cellar
    """)
    Path("keys.json").write_text(
        json.dumps(dict(zip(("access_key", "secret_key"), world.credentials, strict=True)))
    )
    source = f"--from {world.place(0).s3_url} --from-credentials-file keys.json"
    tour(f"import orchard imported {source} --dry-run")


def _settings(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    tour.each("""
        mb pantry
        bucket set pantry --title Larder --quota 7GB --quota-objects 4321 --compress
        stat pantry
        bucket lifecycle pantry --set rules.json
        bucket lifecycle pantry
        bucket cors pantry --set cors.json
        bucket cors pantry
        bucket policy pantry --public open/
        bucket policy pantry
        bucket setting pantry cors
        bucket website pantry --publish --index front.html --error oops.html
        bucket versioning pantry --enable
        bucket lock pantry --enable --mode governance --days 19
        encryption on
        encryption status
        encryption rotate
    """)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        tour(f"target create hooks http://127.0.0.1:{refusing.getsockname()[1]}/in --local")
        tour("target test hooks", exits=(5,))
        tour.each("""
            target list
            bucket notify pantry --to hooks --events put --prefix jars/ --suffix .jam
            bucket notify pantry
            bucket notify pantry --remove
            target delete hooks
        """)


def _accounts(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    tour.each("""
        apply wishes.toml --dry-run
        apply wishes.toml
        tenant create crew --quota 5GB
        tenant set crew --quota-objects 1234
        tenant show crew
        tenant list
        policy set readers policy.json --tenant crew
        policy show readers --tenant crew
        policy list --tenant crew
        group set pickers --policy readers --tenant crew
        group list --tenant crew
        user create ann --tenant crew --email ann@example.invalid --password-file password --group pickers
        user create bob --role operator --password-file password
        user set ann --quota 2GB --policy readers
        user passwd ann --password-file password
        user disable ann
        user enable ann
        user show ann
        user list
        user link ann
        usage --all
        mb wiki --key
        mb wiki --key
        bucket set pantry --tenant crew
        ls
        ls --all
        du
        du --all
        bucket set pantry --tenant operators
    """)
    narrow = tour("key create --user bob --label nightly --for 30d --read orchard/sub/ --write pantry")
    Path("narrow.json").write_text(json.dumps(narrow))
    key = narrow["access_key"]
    tour(f"key check {key} GetObject orchard/sub/medlar.bin")
    Path("bob.json").write_text(json.dumps(tour("key create --user bob")))
    tour("mb attic --credentials-file bob.json")  # the audit log names the key
    tour("mb denied --credentials-file narrow.json", exits=(4,))
    assert tour("trace --errors --for 0")
    link = tour("share create orchard/sloe.txt --for 3d --downloads 17")["id"]
    with Provider() as provider:
        details = "--client-id shed --label Office --local --rule group=staff,tenant=crew"
        tour(f"provider set sso --issuer {provider.issuer} {details}")
        tour("provider list")
        tour("provider delete sso")
    tour.each(f"""
        key list --all
        key revoke {key}
        share create orchard/sub/ --with ann
        share list
        share revoke {link}
        audit
        user delete ann
        group delete pickers --tenant crew
        policy delete readers --tenant crew
        tenant delete crew
    """)


def _backups(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    Path("usb").mkdir()
    place = Path("usb").absolute()
    tour(f"backup add offsite orchard --to {place} --plain --keep 45d")
    tour("backup status --wait", exits=(7,))  # it leaves out the accounts' secrets
    tour.each(f"""
        backup list
        backup check offsite
        backup ls --from {place}
        backup ls orchard -r --from {place}
        backup check --from {place} --all
        backup ls orchard/sloe.txt --from {place}
        backup get orchard/sloe.txt saved.txt --from {place}
        backup restore orchard --into restored --from {place} --dry-run
        backup restore orchard --into restored --from {place}
        backup remove offsite
    """)


def _this_machine(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    add = f"profile add spare --endpoint {world.api_url()} --credentials-file keys.json"
    login = "login bob --profile spare --password-file password"
    tour(add)
    tour(login)
    tour("profile list")
    tour("logout --profile spare", between=lambda: tour.run(login))
    tour("profile remove spare", between=lambda: tour.run(add))
    tour.each("""
        profile use real
        env
        version
        peer --data unused --found --print-config
    """)
    doctor = import_module("tools.cli.cluster.doctor")
    examine, findings = doctor._findings, list[Any]()

    def examine_once(options: dict[str, Any]) -> list[Any]:  # what it measures is never the same twice
        findings[:] = findings or examine(options)
        return findings

    patch.setattr(doctor, "_findings", examine_once)
    tour("doctor", exits=(0, 10, 11))


def _cluster(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    Path("cluster.key").write_text(f"{'ef' * 32}\n{'cd' * 32}\n")
    tour("ring rotate-key --plan")
    tour("health", exits=(0, 10))
    tour("status", terminal=True)
    # While repair is paused, a change of the ring cannot end before it is aborted.
    tour.each("""
        status
        status --plain
        cluster show
        node list
        node show peer-2
        node set peer-2 --capacity 9GB --plan
        node drain peer-2 --plan
        node undrain peer-2 --plan
        node remove peer-2 --plan
        repair start scrub
        repair throttle scrub 250
        repair throttle 37MB
        repair damaged
        repair pause
        repair status
        ring upgrade --plan
        ring set-code 2+1 --plan
        ring show
        ring set-replicas 2 --plan
        ring set-replicas 2
        ring abort
        repair resume
        ring history
    """)
    world.set_code("2+1")
    tour.each("""
        put tree/sub/medlar.bin orchard/coded.bin
        ring show
        ring show --partitions
        ring lookup orchard/coded.bin
    """)


def _last_resorts(tour: Tour, world: ClusterWorld, patch: pytest.MonkeyPatch) -> None:
    data = world.place(0).directory
    tour(f"key root --show {data}")
    patch.setattr("tools.cli.admin.root_key.new_root_key", cache(new_root_key))
    tour("key root --replace")
    tour(f"recover root --data {data}")
    world.kill_all()
    tour(f"recover epoch --data {data} --lost peer-2 --lost peer-3 --lost peer-4", exits=(6,))
    tour(f"recover export exported --data {data}", exits=(0, 7), between=lambda: shutil.rmtree("exported"))
