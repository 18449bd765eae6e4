"""What lies at the target of a backup. It knows no cluster, so that a restore needs only the target."""
