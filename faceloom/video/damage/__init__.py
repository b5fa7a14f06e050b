"""Find the damaged time spans of a video file, from its packets when it is probed, and by decoding its frames.

``demuxing.py`` looks for damage in the packets, and ``decoding.py`` while decoding them. ``packets.py`` works out which
time spans are lost. Packets are identified by their index in decoding order.
"""
