"""The part of the audit page that shows, on a timeline, what became of each second of a source video.

Start with ``build.py``.
"""
