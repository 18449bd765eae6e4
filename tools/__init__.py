"""Programs that run Atoll and measure it. Each imports only those below it.

lab/          simulators, chaos and benchmarks
dev/          `atoll dev` and `atoll demo`: a cluster of real peers on this machine
container/    what the image runs beside `atoll serve`
setup/        `atoll setup`: installs and upgrades a server
serve/        `atoll serve`: runs a machine with all its disks
apply/        `atoll apply`: makes a cluster match a file
cli/          the command line: start here. It loads the commands above it by name, when one is called
importing/    `atoll import`: copies another S3 store
restoring/    `atoll backup restore`: reads a backup and sends it to a cluster
clikit/       what all commands share: options, output, progress, exit codes
"""
