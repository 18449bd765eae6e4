"""Goal: no command ignores an option. In each of its modes, each option changes what it does or is refused (RULE-1, RULE-2).

Method: run a line with and without the option, and compare everything that `OptionWorld` records. A new command needs its
LINES, a new option with a value needs one in VALUES.
"""

import inspect
import itertools
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from tests.support.cli.option_world import OptionWorld, Seen, commands
from tests.support.effort import FULL
from tools.cli.root import cli
from tools.clikit.common_options import CLUSTER
from tools.clikit.exits import USAGE
from tools.clikit.rules import COMMAND, Rule, rules_of

COMMANDS = dict(commands())
LINES = {
    "peer": "--data new --found | --data new --found --print-config", "init": "--data new --secrets more",
    "serve": "new | --data new", "setup": " | new | --invite",
    "doctor": " | --data new", "dev": " | !link", "status": " | --watch", "health": " | --endpoint http://one.invalid",
    "top": " | --replay keys.json", "events": " | --record new", "ls": " | box", "du": " | box", "stat": "box | box/a",
    "find": "mixed",
    "cat": "box/a | box/a box/b", "put": "secret box/a | -r tree box", "get": "box/a new | -r box new",
    "rm": "box/a | box/a box/b | -r box", "cp": "box/a box/b | box/a box/b bucket | -r box bucket",
    "mv": "box/a box/b | box/a box/b bucket | -r box bucket", "versions": "box/a", "restore": "box/a | -r box",
    "rewind": "box --to 2020-02-02 | box/a --to 2020-02-02",
    "tag": "box/a | box/a --remove", "uploads": "box | box --abort",
    "sync": "./tree box | box ./tree | box bucket | ./empty box --delete",
    "import": "box --from http://source.invalid | --users keys.json | !box --users keys.json | !",
    "share create": "box/a | box/", "share revoke": "1", "key revoke": "k", "apply": "wishes.toml",
    "key create": " | --write box | k --secret-file secret --user box | !k | !k --secret-file secret",
    "provider set": "box",
    "policy set": "box rules.json", "group set": "box --policy p | !box", "key check": "k GetObject box/a",
    "bucket lifecycle": "box | box --set other.json | box --remove",
    "bucket lock": "box | locked | box --mode governance --days 1", "bucket notify": "box | box --to other | box --remove",
    "bucket set": "box --title t | box --open | !box", "user set": "box --email a@b.invalid | !box",
    "tenant set": "box --quota 1GB | !box", "target create": "box http://hook.invalid",
    "node set": "peer-2 --zone z | !peer-2", "node remove": "peer-2", "ring set-replicas": "2", "ring lookup": "box/a",
    "ring set-code": "2+1",
    "repair throttle": "scrub 1", "recover export": "new --data tree", "recover epoch": "--data tree --lost a",
    "bench": " | --endpoint https://one.invalid | list --start 1", "chaos": " | --figures", "sim gossip": " | --stall 2",
    "completion": "bash", "sim registers": " | --story", "sim objects": " | --story", "sim versions": " | --story",
    "sim backup": " | --story",
    "sim founding": " | --story", "login": "ann | --sso", "logout": "--profile in", "audit": " | --since 30d",
    "trace": " | --errors", "key root": "! | --replace | --off", "recover root": "--data tree",
    "backup restore": "--from /disk | box --from /disk",
    "backup ls": "--from /disk | box --from /disk",
    "backup get": "box/a out --from /disk",
    "backup check": "box | --from /disk | !",
    "backup add": "box | box box", "backup status": " | box --wait",
    "profile add": "new --endpoint http://new.invalid", "bucket setting": "box tagging",
}  # fmt: skip
"""The modes of commands, separated by `|`; by default one, with "box" for each required argument. After `!`: one that is
only for trying the rules."""
VALUES = {
    "--endpoint": "http://two.invalid", "--profile": "two", "--access-key": "other", "--credentials-file": "keys.json",
    "--secret-key-file": "secret --access-key other", "--output": "json", "--set": "rules.json", "--meta": "a=1",
    "--tag": "a=1", "--header": "Expires:never", "--if-none-match": "*", "--for": "2d", "--since": "9d", "--until": "3d",
    "--events": "put", "--from": "http://elsewhere.invalid", "--from-credentials-file": "keys.json", "--exclude": "a",
    "ls --limit": "1", "--after": "box", "--add-endpoint": "http://more.invalid", "--quota": "2GB", "--capacity": "2GB",
    "--port": "2000", "--partition-power": "9", "--chunk-size": "64KiB", "--join": "127.0.0.1:2", "--confirm": "peer-2",
    "--objects": "200", "--members": "20", "--loss": "0.5", "--peers": "5", "--interval": "2", "--patience": "2",
    "--depth": "2", "--to": "hook", "peer --tls": "auto", "init --tls": "auto", "serve --tls": "auto",
    "doctor --tls": "auto", "bucket cors --set": "cors.json", "--secrets": "tree", "--prefix": "a",
    "--suffix": "z", "serve --code": "auto", "--secret-file": "more/a",
    "backup add --to": "/disk", "backup add --keep": "7d", "--to-credentials-file": "keys.json",
    "setup --alert": "a@b.test", "--backup-credentials-file": "keys.json",
    "setup --tls-cert": "both.pem --tls-key both.pem",
    "setup --tls-key": "both.pem --tls-cert both.pem",
    **{f"--{whose}-ca-file": "both.pem" for whose in ("from", "to", "backup", "provider")},
    "trace --for": "0", "--policy-file": "rules.json", "--rule": "group=a",
    "--larger": "1", "--smaller": "3", "--older-than": "2019-03-03", "--newer-than": "2018-03-03", "find --name": "*[ab]",
    "find --limit": "30",
    "--at": "2020-03-03", "--target-at": "2020-03-03", "--share": "10%", "rewind --to": "2020-03-03",
    **{f"{name} --limit": "1MB" for name in ("put", "get", "cp", "sync")},
}  # fmt: skip
"""By default: a number, another choice, the file "secret", the folder "more" or a word."""
ALWAYS_HOLD = {
    "--yes", "--no-input", "--jobs", "--links", "--plain", "--readonly", "--checksum", "--delete", "--ca-file",
}  # fmt: skip
"""Options that only permit, bound or concern something that may not occur. They need an effect in one mode only."""
UNSEEN = (
    r"(events|status --watch|top).* --patience",  # they never give up
    r"(bench|chaos|status.* --watch).* --output",  # shows after work that is left out here
    r"events.* --record.* --output",  # a recording is JSON
    r"(user create|user passwd|node remove).* --yes",  # does not stand for a password or a name
    r"mb .*--key.* --shards",  # needs a missing bucket: test_cli_bucket_key.py
    r"node remove.* --plan.* --confirm",  # only permits
    r"bucket lock (locked|.*--mode).* --enable|bucket lock box.* --no-default",  # it is so already
    r"backup restore.* --(yes|no-input|output)",  # need a backup: test_backup_restore_command.py
    r"backup restore.* --undelete$",  # needs a backup: test_backup_undelete.py
    r"backup (ls|get).* --output",  # need a backup: test_backup_reading.py
    r"backup check --from.* --output",  # needs a backup: test_backup_inventory.py
    r"mv .* --(yes|no-input)",  # need a backup: test_cli_move_folder.py
    r"setup.* --(yes|no-input)",  # need systemd: test_setup.py
    r"sim ring --space --seed",  # draws nothing, but was released as accepted
    r"sim registers .* joiners_vote --messages",  # only one peer runs, so there are none
    r"(find|du).* --(sort|reverse)",  # the order of lines is not compared: test_cli_find.py
    r"demo --quiet --fast",  # has no pauses
    r"init .* --(found|join|replace|cluster-key-file)",  # as its help says, so that a job can reuse the flags of the peers
    r"serve .* --(yes|no-input)",  # they need existing disks; see test_machine_database_moves.py
    r"serve .* --found",  # empty directories found anyway; for lines that were made for `peer`
    r"rm .*(-r|--recursive).* --force",  # concerns an empty folder
)
"""Lines whose last option shows nothing here, and rightly so."""


