"""Connections, and probes of silent peers.

connections  aio_connections  open connections, and sending one request
slots                         the limit on their number
pacing                        the limit on their bandwidth
watching  aio_watching        run `pulse`, with a thread or with tasks
"""
