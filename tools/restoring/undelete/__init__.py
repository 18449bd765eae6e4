"""`atoll backup restore --undelete`. Start at `undeleting`.

One accident, such as `rm -r`, deletes many keys in a short time. So the deletions of adjacent minutes in one bucket form
a **group**, and `--undelete` undoes one group.

undeleting       brings back the files that were deleted last
deletion_scan    lists the deletions in a bucket or folder
deletion_groups  groups them by time, and chooses the group to undo (pure)
undelete_advice  the commands that restore what is left out
"""
