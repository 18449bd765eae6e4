"""The summary of the cluster's state, which `atoll status`, `atoll top`, the web UI and alerts show as they get it:

    Working, but nas-2 is down. Clients are served by the others.            the title, and the subtitle
    Can people work?     Yes      files can be read and written              four questions with their answers
    Is anything lost?    No       all files can be read
    May a machine fail?  Not now  some data would be unavailable
    When is repair done? Not yet  when nas-2 is back or replaced
    To do: Start nas-2 again, with its disks mounted.                        the advice

It is computed once, without I/O, from `Facts`: the figures of the cluster, its faults, and what is in doubt. It never claims
more health than the verdict. Start at `build`.

build      puts the parts together
facts      all that the summary is made from
questions  the four answers
title      the title and the subtitle
causes     names the faults for the title, the worst first
todo       the remedies, the most urgent first
naming     names peers by their disks and machines
"""
