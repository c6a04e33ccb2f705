"""A missing QDevice vote is notified once for each outage."""

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.statd.qdevice_alert import QdeviceAlert

NODES = "    Nodeid      Votes Name\n0x00000001          1 10.0.0.1 (local)\n"
OUTPUTS = {
    "+": f"{NODES}0x00000000          1            Qdevice\n",
    "-": f"{NODES}0x00000000          0            Qdevice\n",
    "n": NODES,  # the daemon has never registered
    "?": "",  # Corosync is stopped
}
DEVICE = "quorum {\n device {\n model: net\n }\n}\n"


@pytest.mark.parametrize(
    ("conf", "states", "times"),
    [
        (DEVICE, "+--+--+", []),
        (DEVICE, "-----+---", [60, 240]),
        (DEVICE, "nnn", [60]),
        (DEVICE, "-???-", []),
        (DEVICE, "---?---", [60]),
        ("totem {\n cluster_name: device\n}\n", "nnnn", []),
    ],
)
def test_lasting_loss_is_notified_once(tmp_path, conf, states, times):
    settings = Settings(root=tmp_path)
    settings.corosync_dir.mkdir(parents=True)
    settings.corosync_conf.write_text(conf)
    results, events = (Result(0, OUTPUTS[state]) for state in states), []
    alert = QdeviceAlert(
        settings, "n1", lambda *_a, **_k: next(results), lambda _, event: events.append(event)
    )
    for now in range(0, 30 * len(states), 30):
        alert.check(now, now)
    assert [event.time for event in events] == times
