"""Find the damaged time spans of a video file, from its packets when it is probed, and by decoding a clip's frames."""
