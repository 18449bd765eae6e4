"""Goal: each package imports only the packages below it, and the pure packages stay pure (docs/internals/architecture.md,
Packages)."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from functools import cache
from graphlib import TopologicalSorter

from tests.support.sources import PACKAGES, assert_none, sources
from tools.cli.root import COMMANDS, LINUX_ONLY

BASE = ("atoll.errors", "peer.base", "peer.base.reports")
"""Every package may import these, and they import no others."""

JUDGES = (
    "peer.base.reports.node_status",
    "peer.base.reports.answers",
    "peer.base.reports.health_texts",
    "peer.base.reports.summary",
    "peer.base.reports.opinions",
    "peer.base.reports.work",
    "peer.base.reports.plans",
    "peer.base.reports.partitions",
)
"""Pure judgements of the cluster's state, which clients also apply to the answers of older peers."""
FOR_CLIENTS = (
    "peer.base.reports",
    "peer.base.words",
    "atoll.base.uncoded",
    "peer.base.rootkey",
    "peer.base.bandwidths",
    *JUDGES,
)

BELOW_REPLICATION = ("ring", *BASE, "peer.base.jobs", "peer.storage.records")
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


def peer_layer(*packages: str) -> tuple[str, ...]:
    """What a package of `peer/` may import: the base, the format levels, `jobs` and these packages."""
    return (*BASE, "ring.levels", "peer.base.jobs", *(f"peer.{package}" for package in packages))


