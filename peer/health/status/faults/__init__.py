"""The faults that status reports, as typed records, and their wording. Start at `fault`.

The rules in `verdict` find the faults. Each kind is a class whose fields are the figures that its message needs. Decisions
read these fields, and never the message, so a message can be reworded without changing a verdict, a title or an advice.

fault        the base class: what every fault has, and how it becomes a `Reason` of the API
codes        the health codes by urgency, each with its usual remedy and its phrase in the title
advice       what an operator should do, as steps, and their sentences
peer_advice  the advice to bring back, remove or add peers that has no steps

The kinds of faults, by subject:
data       data that cannot be reached, or is lost
peers      peers that are down, or do not work as they should
disks      disks that are unusable, full, read-only, slow or damaged
network    links that are cut or lose packets
security   master keys, the cluster key and TLS certificates
clocks     wrong clocks
backups    backups that fail, lag, are held or damaged, or are at risk
services   restores and webhooks
tolerance  too few peers, copies or machines to survive a failure
repair     data that Atoll moves or repairs by itself
"""
