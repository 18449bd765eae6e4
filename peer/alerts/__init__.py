"""Alerts: tells the operator by mail or webhook when a fault begins or ends (`--alert`). Start at `notifier`.

notifier    decides what is sent when, and by which peer: a pure state machine
channel     the tellers of one receiver, and reminders
faults      which faults are told, and the words of a message
message     the text of an alert
early_warnings     the faults that warn ahead of time
progress    whether a repair advances
receivers   the mail addresses and webhooks
formats     what each chat service gets
service     looks at the cluster, and carries out what the tellers decide

May import `peer.status`, `peer.accounts`, `peer.outgoing`, `peer.replication`.
"""
