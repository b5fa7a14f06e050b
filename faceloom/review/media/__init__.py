"""Make and cache the videos and images that the review page shows.

The server uses ``media.py``, which hands requests (``jobs.py``) to worker processes (``worker.py``). These run
``renderer.py``, and find their files with ``lookup.py``.

An *item* is what is to be shown: a sample, a still, or a time span of a source video, such as a stretch or a face
track. A sample is shown as the export has it, and otherwise as the dataset stores it.

A *probe* holds a video's properties and frame times, and says at which size its frames are decoded. Its ``pts_s`` need
not start at 0, and its ``duration_s`` ends where the last frame begins.
"""
