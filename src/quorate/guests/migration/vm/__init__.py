"""The source and the target of a VM's migration."""
