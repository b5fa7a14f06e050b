"""Process one clip in a worker: fetch its source, find reusable results, analyse it, select windows and cut samples.

Start with ``clip.py``, which has the main path. ``restarts.py`` repeats it after damage or interlacing, ``span_skipper.py``
leaves out footage without a usable face, and ``samples.py`` cuts the chosen windows.
"""
