"""The third phase of curation: turn a selected window of frames into the encoded fields of a training sample.

``drafts.py`` encodes the video and the landmarks, and ``finish.py`` adds optical flow and face tokens.
"""
