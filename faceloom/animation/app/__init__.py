"""The web demo of ``faceloom app``, which animates an uploaded portrait with an uploaded video.

Start with ``page.py``.
"""
