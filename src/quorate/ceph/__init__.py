"""Builds and manages the cluster's own Ceph, on Debian's packages (``pveceph``)."""
