"""Following the events of the cluster.

following   which peer to listen to
aio_events  reading the events of one peer
"""
