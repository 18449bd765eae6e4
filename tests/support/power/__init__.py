"""Measures the power of the tests: `make coverage` and `make mutants`.

Both leave the source alone. They put changed bytecode where PYTHONPYCACHEPREFIX points, so every process loads it.

    probes      adds a probe to each block of statements
    hits        the memory that probes write to
    recorder    the plugin of pytest that notes which probes each test reached
    coverage    runs the tests, and reports
    mutations   the faults that can be put into a module
    mutants     draws faults, and runs the tests that reach each
"""
