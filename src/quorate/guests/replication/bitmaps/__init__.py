"""Replication of VMs on any storage, by QEMU's dirty bitmaps and a journal on the target."""
