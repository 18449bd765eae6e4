"""Goal: each room imports only the rooms below it, and the pure packages stay pure (docs/internals/architecture.md,
Rooms)."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests import ROOT

PACKAGES = ("atoll", "peer", "ring", "gossip", "tui", "tools")

BASE = ("peer.errors", "peer.base", "peer.reports")
"""Every room may import these, and they import no room."""

JUDGES = (
    "peer.status.standing",
    "peer.status.verdict.answers",
    "peer.status.verdict.opinions",
    "peer.status.verdict.work",
    "peer.status.capacity.plans",
    "peer.status.placement.partitions",
)
"""Pure judgements of the cluster's state, which clients also apply to the answers of older peers."""
FOR_CLIENTS = ("peer.reports", "peer.base.words", "peer.base.uncoded", "peer.base.rootkey", *JUDGES)

BELOW_REPLICATION = ("ring", *BASE, "peer.jobs", "peer.storage.records")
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
        "meta",
        "quorum",
        "selection",
        "hints",
    )
)


def replication(*rooms: str) -> tuple[str, ...]:
    """What a room of replication may import: the base of replication and these rooms."""
    return (*BELOW_REPLICATION, *REPLICATION_BASE, *(f"peer.replication.{room}" for room in rooms))


def peer_rooms(*rooms: str) -> tuple[str, ...]:
    """What a room of `peer/` may import: the base, the format levels, `jobs` and these rooms."""
    return (*BASE, "ring.levels", "peer.jobs", *(f"peer.{room}" for room in rooms))


