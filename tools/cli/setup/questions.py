"""Asks for what no flag has said. A wrong answer is asked for again at once, and none is lost."""

from __future__ import annotations

import os
from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace

import click

from peer.alerts.receivers import addresses_in
from peer.backup.target.store import Address
from peer.errors import AtollError
from tools.cli.setup.kit import read_input
from tools.cli.setup.options import SMTP_PASSWORD
from tools.cli.setup.plan import Answers
from tools.clikit.exits import sentence
from tools.clikit.output import note

RETRY_HINT = "Once more. Enter keeps an answer, and `none` clears it."


class Questions:
    """For a new cluster. `check` raises if answers do not fit this machine, and changes nothing."""

    def __init__(self, flags: Answers, user: str, check: Callable[[Answers], None]) -> None:
        self._flags, self._user, self._check = flags, user, check
        self._typed: dict[str, str] = {}
        """By question. They are the defaults when it is asked again."""
        self._has_asked = False

    def ask(self) -> Answers:
        # A flag that a question must complete is left out until its turn.
        secrets = {name: text for name, text in self._flags.secrets.items() if name != "alert"}
        answers = replace(self._flags, secrets=secrets, backup=None, credentials=None)
        answers.operator = answers.operator or "admin"
        self._check(answers)
        for topic in (self._name, self._encryption, self._backup, self._alerts, self._operator):
            answers = self._settle(topic, answers)
        return answers

    def _settle(self, topic: Callable[[Answers], None], before: Answers) -> Answers:
        while True:
            answers, self._has_asked = deepcopy(before), False
            try:
                topic(answers)
                if answers != before:
                    self._check(answers)
                return answers
            except (AtollError, OSError) as error:
                if not self._has_asked:  # a flag is wrong
                    raise
                note(f"{sentence(error)}\n{RETRY_HINT}")

    def _name(self, answers: Answers) -> None:
        if answers.name:
            return
        secrets = answers.secrets
        answers.name = self._text(
            "Name under which people reach it, such as files.example.org", "its address"
        )
        if answers.name and "tls-cert" not in secrets and (file := self._text("  File with its certificate")):
            secrets["tls-cert"] = read_input(file).strip()
            key_file = self._text("  File with the certificate's key", file) or file
            secrets["tls-key"] = read_input(key_file).strip()

    def _encryption(self, answers: Answers) -> None:
        if answers.encrypt is None:
            question = "Encrypt all that is stored?"
            answers.encrypt = click.confirm(question, default=self._typed.get(question) != "no", err=True)
            self._typed[question] = "yes" if answers.encrypt else "no"

    def _backup(self, answers: Answers) -> None:
        question = "Backup: a folder on another disk, or https://HOST/BUCKET"
        answers.backup, answers.credentials = (
            self._flags.backup or self._text(question),
            self._flags.credentials,
        )
        is_store = answers.backup and not Address.parse(answers.backup).folder
        if is_store and "access_key" not in (answers.credentials or ()):
            keys = {
                "access_key": self._secret("  Its access key"),
                "secret_key": self._secret("  Its secret key"),
            }
            answers.credentials = (answers.credentials or {}) | keys

    def _alerts(self, answers: Answers) -> None:
        secrets = answers.secrets
        if "alert" in self._flags.secrets:
            secrets["alert"] = self._flags.secrets["alert"]
        elif text := self._text("Alerts: a mail address, or the URL of a webhook"):
            secrets["alert"] = receivers(text)
        if any("@" in to and ":" not in to for to in secrets.get("alert", "").split(",")):
            answers.smtp = answers.smtp or self._text("  Mail server, as smtp://USER@HOST")
            if "@" in (answers.smtp or "") and SMTP_PASSWORD not in secrets:
                secrets[SMTP_PASSWORD] = self._secret("  Its password")

    def _operator(self, answers: Answers) -> None:
        answers.operator = self._flags.operator or self._text("Your user name", self._user)

    def _text(self, question: str, default: str = "none") -> str | None:
        """None for the default."""
        typed = click.prompt(question, default=self._typed.get(question, default), err=True)
        answer = self._keep(question, typed.strip().strip("'\""))
        return None if answer.lower() in (default.lower(), "", "none", "no", "n") else answer

    def _secret(self, question: str) -> str:
        before = self._typed.get(question)
        shown = f"{question} [as before]" if before else question
        typed = click.prompt(shown, default=before, show_default=False, hide_input=True, err=True)
        return self._keep(question, typed.strip())

    def _keep(self, question: str, answer: str) -> str:
        self._typed[question], self._has_asked = answer, True
        return answer


def receivers(text: str) -> str:
    """The value of --alert, from a list of addresses or a file with them."""
    text = os.path.abspath(text) if os.path.isfile(text) else text
    return ",".join(addresses_in(text, mails=True)) or "off"
