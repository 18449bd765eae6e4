"""How much clients have stored, and requests that a quota refused."""

from peer.gateway.metrics.families import Families, counter, counters, gauge
from peer.identity.accounts.service import Accounts


def families(accounts: Accounts) -> Families:
    """Metrics of usage and quota refusals. Usage covers only the partitions that have this peer as first owner, as far
    as they are counted yet."""
    held = accounts.usage.first()
    yield gauge(
        "atoll_usage_bytes",
        "Bytes of objects, old versions and parts in the partitions that have this peer as first owner.",
        held.bytes,
    )
    yield gauge(
        "atoll_usage_objects",
        "Objects and old versions in the partitions that have this peer as first owner.",
        held.objects,
    )
    yield counter(
        "atoll_usage_questions", "Times all peers were asked what is stored: for quotas and for reports.",
        accounts.usage.asked,
    )  # fmt: skip
    yield counters(
        "atoll_quota_refusals", "Requests refused because a limit is reached, by what has the limit.", ["limit"],
        accounts.quotas.refused,
    )  # fmt: skip
