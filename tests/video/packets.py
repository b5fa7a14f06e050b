"""Record the packets that a reader reads."""

from faceloom.video import containers


def record_packets(monkeypatch):
    """Return a list that gets each packet that a reader reads from now on."""
    packets, packets_of = [], containers.packets_of

    def counted(*given):
        for packet in packets_of(*given):
            packets.append(packet)
            yield packet

    monkeypatch.setattr("faceloom.video.containers.packets_of", counted)
    monkeypatch.setattr("faceloom.video.frame_skipping.packets_of", counted)
    return packets