# The project's modules that each package may import. The longest matching prefix counts.
ALLOWED: dict[str, tuple[str, ...]] = {
    "ring": ("ring",),
    "gossip": ("gossip",),
    **dict.fromkeys(BASE, BASE),
    "atoll.client": (
        "atoll.client",
        "atoll.errors",
        "atoll.base.addresses",
        "atoll.base.backoff",
        "atoll.base.batches",
        "atoll.base.documents",
        "atoll.base.etag",
        "atoll.base.textfile",
        "atoll.base.uncoded",
    ),
    "peer.base.jobs": peer_layer(),
    "peer.storage": peer_layer("storage"),
    "peer.network.rpc": peer_layer("rpc"),
    "peer.network.outgoing": peer_layer("outgoing", "rpc.resolver"),
    "peer.network.tls": peer_layer("tls"),
    "peer.network.membership": (*peer_layer("membership", "rpc.resolver"), "gossip"),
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
    "peer.objects": peer_layer("objects", "replication"),
    "peer.identity.accounts": (*peer_layer("accounts", "objects", "replication"), "ring"),
    "peer.services.notifications": peer_layer(
        "notifications", "objects", "accounts", "replication", "outgoing"
    ),
    "peer.identity.oidc": peer_layer("oidc", "outgoing", "accounts", "objects", "replication"),
    "peer.runtime.recovery": (*peer_layer("recovery", "storage", "replication", "objects"), "ring"),
    "peer.identity.access": peer_layer("access", "accounts", "objects", "replication"),
    "peer.services.bucketsettings": peer_layer(
        "bucketsettings", "access", "notifications", "accounts", "objects", "replication"
    ),
    "peer.services.backup.target": peer_layer("backup.target", "storage.scratch"),
    "peer.services.backup": (
        *peer_layer(
            "backup",
            "bucketsettings",
            "access",
            "notifications.targets",
            "outgoing",
            "accounts",
            "objects",
            "replication",
        ),
        "ring",
    ),
    "peer.gateway.http": peer_layer(
        "http", "tls", "access", "oidc", "objects", "accounts", "replication.replica"
    ),
    "peer.health.status": (
        *peer_layer("status", "membership", "objects", "replication", "storage", "tls"),
        "ring",
    ),
    **dict.fromkeys(JUDGES, (*FOR_CLIENTS, "peer.base.remedies", "peer.base.times")),
    "peer.health.alerts": peer_layer("alerts", "status", "accounts", "outgoing", "replication"),
    "peer.services.rewind": peer_layer(
        "rewind", "http.accesslog", "http.context", "access", "objects", "replication.replica"
    ),
    "peer.services.moves": peer_layer("moves", "access", "accounts", "objects", "replication"),
    "peer.services.clusterkey": (
        *peer_layer("clusterkey", "backup", "accounts", "objects", "replication", "storage"),
        "ring",
    ),
    "peer.gateway.console": peer_layer("console"),
    "peer.gateway.api": (
        *peer_layer(
            "api",
            "alerts",
            "clusterkey",
            "rewind",
            "moves",
            "http",
            "backup",
            "bucketsettings",
            "access",
            "status",
            "objects",
            "replication",
            "accounts",
            "console",
            "notifications",
            "oidc",
        ),
        "ring",
    ),
    "peer.gateway.s3": (
        *peer_layer(
            "s3", "http", "bucketsettings", "access", "objects", "replication", "accounts", "notifications"
        ),
        "ring",
    ),
    "peer.gateway.metrics": ("peer", "ring"),
    "peer.runtime": ("peer", "ring", "gossip"),
    "peer.runtime.machine": ("peer", "ring", "gossip"),
    "atoll": ("atoll.client",),
    "atoll.__main__": ("tools.cli", "tools.dev.supervisor", "peer.base.imports"),
    "atoll.testing": ("atoll.__main__",),
    **dict.fromkeys(("tools.dev.founding", "tools.dev.supervisor"), ("tools", "peer", "ring.hashing")),
    "tui": (
        "tui",
        "atoll.client",
        "atoll.errors",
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
    "tools.lab.chaos": ("tools", "atoll.client", "peer.runtime.recovery", "atoll.errors", "peer.base.words"),
    "tools.cli.machine.recover": (
        "tools.cli",
        "tools.clikit",
        "peer.runtime.recovery",
        "atoll.errors",
        "peer.base.system",
        "peer.base.filetimes",
    ),
    "tools.cli.machine.peer_command": (
        "tools",
        "peer.base.rootkey",
        "atoll.base.addresses",
        "peer.base.imports",
        "peer.base.system",
        "peer.runtime.founding",
        "peer.runtime.local_keys",
        "peer.runtime.option",
        "peer.runtime.settings",
        "atoll.errors",
        "peer.runtime.run",
    ),
    **dict.fromkeys(
        ("tools.cli.cluster.doctor", "tools.cli.cluster.checkup", "tools.cli.cluster.probes"),
        (
            "peer.base.sigv4",
            *("tools", "tui", "atoll.client", "atoll.errors", "peer.base.remedies", "peer.runtime.settings"),
            "peer.runtime.examine",
            *FOR_CLIENTS,
        ),
    ),
    "tools.clikit.folders": ("atoll.client", "peer.runtime.machine.mounts"),
    "tools.clikit.local_peer": (
        *(
            "atoll.client",
            "atoll.errors",
            "atoll.base.addresses",
            "peer.base.remedies",
            "peer.runtime.settings",
            "peer.storage.datadir",
        ),
        *("peer.identity.accounts.machine", "peer.identity.accounts.sealing", "peer.runtime.local_keys"),
    ),
    "tools.cli.machine.serve_command": (
        *("tools", "atoll.errors", "peer.base.imports"),
        *("peer.runtime.settings", "peer.runtime.machine.settings", "peer.runtime.machine.supervisor"),
    ),
    "tools.cli.machine.move_databases": (
        "tools",
        "atoll.errors",
        "peer.runtime.machine",
        "peer.runtime.summary",
        "peer.storage",
    ),
    # They check a file by the peers' own rules, before a peer runs.
    **{
        f"tools.apply.{name}": ("tools", "peer", "ring.levels")
        for name in ("wishes", "settings", "changes", "rights")
    },
    "tools.setup": ("tools", "peer", "ring"),
    "tools.setup.kit": (
        "atoll.errors",
        "atoll.base.textfile",
        "peer.services.backup.target",
        "tools.setup.unwrap",
    ),
    "tools.cli.admin.keys": ("tools", "atoll.client", "atoll.errors", "peer.identity.access.actions"),
    "tools.cli.cluster.ringchange": (
        *("tools", "atoll.client", "atoll.errors", "peer.base.words", "peer.runtime.option", "ring.levels"),
    ),
    "tools.container": ("tools.container",),  # probes run often, so they import nothing large
    "tools.container.keys": (
        "tools.cli",
        "tools.clikit",
        "atoll.errors",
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
            "atoll.errors",
            "atoll.base.batches",
            "peer.base.filetimes",
            "atoll.base.textfile",
            "ring.levels",
        ),
    ),
    **dict.fromkeys(  # a dry run says which names and policies the peers would refuse
        ("tools.importing.users", "tools.importing.minio_accounts", "tools.importing.minio_policies"),
        ("tools.importing", "atoll.client", "atoll.errors", "peer.identity.access", "peer.identity.accounts"),
    ),
    "tools.cli.root": ("tools", "atoll.errors", "peer.base.imports"),
    "tools.cli.machine.init_command": ("tools", "peer.runtime.bootstrap"),
    "tools": (
        "tools",
        "tui",
        "atoll.client",
        "atoll.errors",
        "atoll.base.addresses",
        "atoll.base.backoff",
        "atoll.base.batches",
        "peer.base.denials",
        "atoll.base.documents",
        "atoll.base.etag",
        "peer.base.filetimes",
        "peer.base.labels",
        "peer.base.lifecycle_names",
        "peer.base.pace",
        "peer.base.s3_paging",
        "peer.base.sigv4",
        "peer.runtime.option",
        "peer.runtime.settings",
        "peer.base.system",
        "atoll.base.textfile",
        *FOR_CLIENTS,
    ),
}

# Packages that get clock, random numbers, network and disk from their callers.
PURE = ("ring", "gossip", "peer.base.jobs", "peer.replication")
IMPURE_MODULES = {"time", "random", "socket", "threading", "os", "select", "subprocess", "secrets", "uuid"}
LOOPLESS = ("ring", "gossip")
"""These packages have only functions and state machines, without even an event loop."""

