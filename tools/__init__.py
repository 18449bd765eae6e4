"""Programs that run Atoll and measure it.

cli/          the command line: start here
importing/    `atoll import`: copies another S3 store
restoring/    `atoll backup restore`: reads a backup and sends it to a cluster
dev/          `atoll dev` and `atoll demo`: a cluster of real peers on this machine
bench/        `atoll bench`: load generator and figures
chaos/        `atoll chaos`: faults on real processes
sim/          `atoll sim`: the simulators of registers, whole peers and gossip; figures of the ring
churn/        `atoll sim ring-churn`: hundreds of members with gossip and a ring
"""

from peer.base import moved

moved.keep("tools", "dev", "cluster layout owner profile run server settings view", prefix="dev")
moved.keep("tools", "dev", "demo launch picture rot")
moved.keep("tools", "sim", "background gossip_air gossip_sim gossip_world hours ring_table")
moved.MOVED |= {"tools.devlink": "tools.dev.firstlink", "tools.sim_command": "tools.sim.command"}
