"""The default that keeps guests' I/O waiting while a multipath device has no path."""

from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.backends.iscsi import multipath
from quorate.storage.backends.iscsi.path_loss import OWN_FILE, ensure_queueing


def test_default_is_written_once_and_yields_to_the_administrators_choice(tmp_path, monkeypatch):
    commands = []
    host = Host(settings=Settings(tmp_path), run=lambda argv, **_: commands.append(argv))
    own, theirs = host.settings.at(OWN_FILE), host.settings.at("/etc/multipath.conf")
    monkeypatch.setattr(multipath, "is_installed", lambda: False)
    ensure_queueing(host)
    assert not own.exists()

    monkeypatch.setattr(multipath, "is_installed", lambda: True)
    ensure_queueing(host)
    theirs.write_text("defaults {\n# no_path_retry fail\n}\n")
    ensure_queueing(host)
    assert "\tno_path_retry 24\n" in own.read_text()
    assert commands == [["multipathd", "reconfigure"]]

    theirs.write_text("defaults {\n no_path_retry queue\n}\n")
    for _ in range(2):
        ensure_queueing(host)
    assert (own.exists(), len(commands)) == (False, 2)
