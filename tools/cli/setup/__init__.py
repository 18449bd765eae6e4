"""`atoll setup`: from mounted disks to a running service.

command    options and questions; start reading here
run        one run, from its plan to its last words
kit        the recovery kit and the invitation, as text
state      what setup remembers between its runs
options    the options of `atoll serve`, as atoll.toml spells them
host       what this machine has: options, keys, disks
plan       what it is to have
checks     what speaks against a plan, and what it leads to
steps      carries a plan out
proof      tries the result
system     the user, the unit and systemd

SETUP-1  Nothing changes until all answers and checks are good.
SETUP-2  A kit is written and read back before any of its keys is used. No kit is overwritten, and no key replaced.
SETUP-3  Each step can be repeated. What a run intends is stored before its first change, and the next run finishes it.
SETUP-4  Only the kit has the private key of a backup.
SETUP-5  Paths and commands that a disk remembers are used with the rights of its owner, never with those of root.
"""
