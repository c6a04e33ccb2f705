"""The parsers of what another site sends: round trips, limits, and only the documented errors."""

from __future__ import annotations

import base64
import json
import random
from contextlib import suppress

import pytest
import zstandard
from hypothesis import given, settings, strategies as st

from quorate.config.sites.ownership import Report, Role
from quorate.sites import invitation, messages, owner_check
from quorate.sites.connection import MALFORMED
from quorate.sites.errors import MAX_TEXT, SiteError
from quorate.sites.exchange import parse_entries
from quorate.sites.invitation import Invitation, parse_invitation
from quorate.sites.link import frames
from quorate.sites.link.frames import CHUNK, Compression, Frame, Kind, ProtocolError, Sequencer
from quorate.sites.messages import PeerView
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import CLUSTER
from tests.support.sites import JSON, damaged

TOKEN = "0123456789abcdef" * 2
REPORT = Report(role=Role.RELEASED, claim=TOKEN, quote=TOKEN, attempt=1, request=3, settled=2, grant=TOKEN)
VIEW = PeerView(vmid=100, is_sending=True, problem="full", state=f"0-0.{TOKEN}", age=3, dropped=["args"])
EXCHANGE = json.loads(json.dumps({"guests": {TOKEN: [messages.encode(REPORT), messages.encode(VIEW)]}}))
INVITATION = Invitation(TOKEN, ["b.example:8016", "[2001:db8::1]:1"], TOKEN * 2, TOKEN)


def token_of(values):
    return invitation.PREFIX + base64.urlsafe_b64encode(json.dumps(values).encode()).decode()


def test_exchange_is_read_as_it_was_written():
    assert parse_entries(EXCHANGE) == {TOKEN: (REPORT, VIEW)}
    assert parse_entries({"guests": {TOKEN: None}}) == {TOKEN: None}
    assert messages.parse_view({"of a later version": 1}) == PeerView()


@given(damaged(EXCHANGE))
def test_damaged_exchange_is_refused_or_safe_to_print(fields):
    with suppress(*MALFORMED):
        for report, view in filter(None, parse_entries(fields).values()):
            assert all(type(number) is int for number in (report.attempt, report.settled, view.age))
            assert "".join(
                [report.claim, report.grant, view.problem, view.state, *view.dropped]
            ).isprintable()


@settings(max_examples=50)
@given(damaged(EXCHANGE["guests"][TOKEN][0]), damaged(EXCHANGE["guests"][TOKEN][1]))
def test_report_and_view_raise_only_value_errors(report, view):
    with suppress(ValueError):
        assert messages.parse_report(messages.encode(parsed := messages.parse_report(report))) == parsed
    with suppress(ValueError):
        assert messages.parse_view(messages.encode(parsed := messages.parse_view(view))) == parsed


@given(damaged({"links": {TOKEN: True}}))
def test_damaged_check_is_refused_or_names_only_links(fields):
    with suppress(*MALFORMED):
        assert all(link.isalnum() for link in owner_check.parse_request(fields))


def test_messages_keep_their_limits():
    with pytest.raises(ValueError, match="at most"):
        parse_entries({"guests": {f"{n:032x}": None for n in range(messages.MAX_GUESTS + 1)}})
    with pytest.raises(ValueError, match="clusters"):
        messages.ranges_within([0, 1] * (2 * clusters.MAX_RANGES + 1), CLUSTER)
    with pytest.raises(ValueError, match="hexadecimal"):
        messages.token(f"{TOKEN}\n")
    view = messages.parse_view({"problem": "a" * 10_000, "blockers": ["b"] * 1000})
    assert (len(view.problem), len(view.blockers)) == (MAX_TEXT, messages.MAX_NOTES)


@given(JSON | st.lists(st.integers(-1, 5) | st.just(1 << 70)), st.integers(1, 9 * CLUSTER))
def test_ranges_ascend_within_the_disk(value, size):
    with suppress(ValueError):
        ends = [end for pair in messages.ranges_within(value, size) for end in pair]
        assert ends == sorted(ends)
        assert all(0 <= end <= clusters.round_up(size) and not end % CLUSTER for end in ends)


def test_invitation_survives_a_mail_program():
    text = INVITATION.to_text()
    assert (
        parse_invitation("".join(f"> {text[n : n + 60]}\r\n" for n in range(0, len(text), 60))) == INVITATION
    )


def test_cut_invitation_is_refused():
    text = INVITATION.to_text()
    for length in range(len(text)):
        with pytest.raises(SiteError, match="copy all of it"):
            parse_invitation(text[:length])


