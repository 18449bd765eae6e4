"""The texts of all mails."""

import math
from typing import Final, NamedTuple
from urllib.parse import quote, urlsplit

NOT_YOU: Final = "If this was not you, somebody knows your password: change it."


class Mail(NamedTuple):
    """A mail in plain text."""

    subject: str
    text: str


def invitation_place(name: str, code: str) -> str:
    """What follows `#/` in the link of an invitation."""
    return f"~invite/{code}/{quote(name, safe='')}"


class Mails:
    def __init__(self, public_url: str) -> None:
        self._url = public_url
        self._host = urlsplit(public_url).netloc or "Atoll"

    def code(self, code: str, life_s: float) -> Mail:
        return self._mail(
            f"{code} is your code for {self._host}",
            f"Your code is {code}. It is good for {_duration(life_s)}, once.",
            NOT_YOU,
        )

    def confirm(self, name: str, code: str, life_s: float) -> Mail:
        return self._mail(
            f"Confirm your address for {self._host}",
            f"Somebody has given this address for the account {name}. If that was you, confirm it within"
            f" {_duration(life_s)} {self._how_to_use('confirm', code)}",
            "If this was not you, do nothing.",
        )

    def known(self, name: str) -> Mail:
        return self._mail(
            f"You have an account at {self._host}",
            f"Somebody has tried to use this address for another account. It belongs to your account {name}. If you"
            " have forgotten its password, ask for a new one.",
            "If this was not you, do nothing.",
        )

    def reset(self, name: str, code: str, life_s: float) -> Mail:
        return self._mail(
            f"A new password for {self._host}",
            f"Somebody has asked for a new password for your account {name}. Set it within {_duration(life_s)}"
            f" {self._how_to_use('reset', code)}",
            "If this was not you, do nothing: your password stays.",
        )

    def invitation(self, name: str, code: str, life_s: int) -> Mail:
        return self._mail(
            f"You are invited to {self._host}",
            f"The account {name} was made for you, to keep and share files."
            f" Choose its password within {life_s // 86_400} days at",
            f"{self._url}/#/{invitation_place(name, code)}",
            "The link works once, for whoever uses it first. Afterwards you sign in at",
        )

    def password_changed(self, name: str) -> Mail:
        return self._mail(
            f"Your password at {self._host} was changed",
            f"The password of your account {name} was changed, and all other sessions have ended.",
            "If this was not you, ask for a new password at once.",
        )

    def shared(self, sender: str) -> Mail:
        """The sender controls nothing in this mail but its user name."""
        return self._mail(
            f"Files were shared with you at {self._host}",
            f'The user "{sender}" has shared files with you. You find them at',
            f"{self._url}/#/~shared",
            "You get no further mail about this user's shares for a week.",
            "To stop these mails for a year, remove a share that this user gave to you personally.",
        )

    def arrived(self) -> Mail:
        return self._mail(
            f"You have received files at {self._host}",
            "A guest has sent files through one of your links. You find them at",
            f"{self._url}/#/~links",
            "You get no further mail about this link for a week.",
        )

    def _how_to_use(self, what: str, code: str) -> str:
        """Offer a code as a link to the page `what`, and for typing. It follows the `#`, so no server sees it."""
        return f"at\n\n{self._url}/#/~{what}/{code}\n\nor with this code: {code}"

    def _mail(self, subject: str, *paragraphs: str) -> Mail:
        return Mail(subject, "\n\n".join([*paragraphs, self._url]) + "\n")


def _duration(seconds: float) -> str:
    """Such as "5 minutes". Minutes and hours are rounded down, so that a code lasts as long as its mail says."""
    whole_s = max(0, math.ceil(seconds))
    for unit_s, units in ((3600, "hours"), (60, "minutes")):
        if whole_s >= 2 * unit_s:
            return f"{whole_s // unit_s} {units}"
    return "1 second" if whole_s == 1 else f"{whole_s} seconds"
