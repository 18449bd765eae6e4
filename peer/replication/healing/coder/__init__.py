"""The coder: converts and moves misplaced copies and fragments to match the epoch's code and seats, and deletes them.

worker      start here: has the destinations confirm the references, and only then deletes (FRAG-4)
supply      sends the bytes that a destination lacks, unless that would only fill disks
misplaced   finds and counts what is misplaced on this peer
turns       schedules that work, and backs off from members that refuse it
forms       the two destinations: fragments on the holders, or copies on the owners
"""
