"""The daemon's processes notice every change of a record, although they rarely read one."""

from dataclasses import replace

import pytest

from quorate.cfs.sites import store
from quorate.config.sites.records import dump_record
from quorate.sites.service.records import GUESTS_SECONDS, RELOAD_SECONDS, Records
from tests.support.guests.vm_api import api as api
from tests.support.site_records import SENT, pair
from tests.unit.api.cluster.replacing_client import client as client

CHANGED = replace(SENT, max_loss=99)


@pytest.fixture
def records(client):
    pair(client.host, SENT)
    records = Records(client.host.cfs)
    assert (records.refresh(0), records.links_on("n1")) == (True, {100: SENT})
    return records


def test_changed_link_is_noticed_at_once_and_nothing_is_read_without_one(client, records):
    assert not records.refresh(GUESTS_SECONDS)
    store.write_link(client.host.cfs, 100, CHANGED)
    assert (records.refresh(GUESTS_SECONDS), records.links) == (True, {100: CHANGED})


def test_guest_that_has_left_is_noticed_without_a_changed_record(client, records):
    client.host.cfs.remove("nodes/n1/qemu-server/100.conf")
    assert (records.refresh(GUESTS_SECONDS), records.links_on("n1")) == (True, {})


def test_link_whose_writer_died_before_the_serial_is_noticed_later(client, records):
    client.host.cfs.write("sites/guests/100.json", dump_record(CHANGED))
    assert (records.refresh(RELOAD_SECONDS), records.links) == (True, {100: CHANGED})
