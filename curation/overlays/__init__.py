"""Find what an editor has put over or around the camera's image: text, logos, bars, insets and split-screen panels.

Crops avoid these regions; nothing is painted over. A *sure* overlay can reject a sample. A *doubtful* one may be a
thing in the *room*, the part of a frame away from people, and only moves the crop.

``overlay_search.py`` runs the search for text (``laid_text.py``) and graphics (``graphics.py``) on batches of frames
(``views.py``). ``bars.py`` finds the *content*, which is the frame without its bars. ``panels.py`` finds a person's
*panel*, their rectangle in a split screen, from the *seams* between panels. ``insets.py`` finds an *inset*, which is a
picture-in-picture, and collects the static edges that the searches for panels share.
"""
