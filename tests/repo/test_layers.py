"""Goal: each package imports only the packages below it, and the pure packages stay pure
(docs/internals/architecture.md)."""

import ast
import re
import subprocess
import sys
from functools import cache
from graphlib import TopologicalSorter

from atoll import errors
from tests.support.sources import PACKAGES, assert_none, sources
from tools.cli.root import COMMANDS, LINUX_ONLY

LAYERS = (
    "base", "storage", "network", "replication", "objects", "identity", "services", "health", "gateway", "runtime",
)  # fmt: skip
"""The folders of `peer/`, the lowest first."""
BASE = ("atoll.errors", "atoll.base", "peer.base")
"""Every package may import these, and they import no others."""
FOR_CLIENTS = (
    "atoll.base",
    "peer.base.reports",
    "peer.base.remedies",
    "peer.base.words",
    "peer.base.rootkey",
    "peer.base.bandwidths",
)

BELOW_REPLICATION = ("ring", *BASE, "peer.storage.records")
REPLICATION_BASE = tuple(
    f"peer.replication.{module}"
    for module in (
        "env",
        "record",
        "fields",
        "messages",
        "ballot",
        "keys",
        "value",
        "tally",
        "meta",
        "quorum",
        "selection",
        "spinup",
        "hints",
    )
)


def replication(*packages: str) -> tuple[str, ...]:
    """What a package of replication may import: the base of replication and these packages."""
    return (*BELOW_REPLICATION, *REPLICATION_BASE, *(f"peer.replication.{package}" for package in packages))


