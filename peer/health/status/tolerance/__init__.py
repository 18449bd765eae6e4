"""Computes for status how many more disks, machines and network links may fail. Start at `spread`.

spread           how copies are spread over machines, and how many members or machines may fail
zones            finds members whose zone in the ring is not the machine on which they run
seatmap          where the fragments of an erasure code are placed, computed once for each epoch
coded_tolerance  how many members or machines may fail under an erasure code
coding           the health reasons and warnings about erasure coding
coding_summary   the summary of erasure coding for the API
misplaced        whether the fragments of an erasure code can be trusted to be where the ring says
recoding         how far the data has been converted to the present code, and what blocks that
planned          says in the plan of a ring change what may fail afterwards
after_change     chooses the sentences of `planned` that fit the cluster and the change
reach            which peers can reach each other, and how cut links lower the tolerance
links            the health reasons and warnings about links that are cut or lose packets
shared_rows      finds physical disks on which several members depend
refused_writes   which writes fail because disks are full, read-only or hanging
"""
