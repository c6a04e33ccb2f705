"""The declarations of our commands and API, to check command lines without running them."""

from quorate.api.operations.all import make_router
from quorate.base.settings import Settings
from quorate.cli.commands import pveam, pveceph, pvenode, pveum, vma
from quorate.cli.commands.ha_manager import main as ha_manager
from quorate.cli.commands.pct import main as pct
from quorate.cli.commands.pve_firewall import main as pve_firewall
from quorate.cli.commands.pvecm import main as pvecm
from quorate.cli.commands.pvesm import main as pvesm
from quorate.cli.commands.pvesr import main as pvesr
from quorate.cli.commands.qm import main as qm

METHODS = {"get": "GET", "create": "POST", "set": "PUT", "delete": "DELETE"}
ROUTER = make_router()
PROGRAMS = (ha_manager, pct, pve_firewall, pveam, pveceph, pvecm, pvenode, pvesm, pvesr, pveum, qm, vma)
TREES = {program.PROGRAM: program.build_tree(Settings()) for program in PROGRAMS}