# The project's modules that each package may import. The longest matching prefix counts.
ALLOWED: dict[str, tuple[str, ...]] = {
    "ring": ("ring",),
    "gossip": ("gossip",),
    "atoll": ("atoll",),
    "peer.base": BASE,
    "peer.base.jobs": (*BASE, "ring.levels"),
    "peer.storage": (*BASE, "ring.levels", "peer.storage"),
    "peer.network": (*BASE, "ring.levels", "peer.network", "gossip"),
    "peer.replication": replication(),
    "peer.replication.agreement": replication("agreement"),
    "peer.replication.registers": replication("registers"),
    "peer.replication.chunks": replication("chunks", "fragments"),
    "peer.replication.fragments": replication("chunks", "fragments"),
    "peer.replication.copying": replication("copying", "registers"),
    "peer.replication.garbage": replication("garbage", "registers", "chunks", "copying"),
    "peer.replication.replica": replication("agreement", "registers", "copying", "garbage"),
    "peer.replication.timekeeper": replication("replica"),
    "peer.replication.ownrows": (*BELOW_REPLICATION, "peer.replication"),
    "peer.replication.healing": (*BELOW_REPLICATION, "peer.replication"),
    "peer": (*BASE, "peer", "ring"),  # in the order of LAYERS
    "peer.objects": (*BASE, "ring.levels", "peer.objects", "peer.replication"),
    "peer.runtime": (*BASE, "peer", "ring", "gossip"),
    # Commands read backups and show reports without a peer's code.
    "peer.services.backup.target": (
        *BASE,
        "ring.levels",
        "peer.services.backup.target",
        "peer.storage.scratch",
    ),
    "peer.base.reports": (*FOR_CLIENTS, "peer.base.shapes", "peer.base.times"),
    "atoll.__main__": ("tools.cli", "tools.dev.supervisor", "peer.base.imports"),
    "atoll.testing": ("atoll.__main__",),
    **dict.fromkeys(("tools.dev.founding", "tools.dev.supervisor"), ("tools", "peer", "ring.hashing")),
    "tui": (
        "tui",
        "atoll.client",
        "peer.base.remedies",
        "peer.base.system",
        *FOR_CLIENTS,
    ),
    "tools.lab.sim": ("tools.lab.sim", "peer", "ring", "gossip"),
    "tools.lab.sim.command": ("tools", "peer", "ring", "gossip"),
    "tools.lab.sim.gossip.experiments": ("tools.lab.sim.gossip.world", "tools.clikit.rules", "gossip"),
    "tools.lab.sim.gossip.world": ("tools.lab.sim.gossip.air", "gossip"),
    "tools.lab.sim.gossip.air": ("gossip",),
    "tools.lab.sim.hours": ("tools.lab.sim.background", "tools.lab.sim"),
    "tools.lab.churn": (
        "tools.lab.churn",
        "tools.lab.sim.hours",
        "tools.lab.sim.gossip.air",
        "tools.lab.sim",
        "peer",
        "ring",
        "gossip",
    ),
    "tools.lab.sim.ring_table": ("ring", "tools.lab.sim.space_table", "tools.clikit.rules"),
    "tools.lab.sim.space_table": ("ring",),
    "tools.lab.chaos": ("tools", "atoll.client", "peer.runtime.recovery", "peer.base.words"),
    "tools.cli.machine.recover": (
        "tools.cli",
        "tools.clikit",
        "peer.runtime.recovery",
        "peer.base.system",
        "peer.base.filetimes",
    ),
    "tools.cli.machine.peer_command": (
        "tools",
        "peer.base.rootkey",
        "peer.base.imports",
        "peer.base.system",
        "peer.runtime.founding",
        "peer.runtime.local_keys",
        "peer.runtime.option",
        "peer.runtime.settings",
        "peer.runtime.run",
    ),
    **dict.fromkeys(
        ("tools.cli.cluster.doctor", "tools.cli.cluster.checkup", "tools.cli.cluster.probes"),
        (
            "peer.base.sigv4",
            *("tools", "tui", "atoll.client", "peer.runtime.settings"),
            "peer.health.status.faults.codes",
            "peer.runtime.examine",
            *FOR_CLIENTS,
        ),
    ),
    "tools.clikit.folders": ("atoll.client", "peer.runtime.machine.mounts"),
    "tools.clikit.local_peer": (
        *(
            "atoll.client",
            "peer.base.remedies",
            "peer.runtime.settings",
            "peer.storage.datadir",
        ),
        *("peer.identity.accounts.machine", "peer.identity.accounts.sealing", "peer.runtime.local_keys"),
    ),
    "tools.serve.command": (
        *("tools", "peer.base.imports"),
        *("peer.runtime.settings", "peer.runtime.machine.settings", "peer.runtime.machine.supervisor"),
    ),
    "tools.serve.move_databases": (
        "tools",
        "peer.runtime.machine",
        "peer.runtime.summary",
        "peer.storage",
    ),
    # They check a file by the peers' own rules, before a peer runs.
    **{
        f"tools.apply.{name}": ("tools", "atoll.client", "peer", "ring.levels")
        for name in ("wishes", "settings", "changes", "rights")
    },
    "tools.setup": ("tools", "atoll.client", "peer", "ring"),
    "tools.clikit.recovery_kit": (
        "peer.services.backup.target",
        "tools.clikit.unwrap",
    ),
    "tools.cli.admin.keys": ("tools", "atoll.client", "peer.identity.access.actions"),
    "tools.cli.cluster.ringchange": (
        *("tools", "atoll.client", "peer.base.words", "peer.runtime.option", "ring.levels"),
    ),
    "tools.container": ("tools.container",),  # probes run often, so they import nothing large
    "tools.container.keys": (
        "tools.cli",
        "tools.clikit",
        "peer.base",
        "peer.storage",
        "peer.runtime.local_keys",
    ),
    **dict.fromkeys(
        ("tools.restoring", "tools.cli.backup.restore"),
        (
            "tools",
            "atoll.client",
            "peer.services.backup.takeover",
            "peer.services.backup.takeover_text",
            "peer.services.backup.target",
            "peer.base.filetimes",
            "ring.levels",
        ),
    ),
    **dict.fromkeys(  # a dry run says which names and policies the peers would refuse
        ("tools.importing.users", "tools.importing.minio_accounts", "tools.importing.minio_policies"),
        ("tools.importing", "atoll.client", "peer.identity.access", "peer.identity.accounts"),
    ),
    "tools.cli.root": ("tools", "peer.base.imports"),
    "tools.cli.machine.init_command": ("tools", "peer.runtime.bootstrap"),
    "tools": (
        "tools",
        "tui",
        "atoll.client",
        "peer.base.denials",
        "peer.base.filetimes",
        "peer.base.labels",
        "peer.base.lifecycle_names",
        "peer.base.pace",
        "peer.base.s3_paging",
        "peer.base.sigv4",
        "peer.base.stated_md5",
        "peer.base.throttling",
        "peer.runtime.option",
        "peer.runtime.settings",
        "peer.base.system",
        *FOR_CLIENTS,
    ),
}

