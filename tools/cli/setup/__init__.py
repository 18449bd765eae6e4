"""`atoll setup`: from mounted disks to a running service.

command    options; start reading here
questions  asks for what they leave open
run        runs setup: plan, confirm, apply, verify

Observe:
host       what this machine has: options, keys, disks
facts      the host, kits, files, date and fresh keys, and what the cluster says
state      what setup remembers between its runs
kit        the recovery kit and the invitation, as text
unwrap     repairs a kit that mail has wrapped or quoted
options    the options of `atoll serve`, as atoll.toml spells them

Decide, without I/O:
rules      the task, address and zone, the drill, the keys, and what --backup does
kit_rules  whether and where a kit is written, and which kits the owner keeps
plan       applies the rules, and computes the options and the kit

Report and execute:
messages   the sentences for the rules' decisions
checks     preflight checks, and the ring that a plan leads to
firewall   the ports that ufw or firewalld blocks
steps      carries a plan out
verify     tries the result
system     the user, the unit and systemd

SETUP-1  Nothing changes until all answers and checks are good.
SETUP-2  A kit is written and read back before any of its keys is used. No kit is overwritten, and no key replaced.
SETUP-3  Each step can be repeated. What a run intends is stored before its first change, and the next run finishes it.
SETUP-4  Only the kit has the private key of a backup.
SETUP-5  Paths and commands that a disk remembers are used with the rights of its owner, never with those of root.
SETUP-6  The owner is told to give up a kit only if a new one, which was tried, opens all that it opens.
"""
