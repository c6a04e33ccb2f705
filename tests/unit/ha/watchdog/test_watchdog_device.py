"""Choosing and checking the device. The kernel is a fake, and devices are files below tmp_path."""

import errno
import os

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.ha.watchdog import device, kernel as kernel_module
from quorate.ha.watchdog.device import SOFTDOG, open_device
from quorate.ha.watchdog.kernel import ALARM_ONLY, MAGIC_CLOSE, PRETIMEOUT, Kernel
from quorate.ha.watchdog.options import Options, read_options
from quorate.ha.watchdog.state import WatchdogError


class FakeKernel(Kernel):
    identity, flags, timeout, accepted, creates = "iTCO_wdt", MAGIC_CLOSE, 60, range(1, 601), "/dev/watchdog"

    def __init__(self, root):
        super().__init__(Settings(root))
        self.loaded, self.nowayout, self.running = [], False, True
        self.write("/dev/kmsg", "")

    def write(self, path, text=""):
        self.settings.at(path).parent.mkdir(parents=True, exist_ok=True)
        self.settings.at(path).write_text(text)

    def load_module(self, name):
        self.loaded.append(name)
        self.write(self.creates)

    def identify(self, fd):
        return self.identity, self.flags

    def set_running(self, fd, running):
        if self.nowayout and not running:
            raise OSError(errno.EBUSY, "Device or resource busy")
        self.running = running

    def set_timeout(self, fd, timeout):
        if timeout not in self.accepted:
            raise OSError(errno.EINVAL, "Invalid argument")
        self.timeout = timeout

    def get_timeout(self, fd):
        return self.timeout

    def set_pretimeout(self, fd, pretimeout):
        self.pretimeout = pretimeout

    def get_pretimeout(self, fd):
        return self.pretimeout

    def attributes(self, fd, identity):
        return self.settings.at("/sys/class/watchdog/watchdog0")


@pytest.fixture
def kernel(tmp_path, monkeypatch):
    fake = FakeKernel(tmp_path)
    fake.modprobe_config = ""
    monkeypatch.setattr(kernel_module, "run_command", lambda *_, **__: Result(0, fake.modprobe_config))
    monkeypatch.setattr(device, "APPEAR_SECONDS", 0)
    return fake


def inspect(kernel, **options):
    opened = open_device(kernel, Options(**{"device": "/dev/watchdog", **options}))
    opened.disarm()
    return opened


def test_configured_device_is_used_without_loading_a_module(kernel):
    kernel.write("/dev/watchdog")
    opened = inspect(kernel, device="/dev/watchdog", module="ipmi_watchdog")
    assert (opened.problem, opened.timeout, kernel.loaded) == (None, 10, [])
    assert opened.can_disarm
    assert kernel.running
    assert opened.path.read_bytes() == b"V"


@pytest.mark.parametrize(("module", "loaded"), [(None, "softdog"), ("ipmi_watchdog", "ipmi_watchdog")])
def test_missing_device_loads_the_configured_module_or_softdog(kernel, module, loaded):
    kernel.identity = "IPMI" if module else SOFTDOG
    assert inspect(kernel, device=None, module=module).problem is None
    assert kernel.loaded == [loaded]


def test_hardware_watchdog_is_used_only_when_it_is_named(kernel):
    driver = kernel.settings.at("/sys/class/watchdog/watchdog0/device/driver")
    driver.mkdir(parents=True)
    (driver / "module").symlink_to("../../../../module/iTCO_wdt")
    kernel.write("/sys/class/watchdog/watchdog1/identity", f"{SOFTDOG}\n")
    kernel.write("/dev/watchdog1")
    assert inspect(kernel, device=None).path.name == "watchdog1"
    assert inspect(kernel, device=None, module="iTCO-wdt").path.name == "watchdog"
    assert (
        "does not belong to 'ipmi_watchdog'" in inspect(kernel, device=None, module="ipmi_watchdog").problem
    )
    with pytest.raises(WatchdogError, match="only other watchdogs after loading 'hpwdt'"):
        inspect(kernel, device=None, module="hpwdt")


def test_configured_device_is_not_replaced_by_another(kernel):
    with pytest.raises(WatchdogError, match="watchdog1 does not exist after loading 'softdog'"):
        inspect(kernel, device="/dev/watchdog1")


@pytest.mark.parametrize("marker", ["/run/systemd/container", "/.dockerenv", "/run/.containerenv"])
def test_container_opens_no_default_device_and_loads_no_module(kernel, marker):
    kernel.write(marker)
    kernel.write("/dev/watchdog")
    with pytest.raises(WatchdogError, match="this node is a container"):
        inspect(kernel, device=None, module="softdog")
    with pytest.raises(WatchdogError, match="does not exist"):
        inspect(kernel, device="/dev/watchdog1")
    assert (kernel.loaded, kernel.settings.at("/dev/watchdog").read_bytes()) == ([], b"")


@pytest.mark.parametrize(
    ("identity", "flags"), [("HPE iLO2+ HW Watchdog Timer", MAGIC_CLOSE | PRETIMEOUT), ("IPMI", 0)]
)
def test_pretimeout_is_turned_off(kernel, identity, flags):
    vars(kernel).update(identity=identity, flags=flags, pretimeout=9)
    assert inspect(kernel).problem is None
    assert (kernel.timeout, kernel.pretimeout) == (10, 0)


