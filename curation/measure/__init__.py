"""Measures: plug-ins that compute statistics of a window, a few seconds of one face.

``base.py`` defines the interface, ``view.py`` defines what a measure can read, and ``layer.py`` is the base class of a
user's own arrays. ``packaged.py`` lists the measures that come with Faceloom, and the other modules hold them and their
helpers. ``loading/`` loads a user's measure.

A measure is called with a ``Window``. During curation, that is a ``SourceWindow``, which is read from the source video.
It begins at the frame ``start`` of its ``shot``, and its ``record`` holds the landmarks as fractions of the uncropped
frame. ``shot.memo`` is a cache that all windows of the shot share. Any other window is a stored sample, which has only
its cropped frames, their landmarks and its own audio.

In a measure's class:

- Each ``Limit`` names a filter, the statistic that it checks, and the setting with its threshold. A statistic that is
  None passes.
- ``setting_effects`` says what each other setting does, and which statistics a change of it makes stale.
- ``self.loaded`` is the result of ``load``, and ``self.weight_versions`` locates the chosen version of the weights that
  come with Faceloom.
"""
