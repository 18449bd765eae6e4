"""Parses and applies an operator's choice of erasure code: `auto`, `4+2` or `off`."""

import re

from ring.changes import refuse_code, with_code
from ring.code import MAX_PARITY, Code, tolerated_losses
from ring.epoch import Epoch
from ring.space import choose_code

AUTO, OFF = "auto", "off"


def parse_code_choice(text: str) -> str:
    """Return AUTO, OFF or a code such as "4+2". Errors suggest what to write instead."""
    word = text.strip().lower()
    if word == AUTO:
        return AUTO
    if word in (OFF, "false"):  # YAML reads a bare `off` as false
        return OFF
    if parity := re.fullmatch(r"ec\s*[:=]?\s*([0-9]{1,2})", word):
        raise ValueError(
            f"{text.strip()} names only the parity fragments; give data+parity, as in 4+{parity[1]}, or auto"
        )
    if pair := re.fullmatch(r"([0-9]{1,2})\s*[-,:;/x. ]\s*([0-9]{1,2})", word):
        raise ValueError(
            f"an erasure code is written as data+parity fragments;"
            f" if that is what {text.strip()} means, write {pair[1]}+{pair[2]}"
        )
    if "+" not in word:
        raise ValueError(
            f"an erasure code is auto, off, or data+parity fragments as in 4+2, not {text[:40]!r}"
        )
    return str(Code.parse(word))


def with_code_choice(base: Epoch, choice: str) -> Epoch:
    """`with_code` for a result of `parse_code_choice`. AUTO is refused if even the narrowest code would be."""
    if choice != AUTO:
        return with_code(base, None if choice == OFF else Code.parse(choice))
    parity = min(max(1, tolerated_losses(base.replicas)), MAX_PARITY)
    refuse_code(base, Code(max(2, parity), parity))
    return with_code(base, choose_code(base))