def _options(name: str) -> list[click.Option]:
    """The options of a command. --config has tests of its own."""
    return [one for one in COMMANDS[name].params if isinstance(one, click.Option) and one.name != "config"]


def _flag(option: click.Option) -> str:
    return max(option.opts, key=len)


def _words(name: str, option: click.Option) -> str:
    """The option with a value that is not its default."""
    flag, kind = _flag(option), option.type
    if option.is_flag:
        return option.secondary_opts[0] if option.default is True else flag
    if isinstance(kind, click.Choice):
        value = next(one for one in reversed(kind.choices) if one != option.default)
    elif isinstance(kind, click.Path):
        value = "secret" if kind.file_okay else "more"
    else:
        value = "secret" if option.metavar == "FILE" else "7"
    return f"{flag} {VALUES.get(f'{name} {flag}', VALUES.get(flag, value))}"


def _lines(name: str) -> list[str]:
    required = " ".join(
        "box" for one in COMMANDS[name].params if isinstance(one, click.Argument) and one.required
    )
    return [mode.strip() for mode in LINES.get(name, required).split("|")]


def _is_refused(seen: Seen) -> bool:
    """Whether a rule has refused the line; then nothing may have happened."""
    refused = seen.code == USAGE and " cannot be used with" in seen.err
    assert not refused or not (seen.did or seen.out or seen.files), seen
    return refused


