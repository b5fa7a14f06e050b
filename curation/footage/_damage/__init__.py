"""Finds the damaged seconds of a file: from its packets when it is probed, and from decoding a clip's frames."""
