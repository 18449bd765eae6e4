"""`python -m tests.support.changed COMMIT` prints the test files that the changes since that commit concern.

A package of the source concerns the folders of tests that have its name, those in ALSO, and the tests that import the
changed module. A helper or a file of data concerns the tests that name it, directly or through other helpers.
"""

import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from tests import ROOT
from tests.support.sources import sources

SOURCE = ("atoll", "deploy", "gossip", "peer", "ring", "tools", "tui")
EVERYTHING = (
    "pyproject.toml",
    "requirements",
    "peer/base/",
    "atoll/errors.py",
    "atoll/base/",
    "atoll/__init__.py",
)
"""Changes of these concern all tests."""
GROUPS = ("gateway", "health", "identity", "network", "runtime", "services")
"""The layers of `peer/` whose packages have tests of their own."""
ALSO = {
    "browser": "console api",
    "terminal": "tui reports",
    "repo": "atoll container deploy",
    "sim": "backup gossip jobs lab objects replication ring",
    "spec": "replication",
    "cluster/identity/access": "api s3",
    "cluster/identity/accounts": "access oidc",
    "cluster/gateway/api": "access accounts bucketsettings console http moves objects rewind",
    "cluster/services/backup": "restoring",
    "cluster/cli": "apply client clikit serve setup tools",
    "cluster/containers": "container deploy",
    "cluster/gateway/dav": "access api http moves objects",
    "cluster/deploy": "atoll container metrics",
    "cluster/runtime/machine": "runtime serve status",
    "cluster/model": "access accounts api backup moves objects restoring rewind s3",
    "cluster/services/notifications": "outgoing",
    "cluster/services/offsite": "backup outgoing",
    "cluster/peers": "clusterkey gossip membership objects recovery replication ring rpc runtime storage tls",
    "cluster/gateway/s3": "access bucketsettings http objects",
    "cluster/health/status": "reports",
    "cluster/tools": "lab",
    "unit/cli": "apply clikit serve setup",
    "unit/gateway/dav": "access api http moves objects",
    "unit/services/offsite": "backup",
    "unit/tools": "lab",
}
"""A folder of tests -> the packages of other names that it tests."""


def changed_files(since: str, root: Path = ROOT) -> list[str]:
    """What differs from the last commit that HEAD shares with `since`, uncommitted and new files included."""

    def git(*words: str) -> list[str]:
        printed = subprocess.check_output(["git", *words], cwd=root, text=True, timeout=60)
        return printed.split("\0")[:-1]

    tracked = git("diff", "-z", "--name-only", "--no-renames", "--merge-base", since, "--")
    return tracked + git("ls-files", "-z", "--others", "--exclude-standard")


def folders_of(file: str) -> list[str]:
    """The folders all of whose tests a file concerns. Some may not exist."""
    top, *rest = file.split("/")
    if file.startswith(EVERYTHING):
        return ["tests"]
    if top == "tests" and (rest[-1] == "conftest.py" or rest == ["__init__.py"]):
        return [file.rpartition("/")[0]]
    if top not in SOURCE:
        return []
    package = rest[0] if top in ("atoll", "peer", "tools") and len(rest) > 1 else top
    mirror = package
    if package in GROUPS and len(rest) > 2:
        package, mirror = rest[1], f"{package}/{rest[1]}"
    others = [folder for folder, packages in ALSO.items() if package in packages.split()]
    return [f"tests/{folder}" for folder in (f"unit/{mirror}", f"cluster/{mirror}", *others)]


def concerned_tests(changed: Iterable[str]) -> list[str]:
    concerned = set(changed)
    pending = list(concerned)
    while pending:
        file = pending.pop()
        # Most helpers import much of the source, so only a test's own imports of it count.
        users = {user for user in _users_of(file) if file.startswith("tests/") or _is_test(user)}
        pending += users - concerned
        concerned |= users
    folders = tuple(f"{folder}/" for file in concerned for folder in folders_of(file))
    return [
        file
        for file in sources("tests")
        if _is_test(file) and (file in concerned or file.startswith(folders))
    ]


def _users_of(file: str) -> list[str]:
    if _is_test(file):
        return []
    path = PurePosixPath(file)
    name, pattern = path.name, re.escape(path.name)
    if path.suffix == ".py":
        module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        package, _, name = module.rpartition(".")
        pattern = rf"{module}\b|from {package} import (?:\([^)]*|.*)\b{name}\b"
    elif file.startswith("tests/data/"):
        name = re.split(r"\W", path.parts[2])[0]
        pattern = rf"{re.escape(path.parts[2])}|{name}-[{{*]"  # also f"level-{level}.tar.xz"
    return [user for user, text in sources("tests").items() if name in text and re.search(pattern, text)]


def _is_test(file: str) -> bool:
    return file.rpartition("/")[2].startswith("test_")


if __name__ == "__main__":
    since = sys.argv[1]
    try:
        print("\n".join(concerned_tests(changed_files(since))))
    except subprocess.CalledProcessError:
        sys.exit(f"cannot compare with {since}; name a commit, as in `make test-changed SINCE=HEAD~3`")
