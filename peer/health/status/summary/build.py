"""Puts the summary together, under the field names of the API: `told` is the subtitle, and `look` a severity."""

from peer.base.reports.records import Summary
from peer.health.status.summary import questions, todo
from peer.health.status.summary.facts import Facts
from peer.health.status.summary.title import subtitle_of, title_of


def summarize(facts: Facts) -> Summary:
    answers = questions.answer_all(facts)
    title = title_of(facts, answers)
    remedies = todo.remedies(facts)
    summary: Summary = {
        "title": title.text,
        "told": subtitle_of(facts, title, answers),
        "look": title.severity,
        "answers": answers.to_records(by_machine=facts.is_by_machine),
        "remedies": remedies,
        "todo": remedies[0] if remedies else None,
        "tolerance": questions.tolerance_text(facts),
        "advice": todo.advice_lines(facts, remedies),
    }
    if resume := todo.resume_commands(facts):
        summary["resume"] = resume
    return summary
