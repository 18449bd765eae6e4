"""Objects on simulated clusters."""
