"""Migration of stopped guests with the commands that Proxmox VE uses too, without an agent on the target."""