# Packages that get clock, random numbers, network and disk from their callers.
PURE = ("ring", "gossip", "peer.base.jobs", "peer.replication")
IMPURE_MODULES = {"time", "random", "socket", "threading", "os", "select", "subprocess", "secrets", "uuid"}
LOOPLESS = ("ring", "gossip")
"""These packages have only functions and state machines, without even an event loop."""

TOOLS = ("clikit", "restoring", "importing", "cli", "apply", "serve", "setup", "container", "dev", "lab")
"""The packages of `tools/`, the lowest first."""

GATE = {
    r"\bPermit\(|\b(CALLER|JUDGED)\.set\(": ("identity/access/gate.py", "objects/callers.py"),
    r"\b(as_system|acting_for)\b": (
        *("identity/access/", "objects/callers.py"),
        "services/backup/objects.py",  # no caller's rights may make a key look deleted
        *(
            "services/backup/configurator.py",
            "services/backup/target_checks.py",
        ),  # whether a bucket or a trial's file exists, for operators
        "objects/renames.py",  # it finishes what the gate has allowed (RENAME-5)
        "objects/multipart/completion.py",  # it cleans up after what the gate has allowed
        "runtime/object_layer.py",  # workers
        *(
            "identity/accounts/quotas/enforcement.py",
            "identity/accounts/quotas/reports.py",
        ),  # limits and sums of buckets
    ),
    r"\b(Objects|Gate)\(": (
        "identity/access/gate.py",
        "objects/",
        "identity/access/received.py",
        "runtime/object_layer.py",
    ),
    r"\bcontext\.objects\b": (
        "gateway/http/sending.py",
    ),  # it sends what a handler has found through a permit
    r"\bprincipal\.(need|need_no_grants|need_unlock|may|sees_bucket)\b": (
        "identity/access/gate.py",
        "identity/accounts/",
    ),
}
"""What only these files of `peer/` may do."""


IMPORT = re.compile(r"\n *(import [\w.]+|from [\w.]+ import (?:\([^)]*\)|[\w, ]+))")
"""Ruff keeps each import absolute and on its own line. Parsing whole files takes several times as long."""
TRIPLE_QUOTED = re.compile(r'(?P<docstring>\n *)?""".*?"""', re.DOTALL)
"""The example in a docstring imports nothing."""


