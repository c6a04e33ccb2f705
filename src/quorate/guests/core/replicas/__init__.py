"""The jobs, records and replicas that every operation on a replicated guest has to respect."""
