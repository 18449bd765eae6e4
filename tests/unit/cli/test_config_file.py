"""Goal: no setting is ignored or misread silently. A key in the settings file has the result of the same option on the
command line, or is refused with its cause."""

import copy
import re
import threading
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import click
import pytest

from peer.runtime.settings import PEER_FILE
from tests.support.cli.option_world import commands
from tests.support.cli.runner import Atoll, Ran, started_peers
from tools.cli.root import cli, load
from tools.clikit.common_options import Settings
from tools.clikit.config_file import COMMA_LISTS, ONLY_AS_FLAG
from tools.setup.options import NEW_FILE, check_files, edit_toml

ROOT = Path(__file__).parents[3]
COMMANDS = dict(commands())
TEXTS = {
    '"text"': "text", '""': "", '"7"': "7", "7": "7", "0": "0", "1": "1", "-1": "-1", "1_000": "1000", "2.5": "2.5",
    "1.10": "1.10", '"true"': "true", '"False"': "False", '"yes"': "yes", '"no"': "no", '"a, b"': "a, b", '"5GB"': "5GB",
    '"AUTO"': "AUTO", '"json"': "json",
    "true": None, "false": None, "2020-02-02": "2020-02-02", "2020-02-02T10:00:00Z": "2020-02-02T10:00:00Z",
    "10:00:00.5": "10:00:00.5", "[]": [], '["a"]': ["a"], '["a", "b"]': ["a", "b"], "[1, 2]": ["1", "2"],
    "[true]": None, '[["a"], "b"]': None, "{}": None, '{ a = "b" }': None, '[{ a = "b" }]': None,
}  # fmt: skip
"""Each form of TOML value, with what a person would type after the option. None: there is no such text."""
SWITCH = {
    **dict.fromkeys(("true", '"true"', '"yes"', "1"), True),
    **dict.fromkeys(("false", '"False"', '"no"', "0", '""'), False),
}
CAUSES = "Invalid value|takes one value|takes a value|takes a text|empty list|inside its list|cannot be a|works only"


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return Atoll(tmp_path, monkeypatch)


def options() -> Iterator[tuple[str, click.Option]]:
    """The options of all commands. One that several commands declare alike is tried with the first of them."""
    seen = set()
    for name, command in COMMANDS.items():
        for option in command.params:
            if isinstance(option, click.Option) and option.name != "config":
                declared = repr((option.to_info_dict(), option.metavar, type(option.type)))
                if declared not in seen:
                    seen.add(declared)
                    yield name, option


def parsed(name: str, option: click.Option, *words: str) -> Any:
    """The option's value once the command has parsed its line, or the error. The command has no other option here."""
    command = copy.copy(COMMANDS[name])
    option = copy.copy(option)
    option.expose_value, option.required = True, False
    command.params = [option, *(param for param in command.params if param.name == "config")]
    *groups, last = name.split()
    context = click.Context(cli, obj=Settings())
    for group in groups:
        context = click.Context(click.Group(group), context, group)
    try:
        return command.make_context(last, list(words), context).params[option.name]
    except click.UsageError as error:
        return error


def as_typed(name: str, option: click.Option, flag: str, toml: str) -> Any:
    """The result of the command line that means the same."""
    refused, text = click.UsageError("no command line means this"), TEXTS[toml]
    if (option.help or "").endswith(ONLY_AS_FLAG):
        return refused
    if (name, option.name, text) == ("dev", "tls", "AUTO"):  # it takes the values of `atoll peer --tls`, too
        return flag in option.opts
    if option.is_flag:
        return SWITCH[toml] == (flag in option.opts) if toml in SWITCH else refused
    if text is None:
        return refused
    if option.multiple:
        texts = text if isinstance(text, list) else [text]
        return parsed(name, option, *(f"{flag}={one}" for one in texts)) if texts else ()
    if isinstance(text, list):
        if flag[2:].replace("-", "_") not in COMMA_LISTS:
            return refused
        text = ",".join(text)
    return parsed(name, option, f"{flag}={text}")


