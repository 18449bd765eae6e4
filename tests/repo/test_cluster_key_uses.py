"""Goal: whoever derives a key, seals or marks something, or reads the cluster key has said what `atoll ring rotate-key`
does with it."""

from __future__ import annotations

import ast
import re
from collections import Counter
from functools import cache

from peer.clusterkey.stored import SEALED
from tests import ROOT

DERIVING = {
    "HKDF",
    "HKDFExpand",
    "Sealer",
    "Authority",
    "Keyring",
    "Handshake",
    "_derived",
    "_derive",
    "_hkdf",
}
READING = {"read_cluster_keys", "cluster_keys", "marking", "first_marking"}
SEALING = {"seal", "mark", "open", "open_token", "resealed"}

STORED = "sealed again (SEALED)"
TOKEN = "ends with the key: it is opened by open_token"
FOLLOWS = "follows the key in use at once"
FILES = "reads key files, and takes any of their lines"
OTHER = "not from the cluster key"

USES = {
    "gossip/keyring.py": (3, FOLLOWS),
    "peer/accounts/applied.py": (2, "marked with the first key, which the epoch keeps, sealed"),
    "peer/accounts/keys.py": (3, STORED),
    "peer/accounts/links.py": (4, f"the token is {STORED}; the cookie for a password ends"),
    "peer/accounts/machine.py": (2, TOKEN),
    "peer/accounts/passes.py": (2, TOKEN),
    "peer/accounts/providers.py": (2, STORED),
    "peer/accounts/sealing.py": (
        10,
        "derives from the key in use; former keys only open rows, and check their marks",
    ),
    "peer/accounts/signin/factors.py": (4, STORED),
    "peer/accounts/signin/proofs.py": (
        7,
        f"marked with the first key, or with one in the row that is {STORED}",
    ),
    "peer/accounts/temporary.py": (2, TOKEN),
    "peer/api/data/rewind.py": (2, TOKEN),
    "peer/backup/catalog/accounts.py": (
        1,
        "opens rows; a backup holds nothing that the cluster key has sealed",
    ),
    "peer/backup/records.py": (2, STORED),
    "peer/backup/restore/accounts.py": (2, STORED),
    "peer/clusterkey/held.py": (8, "seals the former keys anew for each new one"),
    "peer/clusterkey/rotation.py": (2, "reports fingerprints"),
    "peer/clusterkey/stored.py": (1, STORED),
    "peer/machine/entering.py": (4, f"{FILES}; its fingerprints serve only a founding"),
    "peer/machine/looking.py": (1, FILES),
    "peer/machine/newcomer.py": (1, FILES),
    "peer/machine/supervisor.py": (1, FILES),
    "peer/membership/service.py": (1, FOLLOWS),
    "peer/notifications/targets.py": (2, STORED),
    "peer/oidc/flow.py": (2, TOKEN),
    "peer/rpc/hello.py": (2, FOLLOWS),
    "peer/rpc/noise.py": (5, "the keys of a connection end with it, and it ends with the cluster key"),
    "peer/runtime/assembly.py": (15, FOLLOWS),
    "peer/runtime/bootstrap.py": (2, FILES),
    "peer/runtime/identity_files.py": (2, FILES),
    "peer/runtime/peer.py": (10, FOLLOWS),
    "peer/runtime/run.py": (1, FILES),
    "peer/runtime/tls_options.py": (1, FOLLOWS),
    "peer/storage/datadir.py": (1, FILES),
    "peer/tls/authority.py": (3, "a new authority; clients need its certificate"),
    "tools/clikit/local_peer.py": (2, FOLLOWS),
    "peer/backup/target/marks.py": (1, OTHER),
    "peer/backup/target/records.py": (1, OTHER),
    "peer/base/sigv4.py": (2, OTHER),
    "peer/outgoing/webhook.py": (1, OTHER),
    "peer/objects/encryption/ciphers.py": (4, OTHER),
    "peer/objects/encryption/customer.py": (1, OTHER),
    "peer/objects/encryption/masters.py": (2, OTHER),
    "peer/runtime/selftest.py": (2, OTHER),
    "peer/s3/auth/signature.py": (1, OTHER),
}
"""File -> how many such uses it has, and what becomes of them."""


@cache
def trees() -> list[tuple[str, ast.AST]]:
    """Of the product's files that may have a use."""
    words = re.compile(
        "|".join((*DERIVING, *READING, "sealer", "sealed:", "hmac", "blake", "in_use", r"keys\.accepted"))
    )
    paths = [
        path.relative_to(ROOT)
        for top in ("peer", "gossip", "ring", "tools")
        for path in (ROOT / top).rglob("*.py")
    ]
    texts = {
        path.as_posix(): (ROOT / path).read_text() for path in paths if not path.is_relative_to("tools/lab")
    }
    return [(name, ast.parse(text)) for name, text in texts.items() if words.search(text)]


def is_use(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute):
        owner = ast.unparse(node.value).lower()
        if node.attr in SEALING:
            return "sealer" in owner
        if node.attr in ("accepted", "in_use"):
            return owner.endswith("keys")
        return node.attr in READING or (owner, node.attr) in {("hmac", "digest"), ("hmac", "new")}
    if not isinstance(node, ast.Call):
        return False
    called, words = ast.unparse(node.func), {word.arg for word in node.keywords}
    return called in DERIVING | READING or ("blake" in called and bool(words & {"key", "derive_key_context"}))


def test_every_use_of_a_key_says_what_becomes_of_it() -> None:
    found = Counter(name for name, tree in trees() for node in ast.walk(tree) if is_use(node))
    assert dict(found) == {name: count for name, (count, _) in USES.items()}, (
        "say in USES, and in docs/internals/security.md, what becomes of it when the cluster key is replaced"
    )


def test_a_file_whose_tokens_end_opens_nothing_with_a_former_key() -> None:
    for name in (name for name, (_, fate) in USES.items() if fate == TOKEN):
        assert "sealer.open(" not in (ROOT / name).read_text(), name


def test_every_record_with_a_sealed_field_is_sealed_again() -> None:
    records = {
        node.name
        for _, tree in trees()
        for node in ast.walk(tree)
        if isinstance(node, ast.ClassDef)
        and any(ast.unparse(field).startswith("sealed: bytes") for field in node.body)
    }
    assert records == {one.kind.record.__name__ for one in SEALED}