@pytest.fixture
def world(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> OptionWorld:
    return OptionWorld(name, COMMANDS[name], tmp_path, monkeypatch)


def _ignored(world: OptionWorld, name: str, line: str, options: list[click.Option]) -> Iterator[str]:
    """The flags that change nothing when they are added to a line."""
    for option in options:
        words = _words(name, option)
        if option.is_flag and not {*option.opts, *option.secondary_opts}.isdisjoint(line.split()):
            continue
        seen = world.see(f"{line} {words}")
        assert seen.code != USAGE or _is_refused(seen) or "--no-input" in f"{line} {words}", (
            f"{line} {words}: {seen}"
        )
        without = world.see(" ".join([line, *words.split()[2:]]))
        if (
            seen == without
            and seen.code != USAGE
            and not any(re.fullmatch(one, f"{line} {_flag(option)}") for one in UNSEEN)
        ):
            yield _flag(option)


def _is_repetition(name: str, options: list[click.Option]) -> bool:
    """Whether these are options for the cluster, in a module that leaves them to `connect` as that of `ls` does."""
    module = vars(inspect.getmodule(inspect.unwrap(COMMANDS[name].callback or cli)))
    shared = bool(options) and all(_flag(one) in CLUSTER for one in options)
    return not FULL and shared and name != "ls" and "connect" in module


def _cases(names: Iterable[str]) -> list[Any]:
    """`init` and `doctor` repeat the options of `peer`."""
    return [pytest.param(name, marks=[pytest.mark.slow] * (name in ("init", "doctor"))) for name in names]


@pytest.mark.parametrize("name", _cases(filter(_options, COMMANDS)))
def test_each_option_has_an_effect_or_is_refused(world: OptionWorld, name: str) -> None:
    assert len({one.name for one in _options(name)}) == len(_options(name)), "two options share their value"
    ignored, options = {}, [one for one in _options(name) if not _is_repetition(name, [one])]
    for line in (f"{name} {mode}".strip() for mode in _lines(name) if not mode.startswith("!")):
        assert world.see(line).code != USAGE and world.see(line) == world.run(line), world.see(line)
        ignored[line] = set(_ignored(world, name, line, options))
    nowhere = set.intersection(*ignored.values())
    assert not {line: found for line, flags in ignored.items() if (found := flags - ALWAYS_HOLD | nowhere)}


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in COMMANDS if name not in ("peer", "init", "doctor")])
def test_no_option_hides_another(world: OptionWorld, name: str) -> None:
    """Goal: the same for each pair of a command's own options. Those of a peer are checked by `PeerConfig`."""
    own = [one for one in _options(name) if _flag(one) not in {*CLUSTER, *ALWAYS_HOLD}]
    hidden = set()
    for mode, first in itertools.product(_lines(name), own):
        line = f"{name} {mode}".strip()
        if not mode.startswith("!") and world.see(longer := f"{line} {_words(name, first)}").code != USAGE:
            others = [
                one for one in own if one is not first and _flag(one) not in _words(name, first).split()
            ]
            ignored = set(_ignored(world, name, longer, others)) - set(_ignored(world, name, line, others))
            hidden |= {f"{longer} {flag}" for flag in ignored}
    assert not hidden


