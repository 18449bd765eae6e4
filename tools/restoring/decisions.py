"""What a restore asks before it writes, its exit code, and what is left to do afterwards. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from peer.client.methods.restoring import EntryResult
from tools.clikit.exits import DONE, PARTLY

MAX_NAMED = 5


class Change(Enum):
    """What a restore does with one version. `--dry-run` prints the values."""

    RESTORE = "restore"
    REPLACE = "replace"
    THERE = "there"
    STAYS = "stays"
    LOST = "lost"


def change_for(answer: EntryResult, *, has_content: bool) -> Change:
    """`answer` is the cluster's to a dry run. `has_content`: the target holds the version's bytes."""
    if answer.wants_content and not has_content:
        return Change.LOST
    if answer.outcome == "left":
        return Change.STAYS
    if answer.outcome != "missing":
        return Change.THERE
    return Change.REPLACE if answer.replaces else Change.RESTORE


@dataclass(slots=True)
class Preview:
    """What a restore would do, in versions."""

    restored: int = 0
    size: int = 0
    there: int = 0
    impossible: int = 0
    replaced: int = 0
    """Those of `restored` that take the place of a newer object."""
    replaced_names: list[str] = field(default_factory=list)

    def add(self, change: Change, name: str, size: int) -> None:
        if change is Change.THERE:
            self.there += 1
        elif change in (Change.STAYS, Change.LOST):
            self.impossible += 1
        else:
            self.restored += 1
            self.size += size
        if change is Change.REPLACE:
            self.replaced += 1
            self.replaced_names = [*self.replaced_names, name][:MAX_NAMED]


def needs_preview(*, dry_run: bool, agrees: bool, is_repeated: bool) -> bool:
    """A preview reads all records once more, so --yes skips it. But people may have worked since an earlier run."""
    return dry_run or not agrees or is_repeated


class Risks(NamedTuple):
    """What a restore would destroy or expose."""

    deleted: int
    replaced: int
    has_new_readers: bool
    revives_accounts: bool


class Question(Enum):
    DELETE = auto()
    REPLACE = auto()
    NEW_READERS = auto()
    ACCOUNTS = auto()


def questions(risks: Risks, *, in_terminal: bool) -> list[Question]:
    """All risks are told before the first question, because --yes answers all of them. Going back to a time means going
    back to its accounts, so a script is only warned of these."""
    needed = {
        Question.DELETE: risks.deleted > 0,
        Question.REPLACE: risks.replaced > 0,
        Question.NEW_READERS: risks.has_new_readers,
        Question.ACCOUNTS: risks.revives_accounts and in_terminal,
    }
    return [question for question, is_needed in needed.items() if is_needed]


def may_replace(preview: Preview | None) -> bool:
    """Without a preview, --yes has allowed it. Otherwise the user has been asked only if the preview found any."""
    return preview is None or preview.replaced > 0


class Result(NamedTuple):
    """What a run has not achieved."""

    failed: int
    damaged: int
    """The failures that are due to lost or changed files at the target."""
    unfit: int
    """The failures of versions that the cluster does not take as things are."""
    doubts: int
    is_refused: bool = False
    """Whether it has restored nothing, because the cluster may allow access that was revoked (TAKEOVER-2)."""

    @property
    def is_finished(self) -> bool:
        """Whether all is restored that can be."""
        return not self.is_refused and self.failed <= self.damaged + self.unfit


def exit_code(result: Result, failure_code: int, *, is_partial: bool) -> int:
    """`failure_code`: what the failures alone give. `is_partial`: something is in place even if every version has failed."""
    if result.failed:
        return PARTLY if is_partial or result.damaged else failure_code
    return PARTLY if result.doubts else DONE


class Step(Enum):
    """What the user is told at the end."""

    REPEAT = auto()
    SOME_DO_NOT_FIT = auto()
    TARGET_IS_DAMAGED = auto()
    FINISHED = auto()
    TAKE_OVER = auto()
    ADD_NEW_BACKUP = auto()


class Backup(Enum):
    """How a cluster that was restored from a target can get a backup again."""

    NO_ADVICE = auto()
    SAME_TARGET = auto()
    NEW_TARGET = auto()


def next_steps(result: Result, *, everything: bool, backup: Backup) -> Sequence[Step]:
    if result.is_refused:
        return []
    if not result.is_finished:
        return [Step.REPEAT]
    if result.unfit:
        return [Step.SOME_DO_NOT_FIT]
    if not everything:
        return []
    if result.damaged:
        return [Step.TARGET_IS_DAMAGED]
    advice = {Backup.SAME_TARGET: [Step.TAKE_OVER], Backup.NEW_TARGET: [Step.ADD_NEW_BACKUP]}
    return [Step.FINISHED, *advice.get(backup, ())]
