"""Find what an editor has put over or around the camera's image: text, logos, bars, insets and split-screen panels.

Crops avoid these regions; nothing is painted over. There are two searches for overlays: a quick one for text
(``lettering.py`` and ``overlays.py``), and a thorough one that also finds graphics (``overlay_search.py``).
"""
