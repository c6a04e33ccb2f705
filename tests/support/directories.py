"""Real servers for logins, on the loopback interface: OpenLDAP, Samba's AD and an OpenID provider."""

import socket
import subprocess
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from lab import wait_for
from lab.setup import ROOT
from tests.support.notification_servers import tls_context

HOST = "127.0.0.1"
BASE = "dc=example,dc=test"
READER, READER_PASSWORD = f"cn=reader,{BASE}", "reader's secret"
LIMITED = f"cn=limited,{BASE}"
"""It has the reader's password, and gets at most 500 entries."""
AD_DOMAIN, AD_PASSWORD = "ad.example.test", "Tr0ub4dor & 3"

_SLAPD = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
TLSCertificateFile {place}/tls.pem
TLSCertificateKeyFile {place}/tls.key
database mdb
suffix "{base}"
directory {place}
maxsize 268435456
dbnosync
limits dn.exact="{reader}" size.prtotal=unlimited
access to attrs=userPassword by anonymous auth by * none
access to * by users read by * none
"""


def entry(dn, **attributes):
    """Return LDIF. A value may be a list."""
    pairs = ((key, each) for key, value in attributes.items() for each in _listed(value))
    return "".join(f"{key}: {value}\n" for key, value in [("dn", dn), *pairs]) + "\n"


def _listed(value):
    return value if isinstance(value, list) else [value]


def person(uid, password="secret", unit="people", **more):
    values = {"objectClass": "inetOrgPerson", "uid": uid, "cn": uid, "sn": uid, "userPassword": password}
    return entry(f"uid={uid},ou={unit},{BASE}", **{**values, **more})


def group(name, *members):
    return entry(f"cn={name},ou=groups,{BASE}", objectClass="groupOfNames", cn=name, member=list(members))


def member(uid):
    return f"uid={uid},ou=people,{BASE}"


@dataclass
class Slapd:
    port: int
    tls_port: int
    certificate: Path

    @property
    def options(self):
        """The parameters of a realm."""
        return {
            "server1": HOST,
            "port": self.port,
            "capath": str(self.certificate),
            "base_dn": BASE,
            "user_attr": "uid",
            "bind_dn": READER,
            "password": READER_PASSWORD,
        }


def server_files(place, ldif, address=HOST, seen_as=None):
    """Write slapd's configuration, certificate and entries. ``seen_as``: the directory's path for slapd."""
    place.mkdir()
    tls_context(place / "tls.pem", address)
    (place / "slapd.conf").write_text(_SLAPD.format(place=seen_as or place, base=BASE, reader=READER))
    tree = [entry(BASE, objectClass="domain", dc="example")]
    for unit in ("people", "guests", "groups"):
        tree.append(entry(f"ou={unit},{BASE}", objectClass="organizationalUnit", ou=unit))
    for name in ("reader", "limited"):
        classes = ["organizationalRole", "simpleSecurityObject"]
        tree.append(entry(f"cn={name},{BASE}", objectClass=classes, cn=name, userPassword=READER_PASSWORD))
    (place / "entries.ldif").write_text("".join([*tree, ldif]))


@contextmanager
def slapd(place, ldif, *, has_tls=True):
    server_files(place, ldif)
    if not has_tls:
        lines = (place / "slapd.conf").read_text().splitlines(keepends=True)
        (place / "slapd.conf").write_text("".join(line for line in lines if not line.startswith("TLS")))
    command = ["/usr/sbin/slapd", "-T", "add", "-q", "-f", "slapd.conf", "-l", "entries.ldif"]
    subprocess.run(command, cwd=place, check=True, timeout=120)
    server = Slapd(free_port(), free_port(), place / "tls.pem")
    urls = f"ldap://{HOST}:{server.port} ldap{'s' * has_tls}://{HOST}:{server.tls_port}"
    with _running(["/usr/sbin/slapd", "-d", "0", "-f", place / "slapd.conf", "-h", urls], server.tls_port):
        yield server


@contextmanager
def active_directory(place, commands):
    """Serve on the fixed ports, so call it in a private network. ``commands``: for samba-tool, beforehand."""
    options = [
        "server services=ldap",
        "interfaces=lo",
        "bind interfaces only=yes",
        "vfs objects=dfs_samba4 acl_xattr xattr_tdb",
        *(f"{name}={place}" for name in ("pid directory", "ncalrpc dir", "winbindd socket directory")),
        f"log file={place}/log",
    ]
    provision = (
        f"domain provision --targetdir={place} --realm={AD_DOMAIN} --domain=AD --server-role=dc"
        " --dns-backend=NONE --host-name=dc1"
    )
    _samba_tool(*provision.split(), f"--adminpass={AD_PASSWORD}", *(f"--option={each}" for each in options))
    for command in commands:
        _samba_tool(*command, "-s", place / "etc/smb.conf")
    with _running(["/usr/sbin/samba", "-i", "-M", "single", "-s", place / "etc/smb.conf"], 636):
        yield


@contextmanager
def openid_provider(redirect):
    """Yield the parameters of a realm."""
    port, script = free_port(), Path(__file__).with_name("web") / "openid_provider.mjs"
    with _running(["node", script, ROOT / "web", str(port), redirect], port):
        yield {"issuer-url": f"http://{HOST}:{port}", "client-id": "cluster", "client-key": "s3cret: +&%"}


def _samba_tool(*words):
    done = subprocess.run(["samba-tool", *words], capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def free_port():
    with socket.create_server((HOST, 0)) as server:
        return server.getsockname()[1]


@contextmanager
def _running(command, port):
    def is_listening():
        assert process.poll() is None, f"{command[0]} has ended"
        with suppress(OSError), socket.create_connection((HOST, port), 5):
            return True
        return False

    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        try:
            wait_for(is_listening, timeout=120, what=f"the port of {command[0]}")
            yield
        finally:
            process.kill()
