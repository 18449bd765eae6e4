"""The coder: brings misplaced copies and fragments into the form that the epoch asks for, and deletes them.

worker      start here: confirms, sends what lacks, deletes (FRAG-4, FRAG-5)
misplaced   finds and counts what is misplaced on this peer
turns       which of that is next, and what waits for whom
forms       the two destinations: fragments on the holders, or copies on the owners
"""
