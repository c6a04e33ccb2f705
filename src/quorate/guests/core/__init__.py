"""What VMs and containers share: the `Guest` interface, configs, volumes and replicas."""
