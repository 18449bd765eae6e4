"""Goal: options, profiles, views of the cluster, exit codes and start-up of the command line work as documented."""

import importlib.metadata
import json
import os
import stat
import subprocess
import sys
import tomllib
from unittest.mock import Mock

import click
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll import __version__
from atoll.client.sync import Client
from atoll.errors import Invalid, NotFound, Unavailable
from tests import ROOT
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, Upload, with_box
from tests.support.cli.runner import Atoll, started_peers
from tests.support.effort import examples
from tools.cli import root
from tools.clikit import profiles
from tools.clikit.exits import remedy
from tools.clikit.localtree import Shadows, Unmappable, parts_of
from tools.clikit.parallel import HOPELESS, Tally

cluster = pytest.fixture(with_box)


def test_version_and_help_import_no_heavy_modules() -> None:
    """Goal: `version` and `ls --help` import neither asyncio, aiohttp, textual nor other commands, so they start fast."""
    heavy = [
        "importlib.metadata",
        "aiohttp",
        "asyncio",
        "textual",
        "rich.progress",
        "tools.dev.command",
        "tools.lab.bench",
        "tools.cli.data.put",
    ]
    script = (
        "import sys; from tools.cli.root import run; code = run(sys.argv[1:])\n"
        f"assert code == 0; print([name for name in {heavy} if name in sys.modules], file=sys.stderr)"
    )
    for command in (["version"], ["version", "--help"], ["ls", "--help"]):
        ran = subprocess.run(
            [sys.executable, "-c", script, *command], capture_output=True, text=True, timeout=60
        )
        assert ran.stderr.strip() == "[]", ran.stderr


def test_the_collector_rests_during_imports_and_at_the_exit_but_not_while_a_command_runs() -> None:
    script = """
import atexit, gc, sys
from atoll.__main__ import main

def note(event, arguments):
    if event == "import" and arguments[0] in ("click", "atoll.client.sync"):
        print("importing", gc.isenabled(), file=sys.stderr)

class Output:
    def write(self, text):
        states.add((gc.isenabled(), gc.get_threshold() == thresholds, gc.get_freeze_count() > frozen))
        while_running.append(gc.get_freeze_count())
    def flush(self):
        pass

states, thresholds, frozen, sys.stdout = set(), gc.get_threshold(), gc.get_freeze_count(), Output()
while_running = []
sys.addaudithook(note)
atexit.register(lambda: print("running", *states, "exit", gc.get_freeze_count() > max(while_running), file=sys.stderr))
main()
"""
    ran = subprocess.run(
        [sys.executable, "-c", script, "ls", "--help"], capture_output=True, text=True, timeout=60
    )
    assert ran.stderr.splitlines() == ["importing False"] * 2 + ["running (True, True, True) exit True"]


def test_the_version_number_is_defined_in_one_place() -> None:
    """Goal: package, metadata and `atoll version` take the version from one place."""
    told = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert "version" in told["project"]["dynamic"] and "version" not in told["project"]
    assert told["tool"]["hatch"]["version"] == {"path": "atoll/__init__.py"}
    assert importlib.metadata.version("atoll") == __version__, "install it again: pip install -e ."


def test_commands_load_with_help_config_and_a_variable_for_each_option() -> None:
    """Goal: all documented commands exist, and each has a help text, --config, and an ATOLL_ variable for every option."""
    context = click.Context(root.cli, info_name="atoll")
    promised = {
        "peer",
        "dev",
        "status",
        "health",
        "mb",
        "rb",
        "ls",
        "put",
        "get",
        "cat",
        "stat",
        "rm",
        "node",
    }
    promised |= {"ring", "cluster", "bench", "sim", "top", "completion", "version"}
    assert promised <= set(root.cli.list_commands(context))
    for name, target in root.COMMANDS.items():
        if not target.startswith(("tools.cli.", "tools.serve.")):
            continue
        command = root.cli.get_command(context, name)
        assert command is not None and (command.help or "").strip()
        for param in command.params:
            if isinstance(param, click.Option):
                long = next(option for option in param.opts if option.startswith("--"))
                name = {"--version": "--object-version"}.get(
                    long, long
                )  # ATOLL_VERSION is often set for other purposes
                variable = name[2:].upper().replace("-", "_")
                assert param.envvar in (f"ATOLL_{variable}", f"ATOLL_{command.name.upper()}_{variable}")
        assert any(param.name == "config" for param in command.params)


