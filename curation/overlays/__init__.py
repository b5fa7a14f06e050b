"""Find what an editor has put over or around the camera's image: text, logos, bars, insets and split-screen panels.

Crops avoid these regions; nothing is painted over. ``overlay_search.py`` runs the search for text and
graphics.
"""
