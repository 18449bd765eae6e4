"""Chooses among the backups of one recovery kit. Start at `comparing`.

scanning    summarizes one backup
candidates  finds where one backup is ahead of another (pure)
choice      chooses the backup to read, and warns of what it lacks of the others (pure)
comparing   scans all backups of a kit, and applies `choice`
"""
