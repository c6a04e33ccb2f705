"""A sample VM for tests of cloud-init data."""

from __future__ import annotations

from quorate.guests.qemu.cloudinit.cloud_init import Surroundings

CONF = {
    "name": "web.example.org",
    "ciuser": "bob",
    "cipassword": "$5$salt$hash",
    "sshkeys": "ssh-ed25519%20AAAA%20bob%40home%0Assh-rsa%20BBBB%20bob%3A%20work%0A",
    "net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0",
    "net1": "virtio=BC:24:11:00:00:02,bridge=vmbr1",
    "net2": "virtio=BC:24:11:00:00:03,bridge=vmbr2",
    "ipconfig0": "ip=10.0.0.5/24,gw=10.0.0.1,ip6=auto",
    "ipconfig2": "ip=dhcp,ip6=fd00::5/64,gw6=fd00::1",
    "nameserver": "10.0.0.2 10.0.0.3",
}
AROUND = Surroundings(vmid=100, search="lab.example", servers=["10.9.9.9"])
