"""Which of the user's ATOLL_ variables the peers of `atoll dev` get."""

import os

OF_DEV = frozenset(
    {"ATOLL_DATA", "ATOLL_PORT", "ATOLL_REPLICAS", "ATOLL_TLS", "ATOLL_CONFIG", "ATOLL_OUTPUT"}
)
"""Options of `atoll peer` that other commands have as well. They apply to `atoll dev` itself, or to clients."""
FIXED = frozenset(
    f"ATOLL_{name}"
    for name in (
        "FOUND", "JOIN", "REPLACE", "CLUSTER_KEY_FILE", "NAME", "HOST", "ADVERTISE", "S3_PORT", "API_PORT", "PEER_PORT",
        "TLS_CERT", "TLS_KEY", "FIRST_USER", "FIRST_USER_PASSWORD", "FIRST_USER_PASSWORD_FILE", "PRINT_CONFIG",
    )
)  # fmt: skip
"""What `atoll dev` decides for its peers."""
WITHOUT_OPTION = frozenset({"ATOLL_ENCRYPTION_KEY"})


def peer_settings() -> dict[str, str]:
    """The variables of this process that are settings of a peer, except OF_DEV and FIXED."""
    from peer.runtime.settings import SECRETS
    from tools.cli.machine.peer_command import peer

    flags = (flag for option in peer.params for flag in option.opts if flag.startswith("--"))
    names = {"ATOLL_" + flag[2:].upper().replace("-", "_") for flag in flags} | WITHOUT_OPTION
    names.update(SECRETS.values())
    return {name: value for name in sorted(names - OF_DEV - FIXED) if (value := os.environ.get(name))}


def notices() -> list[str]:
    """Sentences that name the variables which the peers get, and those which are ignored. They show no values."""
    passed, ignored = ", ".join(peer_settings()), ", ".join(sorted(filter(os.environ.get, FIXED)))
    return [
        *([f"the peers get {passed}"] if passed else []),
        *([f"ignored, because `atoll dev` decides that itself: {ignored}"] if ignored else []),
    ]
