"""Faults about data that Atoll moves or repairs by itself."""

from collections.abc import Sequence

from peer.base.words import counted, with_verb
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.fault import Case, Fault, PeerFault, Words

# --- changes of the ring


class Move(Fault, kw_only=True):
    """A part of a change of the ring."""

    blockers: str = ""
    """The members that keep the change from finishing, because they cannot store what they must."""

    @property
    def message(self) -> str:
        return super().message + (f"; this waits for {self.blockers}" if self.blockers else "")


class Leaving(Move):
    code = "leaving"
    name: str

    def words(self) -> Words:
        return Words(f"{self.name} is leaving", "it hands over its data, and then stops by itself")

    def own_advice(self) -> Advice:
        return advice(
            step("wait", purpose=f"status no longer says that {self.name} is leaving, and keep it running")
        )


def wait_for_join(peers: Sequence[str], *, are_seen: bool, may_abort: bool = False) -> Advice:
    """Replaces the advice to add or start something while `peers` are joining."""
    then = "Stop nothing meanwhile" if are_seen else "If this lasts, start it again"
    wait = step("wait", purpose=f"{with_verb(peers, 'has', 'have')} joined. {then}")
    case = "you have put its former disk back instead"
    abort = step("run", purpose="cancel the join", command="atoll ring abort", otherwise=case)
    return advice(wait, abort) if may_abort else advice(wait)


class RingChanging(Move):
    code = "ring_changing"
    replicas: int
    queued: Sequence[str]

    def words(self) -> Words:
        replicas = counted(self.replicas, "partition replica")
        text = f"the ring is being changed; new and remaining owners still compare the metadata of {replicas}"
        if self.queued:
            text += f"; {with_verb(self.queued, 'waits for its', 'wait for their')} turn to join"
        return Words(text)


class ChunksMoving(Move):
    code = "chunks_moving"
    replicas: int

    def words(self) -> Words:
        return Words(
            f"new owners still have to fetch the chunks of about {counted(self.replicas, 'partition replica')}"
        )


class CodedChunksMoving(Move):
    code = "chunks_moving"
    partitions: int
    """The largest number that any one peer has still to fetch."""

    def words(self) -> Words:
        partitions = counted(self.partitions, "partition")
        return Words(f"new owners and holders still have to fetch chunks, each of up to {partitions}")


class CheckingAfterStart(Move):
    code = "chunks_moving"
    case: Case = "starting"

    def words(self) -> Words:
        return Words("peers that have just started check that they have all chunks")


# --- fragments that may not be in their places


class FragmentsUnconfirmed(Move):
    code = "fragments_moving"

    def words(self) -> Words:
        return Words("the peers have yet to confirm that all fragments are in their places")


class FragmentsToMove(Move):
    code = "fragments_moving"
    count: int
    has_code: bool

    def words(self) -> Words:
        action = "moved or recoded" if self.has_code else "turned into copies"
        return Words(f"{counted(self.count, 'fragment is', 'fragments are')} still to be {action}")


class FragmentsOnAbsentPeers(Move):
    code = "fragments_moving"
    peers: str

    def words(self) -> Words:
        return Words(f"fragments that were still to be moved may be only on {self.peers}")


class FragmentsSought(Move):
    code = "fragments_moving"
    peers: str

    def words(self) -> Words:
        return Words(f"misplaced fragments are still being looked for on {self.peers}")


# --- writes that some owners have missed


class CatchingUp(PeerFault):
    code = "catching_up"

    def words(self) -> Words:
        return Words(f"{self.who} compares its copies with the others, and fetches what it lacks")


class CheckingObjects(Fault):
    code = "catching_up"

    def words(self) -> Words:
        return Words("after `atoll recover epoch` the peers check whether every object still has its bytes")


class ChangesMissed(Fault):
    code = "changes_missed"
    count: int

    def words(self) -> Words:
        return Words(
            f"{counted(self.count, 'change has', 'changes have')} not reached every owner yet;"
            " the owners that were away fetch what they missed"
        )


class HintsDropped(Fault):
    code = "hints_dropped"

    def words(self) -> Words:
        return Words(
            "a peer may have missed changes that no hint covers; the peers are comparing their copies"
        )
