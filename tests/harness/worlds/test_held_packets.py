"""The queues of held packets, with crafted packets. The conformance suite shows that kernels accept the
pieces."""

import math
import struct

import pytest

from splitbrain.harness.worlds import Shape
from splitbrain.harness.worlds.links.held_packets import QUEUE_PACKETS_MAX, HeldPacketQueues

HELD, TRICKLING = {"link": Shape(held=True)}, {"link": Shape(trickle_ms=1.0)}
ACK, FIN, SYN = 0x10, 0x11, 0x02


def build_segment(port, sequence, payload, flags=ACK, version=4):
    tcp = struct.pack("!HHIIBBHHH", port, 80, sequence % 2**32, 1, 5 << 4, flags, 1000, 0, 0) + payload
    if version == 6:
        return struct.pack("!IHBB", 6 << 28, len(tcp), 6, 64) + bytes(range(32)) + tcp
    return struct.pack("!BBHIBBH", 0x45, 0, 20 + len(tcp), 0, 64, 6, 0) + bytes(range(8)) + tcp


def sum_words(data):
    total = sum(struct.unpack(f"!{(len(data) + 1) // 2}H", data + bytes(len(data) % 2)))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return total


def parse_segment(packet):
    """Check the lengths and checksums. Return the port, sequence number, payload and flags."""
    if packet[0] >> 4 == 6:
        addresses, tcp = packet[8:40], packet[40:]
        assert int.from_bytes(packet[4:6]) == len(tcp)
    else:
        addresses, tcp = packet[12:20], packet[20:]
        assert (int.from_bytes(packet[2:4]), sum_words(packet[:20])) == (len(packet), 0xFFFF)
    assert sum_words(addresses + struct.pack("!HH", 6, len(tcp)) + tcp) == 0xFFFF
    return int.from_bytes(tcp[:2]), int.from_bytes(tcp[4:8]), tcp[20:], tcp[13]


def hold(*packets):
    queues = HeldPacketQueues()
    queues.configure(HELD, 0.0)
    assert all(queues.try_to_hold_frame("link", packet, 0.0) for packet in packets)
    assert queues.find_next_release_time() == math.inf
    return queues


def trickle(queues):
    assert queues.configure(TRICKLING, 1.0) == []
    pieces = []
    while (now := queues.find_next_release_time()) < math.inf:
        pieces += [parse_segment(frame) for _, frame in queues.release_due_frames(now)]
    return pieces


def test_connections_overtake_each_other_and_keep_their_own_order():
    sent = [(port, 40 * number) for number in range(50) for port in (1, 2)]
    released = [one[:2] for one in trickle(hold(*(build_segment(*one, bytes(40)) for one in sent)))]
    assert released != sent
    assert sorted(released, key=lambda one: one[0]) == sorted(sent)


def test_old_messages_mostly_arrive_before_any_of_a_younger_connection():
    def find_first_port():
        queues = hold(*(build_segment(1, 40 * number, bytes(40)) for number in range(5)))
        queues.try_to_hold_frame("link", build_segment(2, 0, bytes(40)), 0.9)
        return trickle(queues)[0][0]

    assert 225 < [find_first_port() for _ in range(300)].count(1) < 300


@pytest.mark.parametrize("version", [4, 6])
def test_a_merged_segment_is_split_like_the_smallest_and_ends_with_its_fin(version):
    first, text = 2**32 - 70, bytes(range(121))
    queues = hold(
        build_segment(1, first, bytes(50), ACK, version), build_segment(1, first + 50, text, FIN, version)
    )
    assert trickle(queues) == [
        (1, first, bytes(50), ACK),
        (1, first + 50, text[:50], ACK),
        (1, 30, text[50:100], ACK),
        (1, 80, text[100:], FIN),
    ]


def test_only_the_new_data_of_a_merged_retransmission_is_queued():
    text = bytes(range(120))
    sent = [build_segment(1, 0, text[:40]), build_segment(1, 40, text[40:80]), build_segment(1, 0, text)]
    assert b"".join(piece[2] for piece in trickle(hold(*sent))) == text


def test_a_retransmission_takes_no_turn():
    segment = build_segment(1, 7, bytes(40))
    assert len(trickle(hold(segment, segment, build_segment(1, 17, bytes(30))))) == 1


@pytest.mark.parametrize(
    ("link", "flags", "payload"), [("link", ACK, b""), ("link", SYN, b""), ("other", ACK, b"x")]
)
def test_other_links_and_segments_without_data_pass(link, flags, payload):
    assert not hold().try_to_hold_frame(link, build_segment(1, 0, payload, flags), 0.0)


def test_an_opened_link_gets_everything_in_packets_that_need_no_offload():
    text = bytes(range(250)) * 100
    queues = hold(build_segment(1, 0, text))
    packets = [frame for _, frame in queues.configure({}, 1.0)]
    assert max(map(len, packets)) <= 1280
    assert b"".join(parse_segment(packet)[2] for packet in packets) == text
    assert queues.configure({}, 2.0) == []


def test_a_queue_is_bounded():
    queues = hold(*(number.to_bytes(30) for number in range(QUEUE_PACKETS_MAX + 5)))
    assert len(queues.configure({}, 1.0)) == QUEUE_PACKETS_MAX
