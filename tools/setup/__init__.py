"""`atoll setup`: turns a machine with mounted disks into a running Atoll service.

Setup observes the machine, computes a plan in pure functions, checks it, and only then applies it. It can create a
cluster, join one, start old disks on a reinstalled system, restore a backup, or update the machine.

- A *kit* (--from) is a recovery kit or an invitation. A *recovery kit* is a text file with a cluster's keys, options and
  backups. An *invitation* (--invite) has the same format, and lets a further machine join.
- A backup's *place* is its folder or S3 URL.
- A restored cluster starts as a *drill*: it only reads the backup and sends no alerts, because the old cluster may still
  run. It gets a kit of its own. --no-drill, in the same run or a later one, ends the drill, and the cluster *takes over*
  writing the backup.
- `host` and `facts` are what was observed before the run. `state` is saved between runs, and its part `work` describes the
  run in progress. `Task` lists what a run can do.
- `plan.input_kit` is the kit that the run starts from: the one that an interrupted run wrote, or else that of --from.
  `plan.kit` is the new recovery kit, whose `secrets` are all that the machine should have. `plan.options` are the
  service's options after the run.

Other commands read kits and the state, too, so these are in `tools.clikit`: `recovery_kit` and `setup_state`.

command        the command and its flags; start reading here
questions      asks for the answers that no flag gave
run            runs setup: plan, confirm, apply, verify
from_backup    restores a backup, and takes it over when the drill ends

Observe:
host           reads this machine's options, keys and disks
facts          collects the inputs of a plan: host, kits, date, fresh keys, and what the cluster reports
options        reads, converts and edits the options of `atoll serve` in atoll.toml
environment_file  reads the service's variables as systemd does

Decide, without I/O:
rules          decides the task, address and zone
key_rules      decides which keys the machine has
backup_rules   decides what --backup does
drill_rules    decides when a drill ends, and what is checked before that
kit_rules      decides whether and where a kit is written, and which old kits the user must keep
left_out       updates the saved warnings about data that a restored cluster lacks
plan           holds the options, secrets and kit that the machine should have; the next four fill it in
plan_answers   applies the user's answers
plan_from_kit  copies options and secrets from the given kit
plan_backups   applies --backup, and assigns backup folders
plan_kit       completes the new kit

Report and apply:
messages       the error messages and advice for the rules' decisions
summary        the summary of the plan, and the closing hints
checks         preflight checks, and a prediction of the resulting ring
versions       refuses an upgrade beside peers that are too old, or during a change of the ring
firewall       finds the ports that ufw or firewalld blocks
firewall_rules parses their rules, and decides which ports are open
steps          the steps that change the machine and the cluster
verify         tests the result
system         the service's user, files and systemd unit

SETUP-1  Nothing changes until all answers are valid and all checks have passed.
SETUP-2  A kit is written and read back before any of its keys is used. No kit is overwritten, and no key is replaced.
SETUP-3  Each step can be repeated. A run stores its intent before its first change, so the next run can finish it.
SETUP-4  The private key of a backup is stored only in the kit.
SETUP-5  Paths and commands that are stored on a data disk are used with the rights of the disk's owner, never root's.
SETUP-6  The user is advised to delete a kit only if a new, tested kit gives access to everything that the old one does.
"""
