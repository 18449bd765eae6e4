"""Commands that run peers on this machine, or read their disks."""
