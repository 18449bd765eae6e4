"""A cluster of real peers on this machine. Start reading with `run`.

command            `atoll dev` and its commands
run, view          from the first check until the last peer has ended; what is shown meanwhile
cluster, launch    the processes; a child that dies with its parent
founding           creates the first ring, with all peers in it
supervisor         the process behind `atoll.testing`
layout             directories, ports, command lines and pid files
settings, profile  the user's variables that peers get; the profile `dev`
firstlink          signs the first operator in
server, rot        breaks peers on purpose; damages a disk
demo, picture      `atoll demo`; the picture of `atoll top` in the manual
"""