def test_a_missing_or_misspelt_command_is_named_and_wrong_usage_exits_with_2(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the error says if a command is not installed, and suggests a name for a misspelt one. Wrong usage exits with
    2."""
    monkeypatch.setitem(root.COMMANDS, "bench", "tools.no_such_module:bench")
    lacking = atoll("bench")
    assert lacking.code == 1 and "lacks the command `bench`" in lacking.err
    unknown = atoll("statsu")
    assert unknown.code == 2 and "status" in unknown.err
    assert atoll("ls", "--frobnicate").code == 2
    assert atoll("ls", "-o", "xml").code == 2
    assert (
        atoll("version", "-o", "json").json["version"]
        == atoll("version", "-o", "name").out.strip()
        == __version__
    )
    for shell in ("bash", "zsh", "fish"):
        assert "_ATOLL_COMPLETE" in atoll("completion", shell).out


@pytest.mark.slow
def test_sim_without_a_subcommand_runs_the_register_simulator(atoll: Atoll) -> None:
    """Goal: `atoll sim` takes the options of `atoll sim registers`. Options between `sim` and the name of a simulator are
    refused, and the message says where they belong."""
    short = ("--seeds", "1", "--jobs", "1")
    plain = atoll("sim", *short)
    assert plain.code == 0 and "1 seeds, " in plain.out and "every promise held" in plain.out
    named = atoll("sim", "registers", *short)
    assert named.lines[:-2] == plain.lines[:-2]  # the last lines have the time that it took
    assert atoll("sim", "--seeds", "0").code == 2
    misplaced = atoll("sim", "--seeds", "1", "registers")
    assert misplaced.code == 2 and "atoll sim registers --seeds" in misplaced.err
    file = atoll.home / "sim.toml"
    file.write_text("[sim]\nseeds = 1\njobs = 1\n")
    assert atoll("--config", str(file), "sim").lines[:-2] == plain.lines[:-2]
    for line in ("sim ring --help", "sim --help"):
        assert atoll("--config", str(file), *line.split()).code == 0


def test_a_missing_profile_exits_with_2_and_an_unreachable_peer_with_5(atoll: Atoll, dead: str) -> None:
    """Goal: without a profile a command exits with 2 and says how to get one. If no peer answers it exits with 5."""
    lost = atoll("ls")
    assert lost.code == 2 and "atoll dev" in lost.err and "atoll profile add" in lost.err
    assert atoll("ls", "--profile", "nix").code == 2
    nobody = atoll("ls", "--endpoint", dead)
    assert nobody.code == 5 and "start a peer or give the endpoint" in nobody.err
    down = atoll("health", "--endpoint", dead)
    assert (down.code, down.out) == (11, "unavailable\n")
    assert f"no peer answers at {dead}" in down.err and "atoll profile list" in down.err
    assert "another machine" in down.err and "atoll serve" in down.err
    assert atoll("ls", "--endpoint", "gopher://x").code == 2


def test_profiles_can_be_added_selected_listed_and_removed(
    atoll: Atoll, cluster: FakeCluster, dead: str
) -> None:
    """Goal: profiles can be added, selected, listed without their secrets, and removed."""
    keys = atoll.home / "root.json"
    keys.write_text(json.dumps({"access_key": ACCESS_KEY, "secret_key": SECRET_KEY}))
    added = atoll("profile", "add", "one", "--endpoint", cluster.urls[0], "--credentials-file", str(keys))
    assert added.code == 0 and atoll("ls", "-o", "name").out == "box\n"
    atoll("profile", "add", "two", "--endpoint", dead)
    assert atoll("profile", "list", "-o", "name").lines == ["one", "two"]
    assert SECRET_KEY not in atoll("profile", "list").out
    assert atoll("ls", "--profile", "two").code == 5
    assert atoll("profile", "use", "two").code == 0 and atoll("ls").code == 5
    assert atoll("profile", "use", "nix").code == 2
    assert atoll("profile", "remove", "two").code == 0 and atoll("ls").code == 0
    assert stat.S_IMODE((atoll.home / "config.toml").stat().st_mode) == 0o600


def test_keys_come_from_options_the_environment_or_a_matching_profile(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: keys can come from a file, the environment or stdin. The keys of a profile go to another cluster's address
    only if --profile names it."""
    endpoint = ("--endpoint", cluster.urls[0])
    denied = atoll("ls", *endpoint)
    assert denied.code == 4 and "--credentials-file" in denied.err
    assert atoll("health", *endpoint).code == 0
    secret = atoll.home / "secret"
    secret.write_text(SECRET_KEY + "\n")
    key = ("--access-key", ACCESS_KEY)
    assert atoll("ls", *endpoint, *key, "--secret-key-file", str(secret)).code == 0
    assert atoll("ls", *endpoint, *key, "--secret-key-file", "-", stdin=SECRET_KEY.encode()).code == 0
    assert atoll("ls", *endpoint, *key).code == 2
    assert atoll("ls", *endpoint, *key, "--secret-key-file", str(secret) + "x").code == 2
    profiles.write_profile("other", ["http://10.0.0.9:7401"], ACCESS_KEY, SECRET_KEY, True)
    assert atoll("ls", *endpoint).code == 4
    assert atoll("ls", *endpoint, "--profile", "other").code == 0
    profiles.write_profile("same", cluster.urls[1:2], ACCESS_KEY, SECRET_KEY)
    assert atoll("ls", *endpoint).code == 0
    monkeypatch.setenv("ATOLL_ACCESS_KEY", ACCESS_KEY)
    monkeypatch.setenv("ATOLL_SECRET_KEY", "wrong")
    assert atoll("ls", *endpoint).code == 4


def test_keys_on_the_command_line_override_a_credentials_file_from_elsewhere(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: --access-key overrides a credentials file that the environment or the settings file names. With
    --credentials-file it is refused."""
    (atoll.home / "wrong.json").write_text('{"access_key": "A", "secret_key": "B"}')
    (atoll.home / "options.toml").write_text('credentials_file = "wrong.json"\n')
    monkeypatch.setenv("ATOLL_SECRET_KEY", SECRET_KEY)
    ls = ("ls", "--endpoint", cluster.urls[0], "--access-key", ACCESS_KEY)
    assert atoll(*ls, "--config", "options.toml").code == 0
    monkeypatch.setenv("ATOLL_CREDENTIALS_FILE", "wrong.json")
    assert atoll(*ls).code == 0
    assert atoll(*ls, "--credentials-file", "wrong.json").code == 2
    monkeypatch.setenv("ATOLL_ACCESS_KEY", ACCESS_KEY)
    assert atoll(*ls[:3], "--credentials-file", "wrong.json").code == atoll(*ls[:3]).code == 4


def test_an_option_overrides_its_variable_which_overrides_the_settings_file(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an option overrides its variable, and the variable overrides the settings file. An unknown key in the file is an
    error that suggests the right name."""
    atoll.use(cluster)
    file = atoll.home / "options.toml"
    file.write_text('output = "name"\n[ls]\noutput = "jsonl"\n[node.list]\noutput = "json"\n')
    config = ("--config", str(file))
    assert atoll("ls", *config).json["name"] == "box"
    assert atoll(*config, "ls").json["name"] == "box"
    assert len(atoll("node", "list", *config).json) == 3
    assert atoll("stat", "box", *config).out == "box\n"
    monkeypatch.setenv("ATOLL_OUTPUT", "name")
    assert atoll("ls", *config).out == "box\n"
    assert atoll("-o", "jsonl", "ls", *config).json["name"] == "box"
    assert atoll("-o", "jsonl", "ls", "-o", "name", *config).out == "box\n"
    monkeypatch.setenv("ATOLL_CONFIG", str(file))
    file.write_text("[ls]\nrecursiv = true\n")
    wrong = atoll("ls")
    assert wrong.code == 2 and "did you mean recursive" in wrong.err
    file.write_text("endpiont = 'x'\n")
    assert atoll("ls").code == 2
    file.write_text("[lss]\nrecursive = true\n")
    wrong = atoll("ls")
    assert wrong.code == 2 and "lss is no command; did you mean ls?" in wrong.err
    file.write_text("watch = true\nreplicas = 3\n")  # options of other commands
    assert atoll("ls").code == 0
    for text in ("not toml", "output = 'xml'"):
        file.write_text(text)
        assert atoll("ls", "--config", str(file)).code in (0, 2)
    assert atoll("ls", "--config", "missing.toml").code == 2


def test_common_options_act_alike_before_and_after_the_command_name(
    atoll: Atoll, cluster: FakeCluster, dead: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: common options work before and after the command's name. A command that cannot use one refuses it in both
    places."""
    monkeypatch.setattr("atoll.client.protocol.attempts.QUIET_PATIENCE_S", 0.0)
    started = started_peers(monkeypatch)
    atoll.use(cluster)
    nobody = ("--endpoint", dead)
    lines = "ls, status, health, node list, node show self, ring show, ring lookup box/k, cluster show"
    lines += ", mb abc, rb box, stat box/k, cat box/k, get box/k -, put - box/k, rm box/k, rm -r box/k"
    for line in lines.split(", "):
        words = line.split()
        wanted = 11 if words == ["health"] else 5
        assert atoll(*nobody, *words).code == atoll(*words, *nobody).code == wanted, line
        assert atoll("--profile", "nix", *words).code == atoll(*words, "--profile", "nix").code == 2, line
    peer = f"peer --found --data {atoll.home}/d"
    for line in (
        *["version", "completion bash", "profile list", "dev", "dev kill 1", "sim", "sim ring"],
        peer,
    ):
        ahead, behind = atoll(*nobody, *line.split()), atoll(*line.split(), *nobody)
        assert ahead.code == behind.code == 2, line
        assert "does not have the option --endpoint" in ahead.err and "No such option" in behind.err, line
    assert atoll("--yes", "--no-input", "version").code == 0
    assert not started and not (atoll.home / "d").exists() and set(cluster.buckets) == {"box"}


def test_patience_sets_how_long_a_command_retries_after_503(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: --patience and ATOLL_PATIENCE say for how long a command retries after 503. An invalid time is a usage error."""
    atoll.use(cluster)
    for peer in cluster.peers:
        peer.plan("busy-forever")

    def requests() -> list[tuple[str, str]]:
        return [seen for seen in cluster.seen if "/box/" in seen[1]]

    before = len(requests())
    assert atoll("--patience", "0", "ls", "box").code == 5
    once = len(requests()) - before
    assert once <= len(cluster.peers)
    assert atoll("ls", "box", "--patience", "0.5").code == 5
    assert len(requests()) - before > 2 * once
    monkeypatch.setenv("ATOLL_PATIENCE", "0")
    before = len(requests())
    assert atoll("ls", "box").code == 5
    assert len(requests()) - before <= len(cluster.peers)
    for text in ("-1", "3601", "long", "nan"):
        assert atoll("ls", "box", "--patience", text).code == 2, text
    assert "as in 90s" in atoll("ls", "box", "--patience", "3 weeks").err


def test_status_health_node_ring_and_cluster_print_the_peers_answer(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: status, health, node, ring and cluster show the peer's answer, as text and in formats for programs."""
    atoll.use(cluster)
    assert "healthy: tolerates 1 failure now" in atoll("status").out
    assert atoll("status", "-o", "json").json["replicas"] == 3
    assert (atoll("health").code, atoll("health").out) == (0, "healthy\n")
    cluster.verdict = "degraded"
    degraded = atoll("health")
    assert degraded.code == 10 and degraded.out == "degraded\n" and "peer-2 is dead" in degraded.err
    assert (
        "About 12 of 60 objects lack a copy." in degraded.err and "about 20 % of the" in atoll("status").out
    )
    assert atoll("health", "-o", "json").json["redundancy"]["lacking"] == 12
    cluster.verdict = "unavailable"
    assert atoll("health", "-o", "json").code == 11
    assert atoll("node", "list", "-o", "name").lines == ["peer-1", "peer-2", "peer-3"]
    assert len(atoll("node", "list").lines) == 4
    assert "process.pid" in atoll("node", "show", "peer-2").out
    nobody = atoll("node", "show", "nobody")
    assert nobody.code == 3 and "atoll node list" in nobody.err
    told = atoll("node", "show", "peer-2").lines
    assert any(line.split() == ["share", "0.3333"] for line in told)
    assert any(line.split() == ["self", "no"] or line.split() == ["self", "yes"] for line in told)
    shown = atoll("ring", "show").out
    assert "peer-3" in shown and "33.3 %" in shown
    assert len(atoll("ring", "show", "--partitions", "-o", "jsonl").lines) == 8
    assert len(atoll("ring", "lookup", "box/k", "-o", "name").lines) == 3
    assert atoll("ring", "lookup", "box/k", "-o", "json").json["partition"] == 5
    history = atoll("ring", "history")
    assert history.lines[-1].split() == ["0.3", "3", "peer-1", "peer-2", "peer-3"]
    assert atoll("ring", "history", "-o", "name").lines == ["0.3"]
    assert "cluster_id" in atoll("cluster", "show").out
    assert len(atoll("cluster", "show", "-o", "json").json["nodes"]) == 3


def test_repair_shows_and_commands_workers_and_names_unreachable_peers(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: `repair` shows and commands the workers of all peers. A peer that did not answer is named, and the exit code is
    7."""
    atoll.use(cluster)
    shown = atoll("repair", "status")
    assert shown.code == 0 and shown.lines[0] == "Every object has its 3 copies."
    assert sum("anti-entropy" in line for line in shown.lines) == 3 and "2.0 KiB" in shown.out
    assert atoll("repair", "status", "-o", "name").lines[0] == "peer-1/anti-entropy"
    paused = atoll("repair", "pause", "anti-entropy", "--node", "peer-2", "-o", "jsonl")
    assert (paused.code, len(paused.lines)) == (0, 1) and '"paused"' in paused.out
    assert len(atoll("repair", "resume").lines) == len(atoll("repair", "resume", "anti-entropy").lines) == 1
    assert atoll("repair", "status").out.count("idle") == 3
    assert atoll("repair", "throttle", "anti-entropy", "50").out.count(" 50 ") == 3
    assert atoll("repair", "throttle", "anti-entropy", "-1").code == 2
    for wrong in ("1Mb", "100", "scrub", "scrub 1MB", "1MB --node peer-1", "all 1B", "all nan"):
        assert atoll("repair", "throttle", *wrong.split()).code == 2, wrong
    assert (
        "at most 1 MB/s (8 Mbit/s) from and to other machines."
        in atoll("repair", "throttle", "all", "8Mbit").out
    )
    assert "1 MB/s" in atoll("repair", "status").out
    assert "at most 2 MB/s" in atoll("repair", "throttle", "2", "MB").out
    assert all("0MB" in atoll("repair", "throttle", word).err for word in ("0", "off"))
    assert '"bytes_per_s": 500000' in atoll("repair", "throttle", "500kB", "-o", "json").out
    assert "no limit" in atoll("repair", "throttle", "0MB").out
    assert "MB/s" not in atoll("repair", "status").out
    assert atoll("repair", "start", "nothing").code == 3
    cluster.peers[2].kill()
    partly = atoll("repair", "pause")
    assert partly.code == 7 and "peer-3: it did not answer" in partly.err


def test_changing_a_profile_keeps_the_rest_of_the_file(atoll: Atoll) -> None:
    """Goal: changing a profile keeps comments, other profiles and unknown keys. A file that cannot be edited safely is not
    changed."""
    path = atoll.home / "config.toml"
    path.write_text(
        '# mine\nother = 1\n\n[profiles.keep]\nendpoints = ["http://k:1"] # why\n\n# of last\n[last]\nx = 1\n'
    )
    assert profiles.write_profile("dev", ["http://127.0.0.1:7401"], "a", 's"\\ü\x7f', True) is None
    assert profiles.write_profile("dev", ["http://127.0.0.1:7411"], "a", "s", True) == "dev"
    text = path.read_text()
    assert text.count("[profiles.dev]") == 1 and "# mine" in text and "# why" in text and "# of last" in text
    assert tomllib.loads(text)["default"] == "dev" and tomllib.loads(text)["last"] == {"x": 1}
    assert profiles.set_default("keep") and not profiles.set_default("dev", only_if="dev")
    assert profiles.set_default(None, only_if="keep")
    profiles.remove_profile("dev")
    assert set(tomllib.loads(path.read_text())["profiles"]) == {"keep"}
    with pytest.raises(NotFound):
        profiles.remove_profile("dev")
    path.write_text('profiles = {dev = {endpoints = ["http://x:1"]}}\n')
    profiles.write_profile("dev", ["http://127.0.0.1:7401"], None, None)
    assert tomllib.loads(path.read_text()) == {"profiles": {"dev": {"endpoints": ["http://127.0.0.1:7401"]}}}
    path.write_text(dotted := 'profiles.a.endpoints = ["http://x:1"]\nother = 1\n')
    with pytest.raises(Invalid, match="by hand"):
        profiles.write_profile("dev", ["http://127.0.0.1:7401"], "a", "s")
    assert path.read_text() == dotted
    with pytest.raises(Invalid):
        profiles.write_profile("a b", ["http://h:1"], None, None)
    assert not [name for name in os.listdir(atoll.home) if name.startswith(".config-")]


@pytest.mark.parametrize("order", ["abc", "cba", "bca"])
@pytest.mark.parametrize("between", ["", "[other]\n"])
def test_all_profiles_can_be_removed(atoll: Atoll, order: str, between: str) -> None:
    path, endpoints = atoll.home / "config.toml", 'endpoints = ["http://k:1"]\n'
    path.write_text(f"# mine\n[profiles.a]\n{endpoints}{between}[profiles.b]\n{endpoints}")
    profiles.write_profile("c", ["http://k:1"], None, None, True)
    for name in order:
        profiles.remove_profile(name)
    assert tomllib.loads(path.read_text()) == tomllib.loads(between) and "# mine" in path.read_text()


_NAMES = st.text("ab./\0-", min_size=1, max_size=8)


@settings(deadline=None, max_examples=examples(150))
@given(st.lists(_NAMES, max_size=12, unique=True))
def test_keys_become_paths_or_are_refused(keys: list[str]) -> None:
    """Goal: a key becomes the file path with the same parts or is refused. No two accepted keys need the same path as file
    and folder."""
    shadows, files = Shadows(), set()
    for key in sorted(keys, key=str.encode):
        try:
            parts = parts_of(key)
            shadows.check(key)
        except Unmappable:
            continue
        assert os.path.normpath(key) == "/".join(parts) and not key.startswith(("/", "../"))
        files.add(key)
    folders = {key[:i] for key in files for i, char in enumerate(key) if char == "/"}
    assert not files & folders


def test_aborting_uploads_stops_after_repeated_failures(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: when `uploads --abort` says that it has given up, it tries no further upload."""
    atoll.use(cluster)
    cluster.uploads |= {f"u{number}": Upload(f"u{number}", f"k{number}", {}) for number in range(10)}
    tried = []

    def refuse(*arguments: object) -> None:
        tried.append(arguments)
        raise Unavailable("no peer answers")

    monkeypatch.setattr(Client, "abort_upload", refuse)
    ran = atoll("uploads", "box", "--abort", "--yes")
    assert (ran.code, ran.err.count("gave up"), len(tried)) == (5, 1, HOPELESS)


@pytest.mark.parametrize(
    ("options", "left"),
    [
        ("", ""),
        ("--to a", "4"),
        ("--to a --suffix .jpg", "134"),
        ("--prefix in/", "12"),
        ("--prefix out/", "1234"),
    ],
)
def test_removing_notification_rules_keeps_those_that_the_options_do_not_name(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, options: str, left: str
) -> None:
    """Goal: `bucket notify --remove` removes only the rules with the given --to, --prefix and --suffix."""
    atoll.use(cluster)
    rules = [
        {"id": "1", "target": "a"},
        {"id": "2", "target": "a", "suffix": ".jpg"},
        {"id": "3", "target": "a", "prefix": "in/"},
        {"id": "4", "target": "b", "prefix": "in/", "suffix": ".jpg"},
    ]
    stored = {"rules": rules}
    monkeypatch.setattr(Client, "notifications", lambda client, bucket: stored)
    monkeypatch.setattr(Client, "set_notifications", lambda client, bucket, wanted: stored.update(wanted))
    assert atoll("bucket", "notify", "box", "--remove", *options.split()).code == 0
    assert "".join(rule["id"] for rule in stored["rules"]) == left


@pytest.mark.slow
def test_sim_hides_the_warnings_of_its_peers() -> None:
    """Goal: `atoll sim` does not print what the simulated peers log about the simulated faults."""
    script = (
        "import logging; from tools.cli.root import run\n"
        "assert run(['sim', 'versions', '--seed', '1']) == 0\n"
        "logging.getLogger('peer.replication').warning('a simulated fault')"
    )
    ran = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=120)
    assert (ran.returncode, ran.stderr) == (0, "")


def test_rm_skips_the_later_targets_after_it_gave_up(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: when `rm -r` gives up on one target, it names the later ones as skipped, and ends with an exit code."""
    atoll.use(cluster)
    for key in (*(f"a/{number}" for number in range(HOPELESS)), "b/0"):
        assert atoll("put", "-", f"box/{key}", stdin=b"x").code == 0
    monkeypatch.setattr("tools.clikit.parallel.PAGE", 1)
    monkeypatch.setattr(Client, "delete_many", Mock(side_effect=Unavailable("no peer answers")))
    ran = atoll("rm", "-r", "box/a", "box/b", "--yes", "--jobs", "1")
    assert ran.code == 5 and "gave up" in ran.err and "skipped box/b" in ran.err, ran.err


def test_giving_up_is_final_and_is_said_once() -> None:
    """Goal: the later outcomes of a batch neither take back the decision to give up nor repeat its message."""
    said: list[str] = []
    tally = Tally(1, said.append)
    going = [tally.count("k", error) for error in (*[Unavailable("no")] * (HOPELESS + 1), None)]
    assert going == [True] * (HOPELESS - 1) + [False] * 3
    assert sum("gave up" in line for line in said) == 1


def test_the_advice_for_a_bucket_without_a_policy_allows_for_acls() -> None:
    """Goal: a bucket without a policy is not called private, because an ACL may make it public."""
    assert "ACL" in str(remedy(NotFound("no policy", code="NoSuchBucketPolicy")))


def test_ls_shows_what_each_bucket_holds_and_its_json_keeps_the_shards(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    atoll.use(cluster)
    assert atoll("put", "-", "box/a", stdin=b"hello").code == 0
    heading, row = atoll("ls", "-o", "table").out.splitlines()
    assert heading.split() == ["CREATED", "OBJECTS", "SIZE", "VERSIONING", "NAME"]
    assert row.split()[-5:] == ["1", "5", "B", "off", "box"]
    assert atoll("ls", "-o", "jsonl").json["shards"] == 64
    cluster.has_usage = False
    assert atoll("ls", "-o", "table").out.split()[-4:] == ["-", "-", "off", "box"]
