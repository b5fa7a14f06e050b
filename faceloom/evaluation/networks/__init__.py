"""The models that metrics need: face detection and recognition, Inception features, and body pose.

Start with ``loader.py``.
"""
