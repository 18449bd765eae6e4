"""Sockets. Nothing here knows of rings or objects.

rpc/         encrypted connections between peers, for messages and for chunks
membership/  runs the package `gossip` on real sockets
tls/         certificates and handshakes for clients
outgoing/    requests to other services, and the guard on their addresses
"""
