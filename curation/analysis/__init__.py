"""The first phase of curation: find the shots of a clip, the people in each shot, and their face landmarks.

Start with ``segment_analyser.py``. A *lane* is one face tracked through one shot, and a *census* is face detection in a
few frames of a shot. ``store/`` caches the results.
"""
