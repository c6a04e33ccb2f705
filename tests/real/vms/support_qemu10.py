"""Runs a test of the `vm` fixture with the QEMU of Debian 12 and with that of Debian 13."""

from pathlib import Path

import pytest

from lab.roots.qemu_release import PROGRAM, VERSIONS, ensure_qemu_root, launcher
from lab.roots.releases import own_suite
from quorate.guests.qemu.host.installed import qemu_version
from tests.support.private_mounts import MS_BIND, mount

_RELEASES = [
    pytest.param(suite, id=f"qemu{major}.{minor}", marks=() if suite == own_suite() else pytest.mark.long)
    for suite, (major, minor) in VERSIONS.items()
]


@pytest.fixture(scope="session", params=_RELEASES)
def qemu_suite(request):
    """Session-wide, so that the download happens before `vm` hides this machine's /run."""
    return request.param, None if request.param == own_suite() else ensure_qemu_root(request.param)


@pytest.fixture
def qemu_release(qemu_suite, vm):
    """Make the VM start with that QEMU, and return its major and minor version. The other one is `long`."""
    suite, root = qemu_suite
    if root is not None:
        script = vm.host.settings.at("/qemu-launcher")
        script.write_text(launcher(root))
        script.chmod(0o755)
        mount(str(script), Path(PROGRAM), flags=MS_BIND)
    if not vm.host.settings.at("/usr").exists():
        vm.host.settings.at("/usr").symlink_to("/usr")
    assert qemu_version(vm.host)[:2] == VERSIONS[suite]
    return VERSIONS[suite]
