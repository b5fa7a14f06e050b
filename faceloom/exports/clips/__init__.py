"""Produce the files of an exported clip: cut them from the source video, or reuse files that were cut earlier.

Start with ``cutter.py``, which calls the modules for the videos, the audio, the reference image and the caption.
"""
