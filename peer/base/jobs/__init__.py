"""Background work: the workers that operators see, and the loops that they do not. Start at `workers`.

    workers     `Worker` and `PassWorker`, and `Workers`, which runs them
    throttle    how workers leave priority to clients
    bandwidth   the operator's limit on their bytes between machines
    sorting     an external sort, so that a pass can follow the order of the disk
    loops       `every` and `supervised`; which loops are no workers, and why
    env         clock, randomness and tasks as an interface
    clocks      the time, and the cautious time for whatever destroys
    awake       a clock that leaves out the pauses of this process
    setbacks    dates while a clock is behind, and their correction

It imports only the base, and gets time and randomness through `env`, so the simulators run the same code. Growing pauses
are `atoll.base.backoff`, because the public client needs them, too.
"""