def test_each_value_of_each_option_acts_as_on_the_command_line_or_is_refused(atoll: Atoll) -> None:
    file, wrong = atoll.home / "it.toml", []
    for name, option in options():
        for flag in (flag for flag in (*option.opts, *option.secondary_opts) if flag.startswith("--")):
            for number, (toml, text) in enumerate(TEXTS.items()):
                key = flag[2:].replace("-", "_") if number % 2 else flag[2:]
                file.write_text(f"[{name.replace(' ', '.')}]\n{key} = {toml}\n")
                read, typed = parsed(name, option, "--config", str(file)), as_typed(name, option, flag, toml)
                if isinstance(read, click.UsageError):
                    said = read.format_message()
                    may_refuse = isinstance(typed, click.UsageError) or re.search(
                        "in quotes|empty list", said
                    )
                    is_right = (
                        may_refuse and re.search(CAUSES, said) and (key in said or option.opts[0] in said)
                    )
                elif option.metavar in ("TIME", "SIZE") and toml == "1.10":
                    is_right = float(read) == float(typed)
                elif option.metavar in ("TIME", "SIZE") and ":" in toml:
                    is_right = isinstance(read, str) and ":" in read  # the peer refuses any such text
                elif isinstance(read, datetime) and not str(text).startswith("2020"):
                    is_right = isinstance(typed, datetime)  # counted back from now
                else:
                    is_right = read == typed
                if not is_right:
                    wrong.append(f"[{name}] {key} = {toml}: {read!r}, but {text!r} gives {typed!r}")
    assert not wrong, "\n".join(wrong)


def test_each_option_with_commas_takes_a_list() -> None:
    for _, option in options():
        has_commas = re.search(r"separated by commas|\w,(\.\.\.|B)$", f"{option.help} {option.metavar}")
        if has_commas and not option.multiple:
            assert option.opts[-1][2:].replace("-", "_") in COMMA_LISTS


class Server:
    """`atoll serve` up to the point where it would start its peers."""

    def __init__(self, atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
        self.atoll, self.started = atoll, list[Any]()
        monkeypatch.setattr(
            "peer.runtime.machine.supervisor.serve", lambda *given: self.started.extend(given) or 0
        )

    def __call__(self, text: str, *words: str) -> Ran:
        self.started.clear()
        (self.atoll.home / "atoll.toml").write_text(text)
        return self.atoll("--config", "atoll.toml", "serve", *words)

    def add_member(self, name: str = "disk") -> Path:
        (disk := self.atoll.home / name).mkdir(parents=True)
        (disk / PEER_FILE).write_text("{}")
        return disk


serve = pytest.fixture(name="serve")(lambda atoll, monkeypatch: Server(atoll, monkeypatch))
SERVE = '[serve]\ndata = ["disk"]\n'
ODD_DISK = '[serve]\ndata = ["disk", "a, b/atoll"]\n'


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('[encryption]\nkey-file = "k"', "did you mean encryption-key-file in [serve]?"),
        ('[encryption]\nKeyFile = "k"', "did you mean encryption-key-file in [serve]?"),
        ("[encryption]\nenabled = true", "[encryption] enabled is no option"),
        ('[backup]\nencryption-key-file = "k"', "did you mean encryption-key-file in [serve]?"),
        ('[cluster]\njoin = ["a"]', "did you mean join in [serve]?"),
        ('[serve.tls]\ncert = "c"', "did you mean tls-cert = ... in [serve]?"),
        ('encryption.key-file = "k"', "did you mean encryption-key-file = ... in [serve]?"),
        ('smtp = { host = "h" }', "smtp cannot be a table; did you mean smtp = ... in [serve]?"),
        ('[[backup]]\nto = "/mnt/usb"', "cannot be a list of tables"),
        ("[node.lst]\nwatch = true", "did you mean list?"),
        ('zone = ["a", "b"]', "zone takes one value, not a list"),
        ("access-log = true", "not true or false"),
        ("zone = 1.10", "in quotes"),
        ("alert = []", "empty list"),
        ('config = "more.toml"', "cannot name another file"),
        ('[peer]\ntls = "auto"', "did you mean tls in [serve]?"),
        ('[peer]\nencryption-key-file = "k"', "did you mean encryption-key-file in [serve]?"),
    ],
)
def test_a_server_refuses_a_mistake_with_or_without_data(serve: Server, text: str, said: str) -> None:
    refused = serve(SERVE + text)
    assert refused.code == 2 and said in refused.err and not serve.started
    serve.add_member()
    refused = serve(SERVE + text)
    assert refused.code == 2 and said in refused.err and not serve.started
    with pytest.raises(click.UsageError, match=re.escape(said)):
        check_files(serve.atoll.home / "atoll.toml", {})


