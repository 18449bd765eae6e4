"""Checkers of the answers that clients got.

Modules:
    linear          the history of one key is linearizable (P3)
    versioned       the same with versions
    listing         a page of a listing agrees with the keys' histories (P4)
    availability    no request fails while a majority is up (P9)
"""