@given(damaged([*INVITATION]).map(token_of) | st.text("AQW10=-_ä\n").map(invitation.PREFIX.__add__))
def test_damaged_invitation_is_refused_or_valid(text):
    with suppress(SiteError):
        assert parse_invitation((parsed := parse_invitation(text)).to_text()) == parsed


@pytest.mark.parametrize(
    "addresses",
    [
        [],
        ["a"] * 33,
        ["a:0"],
        ["a:65536"],
        ["a/b"],
        ["u@a"],
        ["a\n"],
        "abc",
        {"a": 1},
        [1],
        ["fe80::1%a]@b#"],
    ],
)
def test_invitation_with_invalid_addresses_is_refused(addresses):
    with pytest.raises(SiteError):
        parse_invitation(token_of(INVITATION._replace(addresses=addresses)))


def test_invitation_beyond_its_length_is_refused():
    padded = json.dumps(INVITATION) + " " * invitation.MAX_TEXT
    with pytest.raises(SiteError):
        parse_invitation(invitation.PREFIX + base64.urlsafe_b64encode(padded.encode()).decode())


@given(st.lists(st.tuples(st.sampled_from(["queue", "send", "deliver", "cut"]), st.integers(0, 1))))
def test_frames_arrive_once_and_in_order_across_cuts(steps):
    ends, wires, queued, arrived = [Sequencer(), Sequencer()], [[], []], [[], []], [[], []]
    for action, side in [*steps, *[(each, n) for n in (0, 1) for each in ("send", "deliver")] * len(steps)]:
        if action == "queue":
            queued[side].append(frame := Frame(Kind.DATA, len(queued[side]), b"x"))
            ends[side].queue(frame)
        elif action == "send":
            wires[side] += filter(None, [ends[side].next_message()])
        elif action == "deliver" and wires[side]:
            arrived[side] += filter(None, [ends[1 - side].receive(wires[side].pop(0))])
        elif action == "cut":
            wires = [[], []]
            ends[0].resume(ends[1].received)
            ends[1].resume(ends[0].received)
    assert arrived == queued


@given(st.binary(max_size=20) | st.binary(max_size=8).map(bytes(8).__add__), st.integers())
def test_sequencer_raises_only_protocol_errors(message, count):
    sequencer = Sequencer()
    with suppress(ProtocolError):
        frame = sequencer.receive(message)
        assert sequencer.received == (frame is not None)
    with suppress(ProtocolError):
        sequencer.resume(count)
        assert count == 0


@pytest.mark.parametrize("payload", [b"", bytes(CHUNK)], ids=["empty", "full"])
def test_peer_that_never_acknowledges_is_dropped(payload, monkeypatch):
    monkeypatch.setattr(frames, "MAX_UNACKNOWLEDGED", 4 * CHUNK)
    sequencer = Sequencer()
    with pytest.raises(ProtocolError, match="does not acknowledge"):
        [sequencer.queue(Frame(Kind.DATA, 1, payload)) for _ in range(8 * CHUNK // 100)]
    assert not sequencer.has_room


def test_each_compressed_frame_is_read_at_once_and_fits_a_message():
    ours, theirs, noise = Compression(), Compression(), random.Random(1).randbytes
    for data in (b"a", noise(CHUNK), bytes(CHUNK), noise(10) * 100, noise(CHUNK)) * 10:
        assert len(payload := ours.compress(data)) + 13 < frames.MAX_MESSAGE
        assert theirs.decompress(payload) == data


@pytest.mark.parametrize("size", [CHUNK + 1, 16 << 20])
def test_frame_that_expands_beyond_a_chunk_is_refused(size):
    with pytest.raises(ProtocolError, match="more than"):
        Compression().decompress(Compression().compress(bytes(size)))


def test_stream_with_a_larger_window_is_refused():
    parameters = zstandard.ZstdCompressionParameters.from_level(1, window_log=24)
    compressor = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    with pytest.raises(ProtocolError, match="invalid compressed"):
        Compression().decompress(
            compressor.compress(b"a") + compressor.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK)
        )


@given(st.integers(0, 30), st.binary(max_size=4))
def test_damaged_compressed_data_is_refused_or_bounded(at, noise):
    payload = Compression().compress(b"abc" * 20_000)
    with suppress(ProtocolError):
        assert len(Compression().decompress(payload[:at] + noise + payload[at + len(noise) :])) <= CHUNK
