"""Programs that run Atoll and measure it. Each imports only those below it, but `cli`, `setup` and `apply` share options.

lab/          simulators, chaos and benchmarks
dev/          `atoll dev` and `atoll demo`: a cluster of real peers on this machine
container/    what the image runs beside `atoll serve`
cli/          the command line: start here
setup/        `atoll setup`: installs and upgrades a server
apply/        `atoll apply`: makes a cluster match a file
importing/    `atoll import`: copies another S3 store
restoring/    `atoll backup restore`: reads a backup and sends it to a cluster
clikit/       what all commands share: options, output, progress, exit codes
"""
