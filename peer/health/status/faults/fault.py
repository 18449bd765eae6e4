"""What every fault has, and how it becomes a `Reason` of the API."""

from typing import ClassVar, Final, Literal, NamedTuple

from msgspec import Struct, structs

from peer.base.reports.records import Reason
from peer.base.reports.steps import Step
from peer.health.status.faults.advice import Advice
from peer.health.status.faults.codes import CODES, Headline

Case = Literal[
    "", "all_files", "encrypted_files", "comparing", "diverged", "may_be_lost", "rechecking", "starting"
]
"""Tells some forms of a health code apart, also for clients (`Reason.case`)."""
NO_DETAILS: Final = "no details yet"
"""Stands in for the cause of a fault that gossip has reported before the peer itself."""


class Words(NamedTuple):
    """A message in its two parts, which the title and the subtitle of status can show separately."""

    statement: str
    explanation: str = ""

    def __str__(self) -> str:
        return f"{self.statement}: {self.explanation}" if self.explanation else self.statement


class Fault(Struct, kw_only=True):
    """A subclass names its health `code`, adds its figures as fields, and words them in `words`.

    Advice has two sources: a subclass overrides `own_advice`, and a rule may set `plan`. Whoever shows or judges a fault
    reads `advice`, which chooses between them.
    """

    code: ClassVar[str]
    node: str = ""
    """The peer that the fault is about; the first one, if it is about all peers of a machine."""
    machine: str = ""
    """The machine that the fault is about, as a whole or through one of its disks."""
    case: Case = ""
    plan: Advice | None = None
    """Advice that a rule has worked out from the state of the whole cluster, which the fault does not know."""
    is_removable: bool = False
    """Whether the cluster can go on without this peer or machine, which is down."""

    def words(self) -> Words:
        raise NotImplementedError

    def own_advice(self) -> Advice | None:
        """Advice that follows from the fault's own fields, if any."""
        return None

    @property
    def message(self) -> str:
        return str(self.words())

    @property
    def short_message(self) -> str:
        """The message without details that the summary leaves out."""
        return self.message

    @property
    def advice(self) -> Advice | None:
        """The advice that applies. With None, status shows the usual remedy of the code."""
        return self.plan or self.own_advice()

    @property
    def steps(self) -> tuple[Step, ...]:
        """The steps of `advice`; empty if there is no advice, or if it is a fixed text."""
        return advice.steps if (advice := self.advice) else ()

    @property
    def subject(self) -> str:
        """Without a `node`: the peer or disk that the fault is about, if any."""
        return ""

    @property
    def headline(self) -> Headline:
        return CODES[self.code].headline

    @property
    def figures(self) -> tuple[object, ...]:
        """The values of the fields that the subclass has added."""
        fields = structs.asdict(self)
        return tuple(value for name, value in fields.items() if name not in Fault.__struct_fields__)

    def to_record(self) -> Reason:
        record: Reason = {"code": self.code, "message": self.message}
        if self.node:
            record["node"] = self.node
        if self.machine:
            record["machine"] = self.machine
        if advice := self.advice:
            record["remedy"] = advice.remedy
            if advice.steps:
                record["steps"] = list(advice.steps)
        if self.is_removable:
            record["removable"] = True
        if self.subject:
            record["subject"] = self.subject
        if self.case:
            record["case"] = self.case
        return record


class PeerFault(Fault):
    """A fault of one running peer. If all peers of a machine have it, one fault with `machine` may stand for them."""

    node: str

    @property
    def who(self) -> str:
        return self.machine or self.node
