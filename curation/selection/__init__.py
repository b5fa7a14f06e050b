"""Select the windows of a clip that become samples. This is the second phase of curation, after the analysis.

A *window* is a range of consecutive analysed frames of one tracked face. This package chooses the windows and their
crops, and records which rule (filter) rejected the remaining footage.

Start with ``every_second.py``.
"""
