"""Faults for real processes: disks, clocks and loops."""
