"""What this peer measures and reports about itself. Start at `about`.

about         builds the report that other peers poll
sources       the parts of the peer that `about` reads
space         what uses the space on its disks
arrivals      the peers that wait to be admitted
installation  checks that this program could start again
interface     its IP and MAC addresses
vpn           which of its addresses are on a VPN
vitals        watches disks and event loop, and sets flags in gossip
damage_log    the times at which it found damaged data
looplag       detects that the event loop stands still
"""