def test_a_server_whose_disks_are_not_mounted_yet_warns(
    serve: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STATE_DIRECTORY", str(serve.atoll.home))
    assert serve(ODD_DISK).code == 2
    (serve.atoll.home / "disks.json").write_text("{}")
    assert serve(ODD_DISK).code == 0


def test_a_disk_that_hangs_does_not_stop_a_server_that_warns(
    serve: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, answered = threading.Event(), threading.Event()

    def hang(path: Path) -> bool:
        released.wait(60)
        answered.set()
        return True

    monkeypatch.setattr("peer.runtime.settings.is_initialised", hang)
    monkeypatch.setattr("tools.serve.command.DISK_TIMEOUT_S", 0.01)
    try:
        assert serve(ODD_DISK).code == 0 and not answered.is_set()
    finally:
        released.set()


def test_a_client_that_shares_its_file_with_a_server_does_not_import_the_server(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That import takes several times as long as the client's own start."""
    loaded = set()
    monkeypatch.setattr("tools.cli.root.load", lambda name, target: loaded.add(name) or load(name, target))
    (atoll.home / "it.toml").write_text(SERVE + "[peer]\nfound = true\n[init]\nreplicas = 1\n")
    assert atoll("--config", "it.toml", "version").code == 0 and loaded == {"version"}


def test_a_single_peer_refuses_alike(serve: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    started, atoll = started_peers(monkeypatch), serve.atoll
    monkeypatch.setattr("peer.runtime.settings.remembered", lambda data: {})
    (atoll.home / "it.toml").write_text('[peer]\ndata = "disk"\nfound = true\n[encryption]\nkey-file = "k"\n')
    assert atoll("peer", "--config", "it.toml").code == 2 and not started
    serve.add_member()
    assert "encryption-key-file in [peer]" in atoll("peer", "--config", "it.toml").err and not started
    assert "looks like a list" in atoll("peer", "--found", "--data", "a,b").err
    assert "[encryption] key-file is no option" in atoll("ls", "--config", "it.toml").err


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (SERVE + 'Zone = "a"', "did you mean zone in [serve]?"),
        (SERVE + 'ATOLL_ZONE = "a"', "did you mean zone in [serve]?"),
        (SERVE + '--zone = "a"', "did you mean zone in [serve]?"),
        (SERVE + 'encrypton-key-file = "k"', "did you mean encryption-key-file in [serve]?"),
        (SERVE + '[tls]\ncert = "c"', "did you mean tls-cert = ... in [serve]?"),
        (SERVE + "secure = true\ninsecure = true", "secure is given twice, also as insecure"),
        ('[Serve]\ndata = "disk"', "did you mean serve?"),
        ('[[serve]]\ndata = "disk"', "cannot be a list of tables"),
        ("encrypt = true\n" + SERVE, "does not read encrypt"),
    ],
)
def test_a_misspelt_key_stops_a_member(serve: Server, text: str, said: str) -> None:
    serve.add_member()
    refused = serve(text)
    assert refused.code == 2 and said in refused.err


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (SERVE + '[backup]\nto = "/mnt/usb"', "does not read [backup] to, which is for `atoll backup`"),
        (SERVE + '[peer]\ndata = "other"\ntls = "auto"', "did you mean tls in [serve]?"),
        ("encrypt = true\n" + SERVE + 'encryption-key-file = "k"', "does not read encrypt"),
        ("encrypt = false\n" + SERVE, "does not read encrypt"),
    ],
)
def test_settings_of_other_commands_are_named(serve: Server, text: str, said: str) -> None:
    warned = serve(text)
    assert warned.code == 0 and said in warned.err


