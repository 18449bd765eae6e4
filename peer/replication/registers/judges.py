"""Judges that several packages need. A judge decides what a change does with the current value of a register."""

from __future__ import annotations

from peer.replication.registers.coordinator import Assign, Current, Judge, Keep


def delete(current: Current) -> Assign | type[Keep]:
    """Delete the value, unless there is none."""
    return Keep if current.payload is None else Assign(None)


def replace(old: bytes | None, new: bytes | None) -> Judge:
    """Return a judge that stores `new`, without inline bytes, if the payload is still `old`. Otherwise it keeps the
    value, without an error. None stands for no value."""
    wanted = Assign(new)

    def judge(current: Current) -> Assign | type[Keep]:
        """Store `new` if the payload is `old`; otherwise keep the value."""
        return wanted if current.payload == old else Keep

    return judge
