"""What the released version stored opens, and its users log in."""

import hashlib
import time
from pathlib import Path

import pytest

from quorate.access.totp import parse_uri
from quorate.api.dispatch import calls
from quorate.api.operations.all import make_router
from quorate.base.settings import Settings
from quorate.cli.commands import pmxcfs_backup
from quorate.schema import ApiError, Context
from tests.unit.released.database import files_of, load_tree

FILES = Path(__file__).parents[2] / "vectors/released"
HASHES = {
    name.removeprefix("./"): digest
    for digest, name in (
        line.split("  ", 1) for line in (FILES / "config.db.sha256").read_text().splitlines()
    )
}
BOB = {"username": "bob@pve", "password": "correct-horse-9"}
PHONE = parse_uri("otpauth://totp/bob?secret=JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP")


@pytest.fixture
def tree(tmp_path):
    return load_tree(FILES, tmp_path)


def test_the_database_opens_whole(tree):
    assert {name: hashlib.sha256(data).hexdigest() for name, data in files_of(tree).items()} == HASHES


def test_a_backup_verifies_and_restores(tmp_path):
    backup = str(FILES / "backup.sql.gz")
    settings = Settings(root=tmp_path / "host")
    assert pmxcfs_backup.main(["verify", backup], settings, 0) == 0
    out = tmp_path / "out"
    assert pmxcfs_backup.main(["restore", backup, "--path", "/", "--to", str(out)], settings, 0) == 0
    restored = {str(file.relative_to(out)): file.read_bytes() for file in out.rglob("*") if file.is_file()}
    assert {name: hashlib.sha256(data).hexdigest() for name, data in restored.items()} == HASHES


@pytest.fixture
def login(tree, tmp_path):
    """``POST /access/ticket`` on a node with these files."""
    settings = Settings(root=tmp_path / "host")
    (settings.mountpoint / "priv/lock").mkdir(parents=True)
    for name, data in files_of(tree).items():
        target = settings.mountpoint / name
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(data)
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    operation = make_router().find("POST", "/access/ticket")
    context = Context(settings=settings, user="", node="n1", client_ip="192.0.2.7")
    return lambda **values: calls.run_operation(operation, context, BOB | values)


def code(offset=0):
    return PHONE.code_at(int(time.time()) // 30 + offset)


def test_bob_logs_in_with_password_and_code(login):
    with pytest.raises(ApiError, match="authentication failure"):
        login(password="wrong-horse-9")
    half = login()
    assert half["NeedTFA"] == 1
    near = {code(offset) for offset in range(-2, 3)}
    wrong = next(digits for digits in (str(n) * 6 for n in range(10)) if digits not in near)
    with pytest.raises(ApiError, match="authentication failure"):
        login(password=f"totp:{wrong}", **{"tfa-challenge": half["ticket"]})
    whole = login(password=f"totp:{code()}", **{"tfa-challenge": half["ticket"]})
    assert whole["username"] == "bob@pve"
    assert whole["ticket"].startswith("PVE:bob@pve:")
    assert login(otp=code(1))["ticket"].startswith("PVE:bob@pve:")