@pytest.mark.parametrize(
    ("variable", "said"),
    [
        ("ATOLL_ENCRYPTION_KEYFILE", "did you mean ATOLL_ENCRYPTION_KEY_FILE?"),
        ("ATOLL_ENCRIPTION_KEY", "did you mean ATOLL_ENCRYPTION_KEY?"),
        ("atoll_encryption_key_file", "did you mean ATOLL_ENCRYPTION_KEY_FILE?"),
        ("ATOLL_MASTER_KEY", "remove it"),
        ("ATOLL_TLS_CERT_FILE", "is not read"),
        ("ATOLL_TLS_CRT", "did you mean ATOLL_TLS_CERT?"),
        ("ATOLL_EVICTAFTER", "did you mean ATOLL_EVICT_AFTER?"),
        ("ATOLL_SECURE", "did you mean ATOLL_INSECURE, with the opposite value?"),
    ],
)
def test_a_variable_that_is_meant_for_the_server_is_refused_by_it_and_by_setup(
    serve: Server, monkeypatch: pytest.MonkeyPatch, variable: str, said: str
) -> None:
    serve.add_member()
    monkeypatch.setenv(variable, "hush")
    refused = serve(SERVE)
    assert refused.code == 2 and said in refused.err and "hush" not in refused.err
    with pytest.raises(click.UsageError, match=re.escape(said)):
        check_files(serve.atoll.home / "atoll.toml", {variable: "hush"})