# The project's modules that each room may import. The longest matching prefix counts.
ALLOWED: dict[str, tuple[str, ...]] = {
    "ring": ("ring",),
    "gossip": ("gossip",),
    **dict.fromkeys(BASE, BASE),
    "peer.client": (
        "peer.client",
        "peer.errors",
        "peer.base.addresses",
        "peer.base.backoff",
        "peer.base.documents",
        "peer.base.etag",
        "peer.base.moved",
        "peer.base.textfile",
        "peer.base.uncoded",
    ),
    "peer.jobs": peer_rooms(),
    "peer.storage": peer_rooms("storage"),
    "peer.rpc": peer_rooms("rpc"),
    "peer.outgoing": peer_rooms("outgoing", "rpc.resolver"),
    "peer.tls": peer_rooms("tls"),
    "peer.membership": (*peer_rooms("membership", "rpc.resolver"), "gossip"),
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
    "peer.objects": peer_rooms("objects", "replication"),
    "peer.accounts": (*peer_rooms("accounts", "objects", "replication"), "ring"),
    "peer.notifications": peer_rooms("notifications", "objects", "accounts", "replication", "outgoing"),
    "peer.oidc": peer_rooms("oidc", "outgoing", "accounts", "objects", "replication"),
    "peer.recovery": (*peer_rooms("recovery", "storage", "replication", "objects"), "ring"),
    "peer.access": peer_rooms("access", "accounts", "objects", "replication"),
    "peer.bucketsettings": peer_rooms(
        "bucketsettings", "access", "notifications", "accounts", "objects", "replication"
    ),
    "peer.backup.target": peer_rooms("backup.target"),
    "peer.backup": (
        *peer_rooms(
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
    "peer.http": peer_rooms("http", "tls", "access", "oidc", "objects", "accounts", "replication.replica"),
    "peer.status": (
        *peer_rooms("status", "membership", "objects", "replication", "storage", "tls"),
        "ring",
    ),
    **dict.fromkeys(JUDGES, (*FOR_CLIENTS, "peer.base.remedies")),
    "peer.alerts": peer_rooms("alerts", "status", "accounts", "outgoing", "replication"),
    "peer.rewind": peer_rooms(
        "rewind", "http.accesslog", "http.context", "access", "objects", "replication.replica"
    ),
    "peer.moves": peer_rooms("moves", "access", "accounts", "objects", "replication"),
    "peer.clusterkey": (
        *peer_rooms("clusterkey", "backup", "accounts", "objects", "replication", "storage"),
        "ring",
    ),
    "peer.console": peer_rooms("console"),
    "peer.api": (
        *peer_rooms(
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
    "peer.s3": (
        *peer_rooms(
            "s3", "http", "bucketsettings", "access", "objects", "replication", "accounts", "notifications"
        ),
        "ring",
    ),
    "peer.metrics": ("peer", "ring"),
    "peer.runtime": ("peer", "ring", "gossip"),
    "peer.machine": ("peer", "ring", "gossip"),
    "atoll": ("peer.client",),
    "atoll.__main__": ("tools.cli",),
    "tui": (
        "tui",
        "peer.client",
        "peer.errors",
        "peer.base.moved",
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
    "tools.lab.chaos": ("tools", "peer.client", "peer.recovery", "peer.errors", "peer.base.words"),
    "tools.cli.machine.recover": (
        "tools.cli",
        "tools.clikit",
        "peer.recovery",
        "peer.errors",
        "peer.base.system",
        "peer.base.filetimes",
    ),
    "tools.cli.machine.peer_command": (
        "tools",
        "peer.base.addresses",
        "peer.base.system",
        "peer.runtime.option",
        "peer.runtime.settings",
        "peer.errors",
        "peer.runtime.run",
    ),
    **dict.fromkeys(
        ("tools.cli.cluster.doctor", "tools.cli.cluster.checkup"),
        (
            *("tools", "tui", "peer.client", "peer.errors", "peer.base.remedies", "peer.runtime.settings"),
            "peer.runtime.examine",
            *FOR_CLIENTS,
        ),
    ),
    "tools.clikit.local_peer": (
        *(
            "peer.client",
            "peer.errors",
            "peer.base.addresses",
            "peer.runtime.settings",
            "peer.storage.datadir",
        ),
        *("peer.accounts.machine", "peer.accounts.sealing"),
    ),
    "tools.cli.machine.serve_command": (
        *("tools", "peer.errors"),
        *("peer.runtime.settings", "peer.machine.settings", "peer.machine.supervisor"),
    ),
    # They check a file by the peers' own rules, before a peer runs.
    **{
        f"tools.cli.apply.{name}": ("tools", "peer", "ring.levels")
        for name in ("wishes", "settings", "changes", "rights")
    },
    "tools.cli.admin.keys": ("tools", "peer.client", "peer.errors", "peer.access.actions"),
    "tools.cli.cluster.ringchange": (
        *("tools", "peer.client", "peer.errors", "peer.base.words", "peer.runtime.settings", "ring.levels"),
    ),
    "tools.container": ("tools.container",),  # probes run often, so they import nothing large
    "tools.container.keys": ("tools.cli", "tools.clikit", "peer.errors", "peer.base", "peer.storage"),
    **dict.fromkeys(
        ("tools.restoring", "tools.cli.backup.restore"),
        (
            "tools",
            "peer.client",
            "peer.backup.target",
            "peer.errors",
            "peer.base.filetimes",
            "peer.base.textfile",
            "ring.levels",
        ),
    ),
    **dict.fromkeys(  # a dry run says which names and policies the peers would refuse
        ("tools.importing.users", "tools.importing.minio_accounts", "tools.importing.minio_policies"),
        ("tools.importing", "peer.client", "peer.errors", "peer.access", "peer.accounts"),
    ),
    "tools.cli.machine.init_command": ("tools", "peer.runtime.bootstrap"),
    "tools": (
        "tools",
        "peer.base.moved",
        "tui",
        "peer.client",
        "peer.errors",
        "peer.base.backoff",
        "peer.base.denials",
        "peer.base.documents",
        "peer.base.etag",
        "peer.base.filetimes",
        "peer.base.labels",
        "peer.base.pace",
        "peer.runtime.settings",
        "peer.base.system",
        "peer.base.textfile",
        *FOR_CLIENTS,
    ),
}

# Rooms that get clock, random numbers, network and disk from their callers.
PURE = ("ring", "gossip", "peer/jobs", "peer/replication")
IMPURE_MODULES = {"time", "random", "socket", "threading", "os", "select", "subprocess", "secrets", "uuid"}
LOOPLESS = ("ring", "gossip")
"""These packages have only functions and state machines, without even an event loop."""


def modules() -> Iterator[tuple[str, Path]]:
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            yield ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"), path


def imports(path: Path, module: str) -> Iterator[tuple[int, str]]:
    """Yield line and name of each imported package and module."""
    for line, base, names in statements(path, module):
        yield line, base
        for name in names:
            if is_module(f"{base}.{name}"):
                yield line, f"{base}.{name}"


@cache
def statements(path: Path, module: str) -> list[tuple[int, str, list[str]]]:
    """Each import, also those for type hints and within functions: line, source, and imported names."""
    package = module if path.name == "__init__.py" else module.rpartition(".")[0]
    found = []
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name, []) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                parts = package.split(".")
                base = ".".join([*parts[: len(parts) - node.level + 1], *([base] if base else [])])
            found.append((node.lineno, base, [alias.name for alias in node.names]))
    return found


def is_module(name: str) -> bool:
    return (ROOT / Path(*name.split("."))).with_suffix(".py").exists()


def rule_for(module: str) -> tuple[str, ...] | None:
    """What a module may import, by the rule of the module itself or of the nearest package around it; None if there is no
    rule."""
    parts = module.split(".")
    for length in range(len(parts), 0, -1):
        rule = ALLOWED.get(".".join(parts[:length]))
        if rule is not None:
            return rule
    return None


def within(name: str, rooms: tuple[str, ...]) -> bool:
    """Whether the module is one of these rooms or lies in one."""
    return any(name == room or name.startswith(room + ".") for room in rooms)


@pytest.mark.parametrize(
    ("module", "path"), list(modules()), ids=lambda value: value if isinstance(value, str) else ""
)
def test_imports_go_down_only(module: str, path: Path) -> None:
    """Goal: a module imports only what ALLOWED lists for its room."""
    rule = rule_for(module)
    if rule is None:
        return  # package docstrings
    for line, name in imports(path, module):
        if name.split(".")[0] in PACKAGES and "." in name and not within(name, rule):
            target = ROOT / Path(*name.split("."))
            if (
                target.is_dir()
                and (target / "__init__.py").exists()
                and any(room.startswith(name) for room in rule)
            ):
                continue
            pytest.fail(
                f"{path.relative_to(ROOT)}:{line} imports {name}; allowed for {module}: {', '.join(rule) or 'nothing'}"
            )


TOOLS = ("clikit", "restoring", "importing", "cli", "container", "dev", "lab")
"""The rooms of `tools/`, the lowest first."""


@pytest.mark.parametrize("room", TOOLS[:-1])
def test_a_tool_imports_no_tool_above_it(room: str) -> None:
    """Goal: the rooms of `tools/` form no circle, and none of them imports the laboratory."""
    above = tuple(f"tools.{name}" for name in TOOLS[TOOLS.index(room) + 1 :])
    mine = [(module, path) for module, path in modules() if within(module, (f"tools.{room}",))]
    assert mine
    assert not [
        (module, name) for module, path in mine for _, name in imports(path, module) if within(name, above)
    ]


def needed(path: Path, module: str) -> set[str]:
    """The modules and packages whose names this module uses."""
    found = set()
    for _, base, names in statements(path, module):
        parts = {f"{base}.{name}" for name in names}
        found |= {part if is_module(part) else base for part in parts} or {base}
    return found - {module}


def circles() -> set[frozenset[str]]:
    """The groups of modules that import each other, directly or indirectly (Tarjan's algorithm)."""
    graph = {module: needed(path, module) for module, path in modules()}
    found: set[frozenset[str]] = set()
    order: dict[str, int] = {}
    lowest: dict[str, int] = {}
    stack: list[str] = []

    def visit(module: str) -> None:
        order[module] = lowest[module] = len(order)
        stack.append(module)
        for other in graph[module] & graph.keys():
            if other not in order:
                visit(other)
            if other in stack:
                lowest[module] = min(lowest[module], lowest[other])
        if lowest[module] == order[module]:
            at = stack.index(module)
            group = frozenset(stack[at:])
            del stack[at:]
            if len(group) > 1:
                found.add(group)

    for module in graph:
        if module not in order:
            visit(module)
    return found


ONLY_IN = {
    r"\bPermit\(|\b(CALLER|JUDGED)\.set\(": ("access/gate.py", "objects/callers.py"),
    r"\b(as_system|acting_for)\b": (
        *("access/", "objects/callers.py"),
        "backup/objects.py",  # no caller's rights may make a key look deleted
        *("backup/setup.py", "backup/trial.py"),  # whether a bucket or a trial's file exists, for operators
        "objects/renames.py",  # it finishes what the gate has allowed (RENAME-5)
        *(
            "runtime/peer.py",
            "accounts/quotas/enforcement.py",
            "accounts/quotas/reports.py",
        ),  # workers; limits and sums of buckets
    ),
    r"\b(Objects|Gate)\(": (
        "access/gate.py",
        "objects/",
        "access/received.py",
        "runtime/assembly.py",
    ),
    r"\bcontext\.objects\b": ("http/sending.py",),  # it sends what a handler has found through a permit
    r"\bprincipal\.(need|need_whole|need_unlock|may|knows)\b": ("access/gate.py", "accounts/"),
}
"""What only these files of `peer/` may do."""


@pytest.mark.parametrize("pattern", ONLY_IN)
def test_handlers_reach_objects_only_through_the_gate(pattern: str) -> None:
    """GATE-1: nothing else makes a permit, opens a bucket, or judges grants."""
    room = ROOT / "peer"
    found = {
        str(path.relative_to(room)) for path in room.rglob("*.py") if re.search(pattern, path.read_text())
    }
    assert found and not [name for name in found if not name.startswith((*ONLY_IN[pattern], "client/"))]


def test_no_circle_of_imports() -> None:
    """Goal: no modules import each other in a circle, type hints included."""
    assert not [" <-> ".join(sorted(circle)) for circle in circles()]


@pytest.mark.parametrize("room", PURE)
def test_pure_packages_import_no_clock_randomness_or_io(room: str) -> None:
    """Goal: ring, gossip and replication import no module for clocks, random numbers, sockets, threads or processes. The
    first two also use no event loop."""
    banned = IMPURE_MODULES | ({"asyncio"} if room in LOOPLESS else set())
    for path in sorted((ROOT / room).rglob("*.py")):
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for line, name in imports(path, module):
            assert name.split(".")[0] not in banned, f"{path.relative_to(ROOT)}:{line} imports {name}"


def test_no_file_names_a_path_of_the_development_machine() -> None:
    """Goal: no file refers to the machine or the folders where the project is developed."""
    words = ("../" + "shared", "/wo" + "rk/", "/op" + "t/wheels")
    tops = [top for top in ROOT.iterdir() if not within_ignored(top)]
    for path in sorted(path for top in tops for path in (top, *top.rglob("*"))):
        if path.suffix in {".py", ".md", ".toml", ".sh", ".json", ".tcss"} and not within_ignored(path):
            text = path.read_text("utf-8", "replace")
            assert not any(word in text for word in words), f"{path.relative_to(ROOT)} names the workplace"


def within_ignored(path: Path) -> bool:
    ignored = {
        ".git",
        ".notes",
        "build",
        "dist",
        ".mypy_cache",
        ".ruff_cache",
        ".hypothesis",
        "atoll-data",
    }
    parts = path.relative_to(ROOT).parts
    return parts[0].startswith(".venv") or bool(ignored.intersection(parts))


@pytest.mark.parametrize(
    "package",
    [
        *("ring", "gossip", "tools/lab/chaos", "tools/lab/churn"),
        *sorted(
            str(path.parent.relative_to(ROOT))
            for top in ("peer", "tools/lab/sim")
            for path in (ROOT / top).rglob("__init__.py")
        ),
    ],
    ids=str,
)
def test_a_package_docstring_lists_exactly_its_modules(package: str) -> None:
    """Goal: the table in a package's docstring lists exactly the modules and packages in it."""
    folder = ROOT / package
    text = ast.get_docstring(ast.parse((folder / "__init__.py").read_text())) or ""
    beside = {path.stem for path in folder.glob("*.py")} | {
        path.parent.name for path in folder.glob("*/__init__.py")
    }
    assert in_table(text) == beside - {"__init__"}


def in_table(text: str) -> set[str]:
    """The names at the beginning of lines such as `name, other  their purpose`."""
    found: set[str] = set()
    for line in text.splitlines():
        for column in re.split(r" {2,}", line.strip().removeprefix("- "))[:-1]:
            names = [name.strip("`/") for name in column.split(", ")]
            if not all(re.fullmatch(r"[a-z_0-9]+", name) for name in names):
                break
            found.update(names)
    return found


def test_the_listing_of_a_folder_fits_a_screen() -> None:
    """Goal: a folder with more than 36 entries is split by subject."""
    entries = Counter(
        path.parent.relative_to(ROOT)
        for top in (*PACKAGES, "tests")
        for path in (ROOT / top).rglob("[!_.]*")
        if path.suffix != ".pyc" and "node_modules" not in path.parts
    )
    assert {folder: count for folder, count in entries.items() if count > 36} == {}


def test_no_test_imports_another() -> None:
    """Goal: what tests share is in tests/support."""
    for path in sorted((ROOT / "tests").rglob("*.py")):
        imported = re.findall(r"^\s*(?:from|import) (tests\.\S+)", path.read_text(), re.MULTILINE)
        assert [name for name in imported if not within(name, ("tests.support",))] == [], path