@cache
def imports() -> list[tuple[str, str]]:
    """Each (module, what it imports), also for type hints and within functions."""
    modules = {
        re.sub(r"(/__init__)?\.py$", "", file).replace("/", "."): text for file, text in sources().items()
    }
    pairs = set()
    for module, text in modules.items():
        code = TRIPLE_QUOTED.sub(lambda match: "" if match["docstring"] else match[0], "\n" + text)
        for node in ast.parse("\n".join(IMPORT.findall(code))).body:
            if isinstance(node, ast.Import):
                pairs |= {(module, alias.name) for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                names = (f"{node.module}.{alias.name}" for alias in node.names)
                pairs |= {(module, name if name in modules else node.module) for name in names}
    return sorted((module, name) for module, name in pairs if name != module)


def within(name: str, packages: tuple[str, ...]) -> bool:
    """Whether the module is one of these packages or lies in one."""
    return any(name == package or name.startswith(package + ".") for package in packages)


def may_import(module: str, name: str) -> bool:
    """By the rule of the nearest package. The packages around an allowed module are allowed, too."""
    while module and module not in ALLOWED:
        module = module.rpartition(".")[0]
    if within(name, ("atoll.errors", "atoll.base")) and module not in ("ring", "gossip", "tools.container"):
        return True
    return not module or any(
        within(name, (package,)) or within(package, (name,)) for package in ALLOWED[module]
    )


def users_of(pattern: str, *, besides: tuple[str, ...]) -> list[str]:
    """The files of `peer/` and `atoll/base/` that match."""
    texts = sources("peer") | {file: text for file, text in sources("atoll").items() if "/base/" in file}
    files = [file.partition("/")[2] for file, text in texts.items() if re.search(pattern, text)]
    assert files, f"nothing matches {pattern} any more"
    return [file for file in files if not file.startswith(besides)]


def test_imports_go_down_only() -> None:
    """Goal: a module imports only what ALLOWED lists for its package."""
    own = [(module, name) for module, name in imports() if "." in name and within(name, PACKAGES)]
    assert own
    assert_none(f"{module} imports {name}" for module, name in own if not may_import(module, name))


def test_the_folders_of_peer_are_its_layers() -> None:
    """Goal: a folder imports only those below it, and `peer/__init__.py` lists them in their order."""
    assert {file.split("/")[1] for file in sources("peer")} == {*LAYERS, "__init__.py"}
    assert tuple(re.findall(r"^    (\w+)  ", sources()["peer/__init__.py"], re.MULTILINE)) == LAYERS[::-1]
    packages = tuple(f"peer.{layer}" for layer in LAYERS)
    assert_none(upward_imports(packages))


def upward_imports(packages: tuple[str, ...]) -> list[str]:
    """The imports that break the order of these packages, of which the lowest is first."""
    return [
        f"{module} imports {name}"
        for height, package in enumerate(packages)
        for module, name in imports()
        if within(module, (package,)) and within(name, packages[height + 1 :])
    ]


def test_commands_that_only_ask_a_cluster_import_no_server() -> None:
    """Goal: they start about as fast as `ls`. That is every command which is not declared to need a peer's code."""
    modules = {target.partition(":")[0] for name, target in COMMANDS.items() if name not in LINUX_ONLY}
    script = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", script], text=True, timeout=120).split())
    light = (*BASE, "atoll.client", "peer.runtime.option", "peer.identity.access.actions", "ring")
    heavy = ("peer", "gossip", "aiohttp", "botocore", "cryptography", "sqlite3", "textual")

    def is_heavy(name: str) -> bool:
        is_light = any(within(name, (package,)) or within(package, (name,)) for package in light)
        return within(name, heavy) and not is_light

    assert_none(filter(is_heavy, loaded))
    # An import within a function, such as an option's parser, costs as much. These read local disks or a backup.
    late = {module for module, name in imports() if module in loaded and is_heavy(name)}
    assert late == {
        "tools.cli.admin.root_key",
        "tools.cli.backup.restore",
        "tools.clikit.recovery_kit",
        "tools.clikit.folders",
    }


def test_only_commands_that_follow_events_import_asyncio() -> None:
    others = COMMANDS.keys() - {*LINUX_ONLY, "events", "top"}
    modules = {COMMANDS[name].partition(":")[0] for name in others}
    script = f"import sys; sys.modules['asyncio'] = None; import {', '.join(modules)}"
    subprocess.run([sys.executable, "-c", script], check=True, timeout=120)


def test_a_tool_imports_no_tool_above_it() -> None:
    assert {file.split("/")[1] for file in sources("tools")} == {*TOOLS, "__init__.py"}
    assert_none(upward_imports(tuple(f"tools.{name}" for name in TOOLS)))


def test_no_circle_of_imports() -> None:
    graph: TopologicalSorter[str] = TopologicalSorter()
    for module, name in imports():
        graph.add(module, name)
    graph.prepare()  # its CycleError names the modules


def test_pure_packages_import_no_clock_randomness_or_io() -> None:
    assert_none(
        f"{module} imports {name}"
        for packages, banned in ((PURE, IMPURE_MODULES), (LOOPLESS, {"asyncio"}))
        for module, name in imports()
        if within(module, packages) and name.partition(".")[0] in banned
    )


def test_handlers_reach_objects_only_through_the_gate() -> None:
    """GATE-1: nothing else makes a permit, opens a bucket, or judges grants."""
    assert_none(f"{file}: {use}" for use, files in GATE.items() for file in users_of(use, besides=files))


def test_simulators_leave_the_wiring_of_a_peer_to_the_product() -> None:
    """CORE-1. What the product's start builds is read from its source, so a new part is covered at once."""
    builders = ("peer/runtime/core.py", "peer/runtime/object_layer.py", "peer/replication/healing/service.py")
    parts = {name for file in builders for name in calls_in(sources()[file]) if name[0].isupper()}
    parts -= {name for name in parts if hasattr(errors, name) or name in ("Removed", "Evicted")}
    assert {"Replica", "Healing", "Transition", "Objects", "Backups"} <= parts
    steps = re.compile(
        r"\b(replica|identity|healing|backups)\.(begin|confirm|ring_changed)\(|workers\.add\(|check_membership\("
    )
    simulators = {
        file: text
        for file, text in sources("tools").items()
        if file.startswith(("tools/lab/sim/", "tools/lab/churn/"))
    }
    assert_none(f"{file}: {step[0]}" for file, text in simulators.items() for step in steps.finditer(text))
    from_product = re.compile(r"\nfrom peer\.[\w.]+ import (\([^)]*\)|.*)")
    assert_none(
        f"{file} builds {name}"
        for file, text in simulators.items()
        for names in from_product.findall(text)
        for name in parts.intersection(re.findall(r"\w+", names))
        if name in calls_in(text)
    )


def calls_in(source: str) -> set[str]:
    """The plain names that this code calls, or derives a class from."""
    names = set()
    for node in ast.walk(ast.parse(source)):
        used = [node.func] if isinstance(node, ast.Call) else getattr(node, "bases", [])
        names |= {one.id for one in used if isinstance(one, ast.Name)}
    return names


def test_handlers_parse_json_only_through_the_strict_reader() -> None:
    """Goal: no request bypasses `atoll.base.documents`. The exceptions parse what Atoll has written."""
    parser = r"json\.(loads?|decode|Decoder|JSONDecoder)\b|request\.json\(|from (msgspec\.)?json import"
    own = (
        "gateway/api/description.py",
        "gateway/api/operators/trace.py",
        "gateway/s3/subresources/lifecycle.py",
    )
    files = users_of(parser, besides=own)
    assert_none(
        file
        for file in files
        if file.startswith(("gateway/api/", "gateway/dav/", "gateway/http/", "gateway/s3/"))
    )


def test_xml_and_toml_are_parsed_only_by_the_strict_readers() -> None:
    parser = r"import tomllib|from tomllib|fromstring|XML(Pull)?Parser|ParserCreate|iterparse|parseString|Tree\.(parse|XML)"
    readers = ("base/documents.py", "gateway/s3/xml.py", "gateway/dav/documents.py")
    assert_none(
        users_of(parser, besides=(*readers, "services/backup/target/s3_"))
    )  # these read other stores' answers


def test_only_stored_secrets_are_opened_with_former_cluster_keys() -> None:
    """Goal: a token that a client presents is opened by `open_token`, so that it ends when the key is replaced."""
    accounts = (
        f"identity/accounts/{name}.py"
        for name in ("keys", "links", "local_notes", "providers", "signin/factors", "signin/proofs")
    )
    assert_none(
        users_of(
            r"sealer\.open\(", besides=(*accounts, "services/backup/", "services/notifications/targets.py")
        )
    )


def test_no_test_imports_another() -> None:
    """Goal: what tests share is in tests/support."""
    other = re.compile(r"\n *(from|import) tests\.(?!support\b)")
    assert_none(file for file, text in sources("tests").items() if other.search(text))
