"""Read what a video file states about itself: its duration, frame sizes, encoder and metadata tags.

Start with ``header.py``. ``given_files.py`` reads the images and checks the output paths that a user names.
"""
