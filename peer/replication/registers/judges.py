"""Judges that several packages need. A judge decides what a change does with the current value of a register."""

from peer.replication.registers.coordinator import Assign, Current, Judge, Keep


def delete(current: Current) -> Assign | type[Keep]:
    """Write a tombstone, unless the key is absent."""
    return Keep if current.payload is None else Assign(None)


def replace(old: bytes | None, new: bytes | None) -> Judge:
    """Compare-and-swap: a judge that stores `new`, without inline bytes, if the payload is still `old`. Otherwise it
    keeps the value, without an error. None stands for no value."""
    wanted = Assign(new)

    def judge(current: Current) -> Assign | type[Keep]:
        return wanted if current.payload == old else Keep

    return judge
