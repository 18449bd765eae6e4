"""The parts of the summary that `atoll status` shows. `reports.answers` puts them together; start there.

All of it is computed from the answer to `GET /v1/cluster`, without I/O, so clients can do it for older peers.

`hangs` are the warnings about disks that do not answer at all. `refused` says which writes fail (`facts.Refused`).

facts      reads facts from that answer
title      the title, and the sentences below it
causes     names the faults for the title, the worst first
questions  the answers to four questions, such as "Is anything lost?"
todo       the remedies, the most urgent first
"""
