"""The interactive questions of `atoll setup` for a new cluster.

Only what no flag has answered is asked. Each answer is validated at once, and a wrong one is asked for again with the
earlier answers as defaults.
"""

import os
from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace

import click

from atoll.base.pem import certificates_in, private_key_in
from atoll.errors import AtollError
from peer.health.alerts.receivers import addresses_in
from peer.services.backup.target.store import Address
from tools.clikit.exits import sentence
from tools.clikit.output import note
from tools.clikit.recovery_kit import read_input
from tools.setup.options import SMTP_PASSWORD
from tools.setup.plan import Answers

RETRY_HINT = "Once more. Enter keeps an answer, and `none` clears it."


class Questions:
    """`flags` are the answers from the command line. `check` raises if answers do not fit this machine, and changes
    nothing."""

    def __init__(self, flags: Answers, user: str, check: Callable[[Answers], None]) -> None:
        self._flags, self._user, self._check = flags, user, check
        self._last_answers: dict[str, str] = {}
        """By question. They are the defaults when a question is asked again."""
        self._has_asked = False
        """Whether the current topic has prompted for text, so that the user can correct an error in it."""

    def ask(self) -> Answers:
        # --alert and --backup may be invalid until a question adds a password or keys, so they are left out at first.
        secrets = {name: text for name, text in self._flags.secrets.items() if name != "alert"}
        answers = replace(self._flags, secrets=secrets, backup=None, credentials=None)
        answers.operator = answers.operator or "admin"
        self._check(answers)
        for topic in (
            self._ask_name,
            self._ask_encryption,
            self._ask_backup,
            self._ask_alerts,
            self._ask_operator,
        ):
            answers = self._ask_until_valid(topic, answers)
        return answers

    def _ask_until_valid(self, topic: Callable[[Answers], None], before: Answers) -> Answers:
        while True:
            answers, self._has_asked = deepcopy(before), False
            try:
                topic(answers)
                if answers != before:
                    self._check(answers)
                return answers
            except (AtollError, OSError) as error:
                if not self._has_asked:  # the error is in a flag, so asking again cannot fix it
                    raise
                note(f"{sentence(error)}\n{RETRY_HINT}")

    def _ask_name(self, answers: Answers) -> None:
        if answers.name:
            return
        secrets = answers.secrets
        answers.name = self._prompt(
            "Name under which people reach it, such as files.example.org", "its address"
        )
        if (
            answers.name
            and "tls-cert" not in secrets
            and (file := self._prompt("  File with its certificate"))
        ):
            secrets["tls-cert"] = read_input(file, certificates_in).strip()
            key_file = self._prompt("  File with the certificate's key", file) or file
            secrets["tls-key"] = read_input(key_file, private_key_in).strip()

    def _ask_encryption(self, answers: Answers) -> None:
        if answers.encrypt is None:
            question = "Encrypt all that is stored?"
            answers.encrypt = click.confirm(
                question, default=self._last_answers.get(question) != "no", err=True
            )
            self._last_answers[question] = "yes" if answers.encrypt else "no"

    def _ask_backup(self, answers: Answers) -> None:
        question = "Backup: a folder on another disk, or https://HOST/BUCKET"
        answers.backup, answers.credentials = (
            self._flags.backup or self._prompt(question),
            self._flags.credentials,
        )
        is_store = answers.backup and not Address.parse(answers.backup).folder
        if is_store and "access_key" not in (answers.credentials or ()):
            keys = {
                "access_key": self._prompt_secret("  Its access key"),
                "secret_key": self._prompt_secret("  Its secret key"),
            }
            answers.credentials = (answers.credentials or {}) | keys

    def _ask_alerts(self, answers: Answers) -> None:
        secrets = answers.secrets
        if "alert" in self._flags.secrets:
            secrets["alert"] = self._flags.secrets["alert"]
        elif text := self._prompt("Alerts: a mail address, or the URL of a webhook"):
            secrets["alert"] = receivers(text)
        if any("@" in receiver and ":" not in receiver for receiver in secrets.get("alert", "").split(",")):
            answers.smtp = answers.smtp or self._prompt("  Mail server, as smtp://USER@HOST")
            if "@" in (answers.smtp or "") and SMTP_PASSWORD not in secrets:
                secrets[SMTP_PASSWORD] = self._prompt_secret("  Its password")

    def _ask_operator(self, answers: Answers) -> None:
        answers.operator = self._flags.operator or self._prompt("Your user name", self._user)

    def _prompt(self, question: str, default: str = "none") -> str | None:
        """Return None if the user accepts `default` or declines."""
        typed = click.prompt(question, default=self._last_answers.get(question, default), err=True)
        answer = self._remember(question, typed.strip().strip("'\""))
        return None if answer.lower() in (default.lower(), "", "none", "no", "n") else answer

    def _prompt_secret(self, question: str) -> str:
        previous = self._last_answers.get(question)
        label = f"{question} [as before]" if previous else question
        typed = click.prompt(label, default=previous, show_default=False, hide_input=True, err=True)
        return self._remember(question, typed.strip())

    def _remember(self, question: str, answer: str) -> str:
        self._last_answers[question], self._has_asked = answer, True
        return answer


def receivers(text: str) -> str:
    """Normalize the value of --alert, which is a list of addresses or a file that contains them."""
    text = os.path.abspath(text) if os.path.isfile(text) else text
    return ",".join(addresses_in(text, mails=True)) or "off"
