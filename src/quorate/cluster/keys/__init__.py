"""The certificates and SSH keys of the cluster and its nodes."""
