"""Measures the power of the tests: `make coverage`, `make mutants` and tests/repo/test_guards.py.

They leave the source alone. They put changed bytecode where PYTHONPYCACHEPREFIX points, so every process loads it.

    probes      adds a probe to each block of statements
    hits        the memory that probes write to
    recorder    the plugin of pytest that notes which probes each test reached
    coverage    runs the tests, and reports
    mutations   the faults that can be put into a module
    mutants     draws faults, and runs the tests that reach each
    guards      removes the checks and syncs that guards.txt lists, one at a time
"""
