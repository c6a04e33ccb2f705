"""A certificate authority (Pebble) and its name server (Knot) on a lab node, and acme.sh's package."""

import json

from lab import wait_for
from lab.roots.archive import Archive, building
from lab.roots.base import CACHE
from tests.lab.ha.support_health import sh

PACKAGES = ("bind9-dnsutils", "curl", "knot", "pebble")
DIRECTORY, BOUND_DIRECTORY = "https://ca.example.org:14000/dir", "https://ca.example.org:14001/dir"
"""The second requires an external account."""
EXTERNAL_ACCOUNT = "customer", "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3JldA"
LIFETIME = 150
_TSIG = "dGhlIHpvbmUncyBzZWNyZXQgb2YgMzIgYnl0ZXMgLi4="
_KNOT = f"""\
server:
  listen: 0.0.0.0@53
  rundir: /srv/ca
database:
  storage: /srv/ca
key:
  - id: acme
    algorithm: hmac-sha256
    secret: {_TSIG}
acl:
  - id: update
    key: acme
    action: update
zone:
  - domain: example.org
    file: /srv/ca/zone
    acl: update
"""
_ZONE = """\
$ORIGIN example.org.
$TTL 1
@ SOA ns admin 1 60 60 60 1
@ NS ns
_acme-challenge.delegated CNAME _acme-challenge.other
"""


def ensure_hooks():
    """Return a directory with Debian 13's package of acme.sh."""
    target = CACHE / "acme-sh"
    with building(target, "acme.sh", 10) as directory:
        if directory is not None:
            archive = Archive("trixie")
            archive.update()
            archive.download(["acme.sh"], directory)
    return target


def start_authority(server, clients):
    """``elsewhere.example.org`` resolves to the server, which has nothing on port 80."""
    addresses = {node.name: node.address() for node in clients}
    addresses |= dict.fromkeys(("ns", "elsewhere"), server.address())
    sh(server, "mkdir /srv/ca")
    server.write_file("/srv/ca/knot.conf", _KNOT)
    server.write_file("/srv/ca/zone", _ZONE + "".join(f"{name} A {ip}\n" for name, ip in addresses.items()))
    sh(
        server,
        "systemctl stop knot; systemd-run --unit zone knotd -c /srv/ca/knot.conf; cd /srv/ca;"
        " openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout tls.key -out tls.pem"
        " -addext subjectAltName=DNS:ca.example.org",
    )
    bound = {"externalAccountBindingRequired": True, "externalAccountMACKeys": dict([EXTERNAL_ACCOUNT])}
    for port, more in ((14000, {}), (14001, bound)):
        config = {
            "listenAddress": f":{port}",
            "certificate": "/srv/ca/tls.pem",
            "privateKey": "/srv/ca/tls.key",
        }
        config |= {"managementListenAddress": f"127.0.0.1:{port + 1000}", "httpPort": 80, "tlsPort": 443}
        config |= {"certificateValidityPeriod": LIFETIME, **more}
        server.write_file(f"/srv/ca/{port}.json", json.dumps({"pebble": config}))
        options = "-E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_AUTHZREUSE=0 -E PEBBLE_WFE_NONCEREJECT=15"
        sh(server, f"systemd-run {options} pebble -config /srv/ca/{port}.json -dnsserver 127.0.0.1:53")
    for port in (53, 14000, 14001):
        wait_for(lambda port=port: sh(server, f"ss -Hltn sport {port}"), timeout=60, what=f"port {port}")
    for node in clients:
        node.write_file("/usr/local/share/ca-certificates/ca.crt", server.read_file("/srv/ca/tls.pem"))
        node.write_file("/etc/acme-tsig.key", f'key "acme" {{ algorithm hmac-sha256; secret "{_TSIG}"; }};\n')
        sh(
            node,
            f"echo {server.address()} ca.example.org ns.example.org >> /etc/hosts; update-ca-certificates;"
            " chown nobody /etc/acme-tsig.key; dpkg -i /srv/hooks/*.deb",
        )
