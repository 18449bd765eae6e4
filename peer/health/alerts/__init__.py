"""Alerts: notifies the operator by mail or webhook when a fault begins or ends (`--alert`). Start at `notifier`.

A **fault** is a string that peers store and exchange: a code, or a code and its subject, as in "down nas-1-disk2".
`reported` has the faults that the operator has already been alerted to. A **receiver** is a mail address or a webhook.

notifier        decides when a receiver gets a message, and from which peer: a pure state machine
channel         the two notifiers that a peer runs for each receiver, and the weekly reminder
faults          derives the current faults from the cluster's status
early_warnings  the faults that do no harm yet, such as a certificate about to expire
progress        distinguishes a repair that advances from one that has stalled
message         the text of an alert
receivers       parses `--alert`, and sends to a mail address or webhook
formats         the request that each chat service expects
service         polls cluster health, runs the notifiers, and sends their messages

May import `peer.health.status`, `peer.identity.accounts`, `peer.network.outgoing`, `peer.replication`.
"""
