"""A VM's volumes, including those for UEFI and the TPM: activation, copies and snapshots."""
