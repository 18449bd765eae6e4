"""Validates names and e-mail addresses, and keeps each unique, ignoring case.

NAME-1  An owner's record has a name, or says that the owner wants it, before the owner claims the name. So if a reference
    points to an owner whose record does not mention the name, the reference is a leftover.
NAME-2  Each claim writes a reference with new random bytes, also over an earlier one of the same owner. So a peer that
    removes or replaces a leftover cannot remove a claim that was made meanwhile.
"""

import re
import secrets
import unicodedata
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import idna

from atoll.errors import Unavailable, invalid_argument
from peer.identity.accounts.records import Reference
from peer.identity.accounts.tables import Table

MAX_CHARACTERS: Final = 64
MAX_EMAIL_BYTES: Final = 254
TRIES: Final = 8
CLAIM: Final = "claim"
"""In `Reference.more`: random bytes that tell claims apart (NAME-2)."""
_CONFUSABLE: Final = frozenset(("LATIN", "CYRILLIC", "GREEK"))
_NAME = re.compile(r"[\w](?:[\w .-]*[\w])?")
_MAILBOX = re.compile(r"[^\s@,;:<>()\[\]\\\"]+")
_DOMAIN = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})+")
_PHONE = re.compile(r"\+?[0-9][0-9 ()./-]{3,30}")


def folded(name: str) -> bytes:
    """The form in which names are compared: NFKC, case-folded, as UTF-8."""
    return unicodedata.normalize("NFKC", name).casefold().encode()


def check_name(name: str) -> str:
    """Return the name of a user or tenant with composed accents (NFC). Raises Invalid if it is not allowed."""
    name = unicodedata.normalize("NFC", name)
    if len(name) > MAX_CHARACTERS or not _NAME.fullmatch(name):
        raise invalid_argument(
            f"{name[:80]!r} cannot be a name: use up to {MAX_CHARACTERS} letters, digits, and . - _ or blanks between them"
        )
    alphabets = {unicodedata.name(letter, "").partition(" ")[0] for letter in name if letter.isalpha()}
    if len(alphabets & _CONFUSABLE) > 1:
        raise invalid_argument(f"{name!r} mixes alphabets whose letters look alike; write it in one of them")
    return name


def check_email(email: str) -> str:
    """Return an e-mail address without blanks around it; "" stays "". Raises Invalid if it cannot be one."""
    email = email.strip()
    if email:
        deliverable(email)
    return email


def deliverable(email: str) -> str:
    """An e-mail address as a mail server gets it: with the `ascii_domain`. Raises Invalid if it cannot be one.

    `=?` begins an encoded word, which programs decode in a header: the mail could reach another address.
    """
    mailbox, _, domain = email.rpartition("@")
    if email.isprintable() and len(email.encode()) <= MAX_EMAIL_BYTES and _MAILBOX.fullmatch(mailbox):
        domain = ascii_domain(domain)
        sent = f"{mailbox}@{domain}"
        if "=?" not in mailbox and _DOMAIN.fullmatch(domain) and len(sent.encode()) <= MAX_EMAIL_BYTES:
            return sent
    raise invalid_argument(f"{email[:80]!r} is no e-mail address; write it like name@example.org")


def ascii_domain(domain: str) -> str:
    """A domain in lower case and in its IDNA form; "" if it has none. Python's own codec would turn straße.example into
    strasse.example, which is another domain."""
    try:
        return domain.lower() if domain.isascii() else idna.encode(domain, uts46=True).decode()
    except UnicodeError:
        return ""


def check_phone(phone: str) -> str:
    """Return a phone number without blanks around it; "" stays "". Raises Invalid if it cannot be one."""
    phone = phone.strip()
    if phone and not _PHONE.fullmatch(phone):
        raise invalid_argument(f"{phone[:80]!r} is no phone number; write it like +43 660 1234567")
    return phone


class Index(NamedTuple):
    """The names of one kind: those that begin with `prefix` in their table."""

    table: Table[Reference]
    holds: Callable[[bytes, bytes], Awaitable[bool]]
    """(`folded` name, owner id) -> whether the owner's record has the name, or wants it."""
    prefix: bytes = b""

    async def owner(self, name: str) -> bytes | None:
        """The id to which a name points. It counts only if that record has the name (ACCOUNT-2)."""
        key = self.prefix + folded(name)
        reference = await self.table.get(key) if len(key) <= 512 else None
        return None if reference is None else reference.id

    async def claim(self, name: str, owner: bytes) -> bool:
        """Claim a name that the owner's record already has or wants (NAME-1). False if another owner still `holds` it."""
        key, mine = self.prefix + folded(name), Reference(owner, {CLAIM: secrets.token_bytes(8)})
        for _ in range(TRIES):
            seen = await self.table.get(key)
            if seen is not None and seen.id != owner and await self.holds(folded(name), seen.id):
                return False

            def swap(current: Reference | None, seen: Reference | None = seen) -> Reference | None:
                return mine if current is None or current == seen else current

            if await self.table.change(key, swap) == mine:
                return True
        raise Unavailable("several requests want the same name at once; try again")

    async def release(self, name: str, owner: bytes) -> None:
        """Free a name, unless it points to another owner or this one `holds` it again. Idempotent."""
        key = self.prefix + folded(name)
        seen = await self.table.get(key) if name else None
        if seen is not None and seen.id == owner and not await self.holds(folded(name), owner):
            await self.table.change(key, lambda current: None if current == seen else current)
