"""`atoll sim registers`: peers that have only a replica.

Modules:
    world                                     clients work while faults strike, then everything is read and judged
    workload                                  clients that remember every answer
    schedules, ringschedules, ringmachines    directed runs, for violations that random faults seldom cause
    controls                                  the negative controls
"""
