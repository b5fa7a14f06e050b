"""Measure the image quality of a face: sharpness, lighting, compression, and whether something covers it.

``quality.py`` measures sharpness and frozen frames, ``exposure.py`` and ``grading.py`` the lighting,
``picture_network.py`` and ``enlargement.py`` the resolution, and ``covers.py`` occlusions. ``mishaps.py`` detects
footage that is rotated or has swapped colours. ``config.py`` has the settings.
"""
