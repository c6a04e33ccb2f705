"""What a node knows about a VM's replicated volumes, and the journal that updates them atomically."""
