"""Make and cache the videos and images that the review page shows.

The server uses ``media.py``, which hands requests to worker processes. These run ``renderer.py``.
"""
