"""Confirms that guests still equal their replicas, for many jobs at once and without a run."""
