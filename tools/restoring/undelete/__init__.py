"""`atoll backup restore --undelete`. Start at `undeleting`.

undeleting       brings back the files that were deleted last
deletion_scan    lists the deletions in a bucket or folder
deletion_groups  groups them by time, and chooses the group to undo (pure)
undelete_advice  the commands that restore what is left out
"""
