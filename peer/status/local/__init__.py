"""What this peer reports about itself.

about         what this peer reports about itself
sources       the parts of the peer that `about` reads
space         what takes the space on its disks
arrivals      the peers that wait to be admitted
installation  whether this program could start again
interface     its IP and MAC address
vpn           which of its addresses are on a VPN
vitals        the condition of disk and event loop, as flags in gossip
damage_log    when it has found damage on its disk
looplag       detects that the event loop stands still
"""
