"""The third phase of curation: turn a selected window of frames into the encoded fields of a training sample.

``drafts.py`` encodes the video and the landmarks, which gives a *draft*. ``finish.py`` adds optical flow and *face
tokens*, the embedding of the person's face on which the model is conditioned. ``videos.py`` lets a later build reuse an
encoded video, and ``shared_tokens.py`` lets samples share their tokens.
"""
