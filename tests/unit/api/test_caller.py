"""A listing reads user.cfg once. Each read is a round trip to pmxcfs."""

from quorate.access.directory import Directory
from quorate.api.dispatch.caller import Caller
from quorate.base.settings import Settings

USER = "user:bob@pve:1:0::::::\n"


def test_listing_uses_one_reading_and_the_next_one_sees_a_revocation(tmp_path):
    settings = Settings(root=tmp_path)
    settings.mountpoint.mkdir(parents=True)
    file = settings.mountpoint / "user.cfg"
    file.write_text(f"{USER}acl:1:/vms/100:bob@pve:PVEAuditor:\n")
    caller = Caller(Directory(settings), "bob@pve")
    listing, may_audit = caller.for_listing(), caller.guest_filter("VM.Audit")
    file.write_text(USER)
    assert [listing.may(f"/vms/{vmid}", "VM.Audit") for vmid in (100, 101)] == [True, False]
    assert [*map(may_audit, (100, 101))] == [True, False]
    assert not caller.may("/vms/100", "VM.Audit")
    assert not caller.for_listing().may("/vms/100", "VM.Audit")
