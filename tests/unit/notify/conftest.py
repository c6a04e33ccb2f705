from contextlib import ExitStack

import pytest

from quorate.access.directory import directory_of
from quorate.base.settings import Settings
from tests.support.notification_servers import serving, tls_context
from tests.unit.api.cluster_world import Api


@pytest.fixture
def settings(tmp_path):
    settings = Settings(root=tmp_path / "root")
    (settings.mountpoint / "nodes/n1").mkdir(parents=True)
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    (settings.mountpoint / "user.cfg").write_text(
        "user:root@pam:1:0:::root@example.org:::\nuser:eve@pve:1:0::::::\n"
    )
    directory_of.cache_clear()
    return settings


@pytest.fixture
def api(settings):
    return Api(settings)


@pytest.fixture
def serve():
    with ExitStack() as stack:
        yield lambda handler, **options: stack.enter_context(serving(handler, **options))


@pytest.fixture
def trusted(tmp_path, monkeypatch):
    """A server context whose certificate is in the trust store."""
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "trusted.pem"))
    return tls_context(tmp_path / "trusted.pem")
