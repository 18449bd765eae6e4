"""The coder: brings misplaced copies and fragments into the form that the epoch asks for, and deletes them.

worker      start here: has the references confirmed, and deletes (FRAG-4, FRAG-5)
supply      sends the bytes that are lacking, unless that would only fill disks
misplaced   finds and counts what is misplaced on this peer
turns       which of that is next, and what waits for whom
forms       the two destinations: fragments on the holders, or copies on the owners
"""