def _tries(name: str, rule: Rule) -> Iterator[tuple[str, list[click.Option]]]:
    """Each message of a rule, with the options that it takes to get it."""
    known = {
        flag: one
        for one in (*cli.params, *_options(name))
        if isinstance(one, click.Option)
        for flag in one.opts
    }
    subject = [known[rule.subject.option]] if rule.subject.option else []
    if rule.kind == "needs":
        assert all(other.option in (None, *known) for other in rule.others)
        yield f"{rule.subject.text} cannot be used without {rule.others[0].text}", subject
        return
    for other in rule.others:
        options = [*subject, *([known[other.option]] if other.option else [])]
        yield f"{other.text} cannot be used with {rule.subject.text}", options


@pytest.mark.parametrize("name", _cases(name for name, command in COMMANDS.items() if rules_of(command)))
def test_each_rule_refuses_flags_but_no_variables(world: OptionWorld, name: str) -> None:
    for message, options in (one for rule in rules_of(COMMANDS[name]) for one in _tries(name, rule)):
        if _is_repetition(name, options):
            continue
        given = {one: _words(name, one).split()[:2] for one in options}
        if value := re.match(r"(--output) (table|name)", message):
            given |= {one: list(value.groups()) for one in options if one.name == "output"}
        tried = {mode: world.see(_line(name, mode, given)) for mode in _lines(name)}
        mode = next((mode for mode, seen in tried.items() if message in seen.err), None)
        if mode is None and all(f"with {COMMAND.text}" in seen.err for seen in tried.values()):
            continue  # a stricter rule comes first
        assert mode is not None and _is_refused(tried[mode]), message
        for one in options:
            line = _line(name, mode, {other: words for other, words in given.items() if other is not one})
            seen = world.run(line, {str(one.envvar): [*given[one], "true"][1]})
            assert message not in seen.err, one
            assert seen.code != USAGE or world.see(line).code == USAGE, (one, seen)


def test_a_flag_beats_a_variable_unless_that_sets_a_mode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the value that gives way is not used, the safer of two wins, and a dry run stays one."""
    world = OptionWorld("import", COMMANDS["import"], tmp_path, monkeypatch)
    forever, limited = "share box/a --forever", "share box/a --for 2d"
    assert world.run(forever, {"ATOLL_FOR": "2d"}) == world.run(forever) != world.run(limited)
    assert world.run(limited, {"ATOLL_FOREVER": "1"}) == world.run(limited)
    both = {"ATOLL_READ_ONLY": "1", "ATOLL_WRITE": "box"}
    assert world.run("key create", both) == world.run("key create --read-only")
    assert world.run("logout --profile in", {"ATOLL_ACCESS_KEY": "other"}) == world.run("logout --profile in")
    dry = world.run("import box --from http://source.invalid --follow", {"ATOLL_DRY_RUN": "1"})
    assert dry.code == 0 and "--follow has no effect with --dry-run" in dry.err


def test_the_variable_of_an_option_that_can_be_repeated_is_one_value(monkeypatch: pytest.MonkeyPatch) -> None:
    repeated = [(command, one) for command in COMMANDS.values() for one in command.params if one.multiple]
    assert len(repeated) > 20
    for command, option in repeated:
        monkeypatch.setenv(str(option.envvar), "My Photos:2026")
        expected = ["My Photos", "2026"] if isinstance(option.type, click.Path) else ["My Photos:2026"]
        assert option.value_from_envvar(click.Context(command)) == expected, option


def _line(name: str, mode: str, given: dict[click.Option, list[str]]) -> str:
    """A line with these options. Those that only `atoll` itself has stand before the command."""
    before = [word for one, words in given.items() if one not in _options(name) for word in words]
    after = [word for one, words in given.items() if one in _options(name) for word in words]
    return " ".join([*before, name, *after, mode.removeprefix("!")])
