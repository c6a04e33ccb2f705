"""What the cluster records about a guest outside its config."""