TOOLS = ("clikit", "restoring", "importing", "cli", "container", "dev", "lab")
"""The packages of `tools/`, the lowest first."""

GATE = {
    r"\bPermit\(|\b(CALLER|JUDGED)\.set\(": ("access/gate.py", "objects/callers.py"),
    r"\b(as_system|acting_for)\b": (
        *("access/", "objects/callers.py"),
        "backup/objects.py",  # no caller's rights may make a key look deleted
        *(
            "backup/configurator.py",
            "backup/target_checks.py",
        ),  # whether a bucket or a trial's file exists, for operators
        "objects/renames.py",  # it finishes what the gate has allowed (RENAME-5)
        "objects/multipart/completion.py",  # it cleans up after what the gate has allowed
        "runtime/peer.py",  # workers
        *("accounts/quotas/enforcement.py", "accounts/quotas/reports.py"),  # limits and sums of buckets
    ),
    r"\b(Objects|Gate)\(": ("access/gate.py", "objects/", "access/received.py", "runtime/assembly.py"),
    r"\bcontext\.objects\b": ("http/sending.py",),  # it sends what a handler has found through a permit
    r"\bprincipal\.(need|need_no_grants|need_unlock|may|sees_bucket)\b": ("access/gate.py", "accounts/"),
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
    return not module or any(
        within(name, (package,)) or within(package, (name,)) for package in ALLOWED[module]
    )


def users_of(pattern: str, *, besides: tuple[str, ...]) -> list[str]:
    """The files of `peer/` that match, without the client."""
    files = [file.removeprefix("peer/") for file, text in sources("peer").items() if re.search(pattern, text)]
    assert files, f"nothing matches {pattern} any more"
    return [file for file in files if not file.startswith((*besides, "client/"))]


def test_imports_go_down_only() -> None:
    """Goal: a module imports only what ALLOWED lists for its package."""
    own = [(module, name) for module, name in imports() if "." in name and within(name, PACKAGES)]
    assert own
    assert_none(f"{module} imports {name}" for module, name in own if not may_import(module, name))


def test_commands_that_only_ask_a_cluster_import_no_server() -> None:
    """Goal: they start about as fast as `ls`. That is every command which is not declared to need a peer's code."""
    modules = {target.partition(":")[0] for name, target in COMMANDS.items() if name not in LINUX_ONLY}
    script = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", script], text=True, timeout=120).split())
    light = (*BASE, *JUDGES, "atoll.client", "peer.runtime.option", "peer.identity.access.actions", "ring")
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
        "tools.setup.kit",
        "tools.clikit.folders",
    }


def test_only_commands_that_follow_events_import_asyncio() -> None:
    others = COMMANDS.keys() - {*LINUX_ONLY, "events", "top"}
    modules = {COMMANDS[name].partition(":")[0] for name in others}
    script = f"import sys; sys.modules['asyncio'] = None; import {', '.join(modules)}"
    subprocess.run([sys.executable, "-c", script], check=True, timeout=120)


def test_a_tool_imports_no_tool_above_it() -> None:
    packages = tuple(f"tools.{package}" for package in TOOLS)
    assert_none(
        f"{module} imports {name}"
        for height, package in enumerate(packages)
        for module, name in imports()
        if within(module, (package,)) and within(name, packages[height + 1 :])
    )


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


def test_handlers_parse_json_only_through_the_strict_reader() -> None:
    """Goal: no request bypasses `atoll.base.documents`. The two exceptions parse what Atoll has written."""
    parser = r"json\.(loads?|decode|Decoder|JSONDecoder)\b|request\.json\(|from (msgspec\.)?json import"
    files = users_of(parser, besides=("api/description.py", "s3/subresources/lifecycle.py"))
    assert_none(file for file in files if file.startswith(("api/", "http/", "s3/")))


def test_xml_and_toml_are_parsed_only_by_the_strict_readers() -> None:
    parser = r"import tomllib|from tomllib|fromstring|XML(Pull)?Parser|ParserCreate|iterparse|parseString|Tree\.(parse|XML)"
    readers = ("base/documents.py", "s3/xml.py", "api/dav/documents.py")
    assert_none(users_of(parser, besides=(*readers, "backup/target/s3_")))  # these read other stores' answers


def test_only_stored_secrets_are_opened_with_former_cluster_keys() -> None:
    """Goal: a token that a client presents is opened by `open_token`, so that it ends when the key is replaced."""
    accounts = (
        f"accounts/{name}.py" for name in ("keys", "links", "providers", "signin/factors", "signin/proofs")
    )
    assert_none(users_of(r"sealer\.open\(", besides=(*accounts, "backup/", "notifications/targets.py")))


def test_no_test_imports_another() -> None:
    """Goal: what tests share is in tests/support."""
    other = re.compile(r"\n *(from|import) tests\.(?!support\b)")
    assert_none(file for file, text in sources("tests").items() if other.search(text))