def test_the_recipient_of_backups_stops_no_server(serve: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """`atoll backup add` reads it, and may share the file or the container with the server."""
    assert serve('encrypt-to = "age1x"\n' + SERVE).code == 0
    monkeypatch.setenv("ATOLL_ENCRYPT_TO", "age1x")
    monkeypatch.setenv("ATOLL_NO_ENCRYPT", "1")
    assert serve(SERVE).code == 0


@pytest.mark.parametrize("variable", ["ATOLL_ENCRYPTION_KEY", "ATOLL_ENCRYPTION_KEY_FILE"])
def test_an_empty_master_key_is_refused(
    serve: Server, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    """That is what a shell or Compose makes of a variable that is not set."""
    monkeypatch.setenv(variable, "")
    refused = serve(SERVE)
    assert refused.code == 2 and f"{variable} is empty" in refused.err


def test_variables_of_other_programs_stop_no_server(serve: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    for service in ("ATOLL", "ATOLL_TLS", "ATOLL_ENCRYPTION", "ATOLL_S_3"):
        monkeypatch.setenv(f"{service}_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv(f"{service}_SERVICE_PORT_S3", "7400")
        monkeypatch.setenv(f"{service}_PORT_7400_TCP_ADDR", "127.0.0.1")
    monkeypatch.setenv("ATOLL_S_3_PORT", "tcp://127.0.0.1:7400")
    ran = serve(SERVE)
    assert (ran.code, ran.err) == (0, "")
    others = {
        "atoll_zone": "a",
        "ATOLL_HOSTS": "a",
        "ATOLL_ENCRYPTION_KEY_OLD": "1",
        "ATOLL_ENCRYPTION_KEY": "2",
    }
    for variable, value in others.items():
        monkeypatch.setenv(variable, value)
    warned = serve(SERVE)
    assert warned.code == 0 and "did you mean ATOLL_ZONE?" in warned.err
    check_files(serve.atoll.home / "atoll.toml", others)


def test_no_variable_is_suggested_for_an_option_that_has_none(
    serve: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ATOLL_OUTPUTS", "json")
    assert "None" not in serve(SERVE).err


@pytest.mark.parametrize("source", ["line", "variable", "file"])
@pytest.mark.parametrize("data", ["a/1, a/2", "a,b", "a/ /b", "a;./b", "a ", '["a"]', "a/disk*", "$HOME/a"])
def test_what_is_not_one_directory_is_refused_unless_it_exists(
    serve: Server, monkeypatch: pytest.MonkeyPatch, source: str, data: str
) -> None:
    if source == "variable":
        monkeypatch.setenv("ATOLL_DATA", data)
    given = {"line": ("", data), "variable": ("",), "file": (f"[serve]\ndata = '{data}'",)}[source]
    refused = serve(*given)
    assert refused.code == 2 and "create the directory first" in refused.err
    (serve.atoll.home / data).mkdir(parents=True)
    assert serve(*given).err == "" and serve.started[0].paths == (serve.atoll.home / data,)


def test_a_member_starts_without_a_list_that_was_added_as_one_directory(serve: Server) -> None:
    disk = serve.add_member()
    assert 'data = ["/a", "/b"]' in serve('[serve]\ndata = ["disk", "/b, /c"]').err
    machine, reread, _ = serve.started
    assert machine.paths == (disk,)
    with pytest.raises(Exception, match="looks like a list"):
        reread()


def test_a_tilde_is_the_home_directory_unless_the_path_exists(
    serve: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    literal, home = serve.add_member("~/d1"), serve.atoll.home / "home"
    monkeypatch.setenv("ATOLL_TLS_KEY", "~/key.pem")
    assert serve('[serve]\ndata = "~/d{1..2}"\nencryption-key-file = "~/k"\naccess-log = "~/log"').code == 0
    machine = serve.started[0]
    assert machine.paths == (literal, home / "d2")
    given = [machine.given[name] for name in ("encryption_key_file", "tls_key", "access_log")]
    assert given == [home / "k", home / "key.pem", str(home / "log")]


def test_lists_and_opposites_reach_the_server(serve: Server) -> None:
    assert serve(SERVE + 'registration-domains = ["a.org", "b.net"]\nsecure = true').err == ""
    assert serve.started[0].given == {"registration_domains": "a.org,b.net", "insecure": False}


def test_setup_changes_the_opposite_of_a_switch(serve: Server) -> None:
    edited = edit_toml(SERVE + "secure = true\n", {"insecure": True})
    assert serve(edited).err == "" and serve.started[0].given == {"insecure": True}


def test_the_settings_that_atoll_writes_or_documents_are_silent(
    serve: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    pages = "".join(page.read_text() for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")))
    blocks = [
        block
        for block in re.findall(r"(?s)```toml\n(.*?)```", pages)
        if re.search(r"\[(serve|peer)\]", block)
    ]
    example = (ROOT / "deploy/systemd/atoll.toml").read_text()
    shared = 'endpoint = "http://a:7401"\n[ls]\nrecursive = true\n[node]\nprofile = "a"\n[node.list]\noutput = "json"\n'
    assert len(blocks) >= 3
    for text in (*blocks, example, re.sub(r"(?m)^# (?=[\w-]+ = )", "", example), NEW_FILE, shared):
        ran = serve(text, "disk")
        assert (ran.code, ran.err) == (0, ""), text
    files = [*ROOT.glob("compose*.yaml"), *ROOT.glob("deploy/helm/atoll/**/*.yaml"), *ROOT.glob("*erfile")]
    for variable in set(
        re.findall(r"\bATOLL_\w*[A-Z]\b", pages + "".join(file.read_text() for file in files))
    ):
        with monkeypatch.context() as patch:
            patch.setenv(variable, "1")
            assert "is not read" not in serve(SERVE).err
