"""Faults about master keys, the cluster key and TLS certificates."""

from collections.abc import Sequence

from peer.base.remedies import SERVICE_CONFIG
from peer.base.reports.records import Reason
from peer.base.words import with_verb
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.fault import Fault, PeerFault, Words

# --- keys


def key_problem(unreadable: str | None, missing_key: str | None) -> str:
    if unreadable:
        return f"its master keys cannot be read: {unreadable}"
    return f"it does not have the master key {missing_key}, and answers 503 for encrypted buckets; see --encryption-key-file"


class UnusableKey(PeerFault):
    """A peer lacks a master key that no bucket needs yet, or cannot read its keys."""

    code = "encryption_key"
    problem: str

    def words(self) -> Words:
        return Words(self.who, self.problem)


class MissingKey(PeerFault):
    """A peer or a machine lacks a master key that some bucket needs.

    If no peer has the key, `case` says what cannot be read: "all_files" or "encrypted_files".
    """

    code = "encryption_key"
    problem: str | None
    has_other_key: bool
    holders: Sequence[str]
    """The peers or machines that still have the key."""
    may_restore: bool
    is_served: bool

    def words(self) -> Words:
        cause = self.problem or f"it was given {'another key' if self.has_other_key else 'none'}"
        effect = "encrypted buckets cannot be read or written"
        if self.holders:
            effect += f" there; {with_verb(self.holders, 'has', 'have')} the key"
        elif self.case == "all_files":
            effect = "no file can be read or written"
        return Words(f"{self.who} lacks the master key ({cause}), so {effect}")

    def own_advice(self) -> Advice:
        steps = [step("give_key", machine=self.who)]
        if self.may_restore:
            steps.append(step("restore", otherwise="every copy of the master key is lost"))
        return Advice(tuple(steps), program="atoll serve" if self.is_served else "atoll peer")


class ClusterKeyNotReplaced(Fault):
    code = "cluster_key"

    def words(self) -> Words:
        return Words(
            "the replacement of the cluster key is not finished", "the old key still opens stored secrets"
        )


# --- TLS certificates


class CertificateFault(PeerFault):
    code = "tls_certificate"
    is_refused: bool
    """Whether clients refuse the certificate."""

    def to_record(self) -> Reason:
        record = super().to_record()
        return record | {"refused": True} if self.is_refused else record


class CertificateUnusable(CertificateFault):
    """The files of a new certificate cannot be used. The other figures are those of the old one."""

    problem: str
    last_day: str
    has_expired: bool

    def words(self) -> Words:
        until = "its TLS certificate has expired on" if self.has_expired else "the old one expires on"
        return Words(
            self.who, f"its new TLS certificate cannot be used: {self.problem}; {until} {self.last_day}"
        )


class CertificateExpired(CertificateFault):
    last_day: str

    def words(self) -> Words:
        return Words(
            self.who,
            f"its TLS certificate has expired on {self.last_day}, and clients refuse it;"
            " replace the files of --tls-cert and --tls-key",
        )


class CertificateLacksAddress(CertificateFault):
    address: str

    def words(self) -> Words:
        return Words(
            self.who,
            f"its TLS certificate is not for its new address {self.address}, so clients refuse it there",
        )


class CertificateExpires(CertificateFault):
    last_day: str
    left_days: float
    """Rounded to tenths, so that the peers of a machine have equal figures."""

    def words(self) -> Words:
        return Words(
            self.who,
            f"its TLS certificate expires on {self.last_day}, in {self.left_days:.1f} days; have it renewed",
        )


def renew_certificate(machine: str, *, by_setup: bool) -> Advice:
    how = "replace the files of --tls-cert and --tls-key"
    if by_setup:
        how = (
            f"overwrite the files that `tls-cert` and `tls-key` name in {SERVICE_CONFIG},"
            " not the originals that setup has copied"
        )
    return advice(step("renew", machine=machine, purpose=f"{how}; no restart is needed"))
