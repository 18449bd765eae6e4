"""Notifications: sends events about the objects of buckets to targets.

    targets      the webhooks that operators allow
    webhook      the JSON that they get for an event
    sender       the worker that sends events
    settling     finds out whether a change happened, if its coordinator died

May import `peer.identity.accounts`, `peer.objects`, `peer.replication`, `peer.network.outgoing`. Coordinators put events
into the queue (`peer.objects.events`). Start at `sender`.
"""
