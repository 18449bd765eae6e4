"""Requests, answers, retries and the choice of a peer, without I/O.

core      credentials, known peers, and what an answer means: start here
wire      requests as data, and the errors that answers stand for
calls     a request, and how to read its answer
attempts  when to retry a request
once      writes that are never sent twice
peers     which peer to ask
pulse     which peers are silent
"""
