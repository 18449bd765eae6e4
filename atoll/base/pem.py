"""The reader of the certificates and private keys that people give as files.

It returns only the PEM blocks that were asked for. So the comments around them may be in any code page, and a private key
that shares a file with certificates is not sent or stored with them.
"""

import re
from pathlib import Path
from typing import Final

from atoll.base.textfile import read_bytes, text_of
from atoll.errors import Invalid

# A block does not count if its first line is commented out. It may follow another one without a line break.
_BLOCK: Final = re.compile(
    r"(?ms)(?:^[ \t]*+|(?<=-----))(-----BEGIN ([A-Z0-9 ]++)-----(?:(?!-----).)*+-----END \2-----)"
)
_UTF16_MARKS: Final = (b"\xff\xfe", b"\xfe\xff")


def read_certificates(path: Path) -> str:
    """The certificates in a file, as PEM. Raises Invalid."""
    try:
        return certificates_in(read_bytes(path), str(path))
    except OSError as problem:
        raise Invalid(f"{path} cannot be used: {problem.strerror}") from None


def certificates_in(content: bytes, name: str) -> str:
    """The certificates in a file's content, as PEM. Raises Invalid if it has none."""
    return _blocks(content, name, "certificate", "x509")


def private_key_in(content: bytes, name: str) -> str:
    """The private key in a file's content, as PEM. Raises Invalid if it has none."""
    return _blocks(content, name, "private key", "pkey")


def _blocks(content: bytes, name: str, kind: str, openssl_command: str) -> str:
    is_utf16 = content.startswith(_UTF16_MARKS) or b"-\0-\0-\0-\0" in content
    # Without its other bytes, DER is text that has no block, and is not mistaken for UTF-16, which `text_of` refuses.
    text = text_of(content if is_utf16 else re.sub(rb"[^\x01-\x7f]+", b"", content), name)
    blocks = [block for block, label in _BLOCK.findall(text) if label.endswith(kind.upper())]
    if not blocks:
        raise Invalid(
            f"{name} cannot be used: no {kind} in it. It must be in PEM format; if it is in DER,"
            f" convert it with `openssl {openssl_command} -inform der -in FILE -out NEW.pem`"
        )
    return "\n".join(blocks) + "\n"
