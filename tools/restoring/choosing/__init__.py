"""Chooses among the backups of one recovery kit. Start at `comparing`.

A command reads only one backup, the **source**. A backup's `place` is its address. Backups are compared by **subject**:
the accounts, each bucket's settings, and each bucket's files. One is **ahead** of another in a subject if it may have a
change that the other lacks, so two can each be ahead. A **gap** is a subject in which some backup is ahead of the source.

scanning    summarizes one backup
candidates  finds where one backup is ahead of another (pure)
choice      chooses the backup to read, and warns of what it lacks of the others (pure)
comparing   scans all backups of a kit, and applies `choice`
"""
