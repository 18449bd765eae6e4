"""Models of the consensus in Promela, and the searches that Spin makes in them. docs/internals/consensus.md has the results.

    register.pml   one register: changes, reads, copies, the purge, and a change of owners
    outcomes.pml   what a coordinator may answer about a write
    epochs.pml     the agreement on the ring, with changing voters
    garbage.pml    chunks, their references, and garbage collection
    rules.h        how a rule is switched off

The TOML file beside a model lists its searches, with their bounds.
"""
