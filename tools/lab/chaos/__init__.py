"""`atoll chaos`: faults on a local cluster of real processes under load, after which every acknowledged object is verified.

command             the command's options
run                 one run: load, one fault after the other, healing, verification
machines, network   the peers' processes, each in a network namespace and on a small disk where this machine allows it
faults              what is done to the peers
ailments            disks that are small, slow or refuse writes
load                clients; they record what was acknowledged and check that it is there
backup, memory      the backup of a run and its restore; whether the peers' memory grows
outage, rebuild     the figures of healing: a peer away for a while, a peer lost for good
figures             these figures beside their aims
watch               compares `status` with audits of the data directories
"""
