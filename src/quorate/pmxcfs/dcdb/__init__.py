"""The configuration database as an application of the replicated state machine."""
