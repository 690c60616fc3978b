"""Builds the switch's TCP frames: a description of offloads, an Ethernet header, and an IP packet."""

from __future__ import annotations

import struct

from splitbrain.harness.worlds.links.held_packets import ACK, PIECE_BYTES_MAX, RST, SEQUENCE_SPACE, TcpSegment

RECEIVER, SENDER = slice(10, 16), slice(16, 22)
"""The MAC addresses in a frame."""
IP_OFFSET = 24
_NEEDS_CHECKSUM, _SEGMENTATION = 1, {4: 1, 6: 4}
"""The flag, and the type of TCP's segmentation for each version of IP (linux/virtio_net.h)."""
_CHECKSUM = 16
"""The checksum's offset in a TCP header."""


def subtract_sequences(later: int, earlier: int) -> int:
    return (later - earlier + SEQUENCE_SPACE // 2) % SEQUENCE_SPACE - SEQUENCE_SPACE // 2


def build_frame(model: bytes, segment: TcpSegment) -> bytes:
    """Return a frame that has the Ethernet header of the frame `model`.

    A long payload stays whole, and leaves its checksum and its segmentation to the kernel, as a sender does.
    """
    offloads, is_long = bytes(RECEIVER.start), len(segment.payload) > PIECE_BYTES_MAX
    if is_long:
        tcp = IP_OFFSET - RECEIVER.start + len(segment.ip_header)
        kind, headers = _SEGMENTATION[segment.ip_header[0] >> 4], tcp + len(segment.tcp_header)
        offloads = struct.pack("=BBHHHH", _NEEDS_CHECKSUM, kind, headers, PIECE_BYTES_MAX, tcp, _CHECKSUM)
    return offloads + model[RECEIVER.start : IP_OFFSET] + segment.encode(is_offloaded=is_long)


def reverse_frame(frame: bytes, segment: TcpSegment) -> tuple[bytes, TcpSegment]:
    """Return the headers of a reply, with the addresses, ports and sequence numbers exchanged."""
    ip, tcp = segment.ip_header, segment.tcp_header
    start = 8 if ip[0] >> 4 == 6 else 12
    ip = ip[:start] + _swap(segment.addresses) + ip[start + len(segment.addresses) :]
    ethernet = frame[SENDER] + frame[RECEIVER] + frame[SENDER.stop : IP_OFFSET]
    return bytes(RECEIVER.start) + ethernet, TcpSegment(ip, _swap(tcp[:4]) + _swap(tcp[4:12]) + tcp[12:], b"")


def build_reset(frame: bytes, segment: TcpSegment, *, is_reply: bool) -> bytes:
    """Return a frame that resets the connection for the segment's receiver, or else for its sender."""
    if is_reply:
        frame, segment = reverse_frame(frame, segment)
    tcp = segment.tcp_header[:12] + struct.pack("!BB6x", 5 << 4, RST | ACK)
    return build_frame(frame, TcpSegment(segment.ip_header, tcp, b""))


def _swap(pair: bytes) -> bytes:
    return pair[len(pair) // 2 :] + pair[: len(pair) // 2]