def test_fixed_pretimeout_is_added_to_the_timeout_or_refused(kernel):
    vars(kernel).update(flags=MAGIC_CLOSE | PRETIMEOUT, pretimeout=9, set_pretimeout=lambda *_: None)
    assert (inspect(kernel).problem, kernel.timeout) == (None, 19)
    vars(kernel).update(accepted=(), timeout=10)
    assert "pre-timeout of 9 s" in inspect(kernel).problem


def test_device_with_a_minimum_timeout_gets_that_minimum(kernel):
    kernel.accepted = range(30, 600)
    opened = inspect(kernel)
    assert (opened.problem, opened.timeout) == (None, 30)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"accepted": ()}, "its timeout is 60 s"),
        ({"accepted": (), "timeout": 1}, "its timeout is 1 s"),
        ({"set_timeout": lambda *_: None}, "its timeout is 60 s"),
        ({"flags": MAGIC_CLOSE | ALARM_ONLY}, "only raises an alarm"),
        ({"flags": 0}, "would stop if watchdog-mux crashed"),
    ],
)
def test_device_that_cannot_guarantee_the_reset_is_refused(kernel, changes, problem):
    vars(kernel).update(changes)
    assert problem in inspect(kernel).problem


@pytest.mark.parametrize(
    ("log", "config", "refused"),
    [
        ("6,1,1,-;softdog: initialized. soft_noboot=1 soft_margin=60 sec\n", "", True),
        (
            "6,1,1,-;softdog: initialized. soft_noboot=0 soft_margin=60\n",
            "options softdog soft_noboot=1",
            False,
        ),
        ("", "options softdog soft_margin=5 soft_noboot=1\n", True),
        ("", "", False),
    ],
)
def test_softdog_is_refused_with_soft_noboot(kernel, log, config, refused):
    kernel.identity, kernel.modprobe_config = SOFTDOG, config
    kernel.write("/dev/kmsg", log)
    assert ("soft_noboot" in (inspect(kernel).problem or "")) == refused


def test_busy_device_names_the_likely_user(kernel, monkeypatch):
    def busy(*_):
        raise OSError(errno.EBUSY, "Device or resource busy")

    kernel.write("/dev/watchdog")
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", busy)
        with pytest.raises(WatchdogError, match=r"in use by another program.*RuntimeWatchdogSec"):
            inspect(kernel)


def test_file_that_is_no_watchdog_is_not_written(kernel):
    kernel.write("/data", "precious")
    with pytest.raises(WatchdogError, match="is not a working watchdog device"):
        open_device(Kernel(kernel.settings), Options(device="/data"))
    assert kernel.settings.at("/data").read_text() == "precious"


def test_device_that_cannot_be_stopped_gets_a_long_timeout_for_the_shutdown(kernel):
    kernel.nowayout = True
    assert not inspect(kernel).can_disarm
    assert kernel.timeout == 600


def options_from(kernel, content):
    kernel.write("/etc/default/pve-ha-manager")
    kernel.settings.ha_defaults.write_bytes(content)
    return read_options(kernel.settings)


@pytest.mark.parametrize(
    "content",
    [
        b"# comment\n#WATCHDOG_MODULE=x\nOTHER=1\nWATCHDOG_MODULE=iTCO_wdt",
        b'\xef\xbb\xbfexport WATCHDOG_MODULE = "iTCO_wdt"  # chipset\r\n',
        "WATCHDOG_MODULE='iTCO_wdt'\r\n".encode("utf-16"),
    ],
)
def test_options_are_read_as_people_write_them(kernel, content):
    assert options_from(kernel, content) == Options(module="iTCO_wdt")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"WATCHDOG_MODULE=-r softdog", "must be one module name"),
        (b"WATCHDOG_DEVICE=watchdog1", "must be an absolute path"),
        (b'WATCHDOG_MODULE="softdog', "unmatched quote"),
        (b"WATCHDOG_MODUL=softdog", "unknown setting"),
        (b"WATCHDOG_MODULE softdog", "expected NAME=VALUE"),
    ],
)
def test_bad_option_names_line_and_cause(kernel, line, message):
    with pytest.raises(WatchdogError, match=f"pve-ha-manager, line 2: .*{message}"):
        options_from(kernel, b"\n" + line)


@pytest.mark.parametrize(
    ("rounded", "short", "standard"),
    [
        (lambda seconds: seconds, 5, 10),
        (lambda seconds: max(8, seconds), 8, 10),
        (lambda seconds: seconds // 4 * 4, 8, 8),
        (lambda _: 30, 30, 30),
    ],
)
def test_shortened_device_reports_the_timeout_that_it_really_has(kernel, rounded, short, standard):
    kernel.set_timeout = lambda _, seconds: setattr(kernel, "timeout", rounded(seconds))
    opened = open_device(kernel, Options(device="/dev/watchdog"))
    for wanted, expected in ((True, short), (False, standard)):
        opened.shorten(wanted)
        assert (opened.timeout, kernel.timeout) == (expected, expected)
    opened.disarm()
