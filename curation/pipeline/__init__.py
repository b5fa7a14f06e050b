"""Process one clip in a worker: fetch its source, find reusable results, analyse it, select windows and cut samples.

Start with ``clip.py``.
"""
