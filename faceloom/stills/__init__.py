"""Choose, check and crop *stills*: single images of a person for training, taken from video frames or photos.

``needs`` finds the people who lack stills, and ``runner`` searches for each of them. It takes candidates from
``frames``, orders them with ``variety``, filters them with ``checks``, and crops them with ``cropping``.
"""
