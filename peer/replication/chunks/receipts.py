"""Tracks which peers have written a chunk (`Receipt`), and confirms many such chunks at once (`Confirmation`)."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from atoll.errors import Full, Unavailable
from peer.replication.chunks.confirm import Written, confirm_page
from peer.replication.chunks.shared import Shared
from peer.replication.chunks.timings import GATHER_S, LATE_S
from peer.replication.env import Signal
from peer.replication.selection import SILENT_S


@dataclass(slots=True)
class Receipt:
    """The answers to the put of one chunk, including late ones. A slot is named by the id of its owner or holder."""

    name: bytes
    tag: int
    records: Mapping[str, bytes]
    """Slot -> name of its copy or fragment."""
    enough: Callable[[Mapping[str, str]], bool]
    """Whether these members, each with its slot, suffice to acknowledge the chunk."""
    k: int = 1
    """How many slots suffice to read it."""
    deferred: set[str] = field(default_factory=set)
    """The members whose OK means *written*, until they are asked to confirm."""
    pending: Mapping[str, str] = field(default_factory=dict)
    """Member that has not answered the put -> slot."""
    written: dict[str, str] = field(default_factory=dict)
    """Member that may still confirm -> slot."""
    durable: dict[str, str] = field(default_factory=dict)
    """Member -> slot."""
    hinted: set[str] = field(default_factory=set)
    on_change: Callable[[], None] = lambda: None

    def took(self, member: str, slot: str) -> None:
        (self.written if member in self.deferred else self.durable)[member] = slot

    def waits_for(self, pending: Mapping[str, str]) -> None:
        """Record which members have not answered yet. The put calls this after each answer."""
        self.pending = pending
        self.on_change()

    @property
    def possible(self) -> dict[str, str]:
        """The slots of the members at which the chunk is durable or may become so."""
        return {**self.durable, **self.written, **self.pending}


class Confirmation:
    """Asks the members that wrote these chunks to confirm them, then keeps hints for the empty slots (CONFIRM-5). It starts
    on construction and runs until all members have answered or failed, which may be after `unconfirmed` has returned."""

    def __init__(self, shared: Shared, receipts: Sequence[Receipt], attempt: bytes, back: bytes) -> None:
        self._shared = shared
        self._receipts = receipts
        self._attempt, self._back = attempt, back
        self.silent: set[str] = set()
        """The members that did not answer within SILENT_S."""
        self.full: set[str] = set()
        self._changed = Signal(shared.env)
        self._active_s = shared.env.awake.now()
        self._is_gathering = any(receipt.pending for receipt in receipts)
        if self._is_gathering:
            shared.env.call_later(GATHER_S, self._ask_all)
        for receipt in receipts:
            receipt.on_change = self._advance
        self._advance()

    async def unconfirmed(self) -> list[bytes]:
        """Wait for the outcome, and return the names of the chunks that have too few confirmations."""
        env = self._shared.env
        while True:
            lacking = [receipt for receipt in self._receipts if not receipt.enough(receipt.durable)]
            remaining_s = self._active_s + LATE_S - env.awake.now()
            if not any(_is_worth_waiting(receipt, is_late=remaining_s <= 0) for receipt in lacking):
                return list(dict.fromkeys(receipt.name for receipt in lacking))
            timer = env.call_later(max(remaining_s, GATHER_S), self._changed.set)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()

    def _ask_all(self) -> None:
        self._is_gathering = False
        self._advance()

    def _advance(self) -> None:
        writing = {member for receipt in self._receipts for member in receipt.pending if self._is_gathering}
        to_confirm: dict[str, list[Receipt]] = {}
        for receipt in self._receipts:
            self._hint(receipt)
            for member in sorted(receipt.deferred.intersection(receipt.written) - writing):
                receipt.deferred.remove(member)
                to_confirm.setdefault(member, []).append(receipt)
        for member, receipts in to_confirm.items():
            self._active_s = self._shared.env.awake.now()
            self._shared.env.spawn(self._confirm(member, receipts), "confirmation")
        self._changed.set()

    async def _confirm(self, member: str, receipts: list[Receipt]) -> None:
        shared, began_s = self._shared, self._shared.env.now()
        writes = [Written(member, r.tag, r.records[r.written[member]], self._attempt) for r in receipts]
        confirmed: Collection[Written] = ()
        try:
            failures = await confirm_page(shared, writes)
            confirmed = writes - failures.keys()
            shared.counts["confirmed"] += len(confirmed)
            self.full.update(member for error in failures.values() if isinstance(error, Full))
            if not isinstance(failures.get(writes[0]), Unavailable):
                self._active_s = shared.env.awake.now()
            elif shared.env.now() - began_s >= SILENT_S - 0.01:
                self.silent.add(member)
                shared.stragglers.late(member)
        finally:
            for receipt, write in zip(receipts, writes, strict=True):
                slot = receipt.written.pop(member)
                if write in confirmed:
                    receipt.durable[member] = slot
        self._advance()

    def _hint(self, receipt: Receipt) -> None:
        store = self._shared.store
        empty = receipt.records.keys() - receipt.possible.values() - receipt.hinted
        if empty and receipt.enough(receipt.durable):
            receipt.hinted |= empty
            missed = store.hints.missed_chunk if receipt.k == 1 else store.hints.missed_fragment
            for slot in sorted(empty):
                missed(slot, store.key_of(receipt.records[slot]) + self._attempt, self._back)


def _is_worth_waiting(receipt: Receipt, *, is_late: bool) -> bool:
    """Whether further answers may make the chunk readable or, if they are not late yet, confirm it."""
    if receipt.written and len(receipt.durable) < receipt.k:
        return True
    return not is_late and receipt.enough(receipt.possible)
