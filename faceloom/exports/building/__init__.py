"""The export's side of ``faceloom build --for``, which has three steps.

1. The trainer supplies the settings: ``recipe.py``.
2. A plain build runs with them. It may hand the frames that it has decoded to the export's early extractor.
3. The export follows: ``step.py``.

``export.py`` is the export as one run of a build sees it, with the options that ``options.py`` resolves and the cost that
``forecast.py`` estimates. ``folder.py`` reads an existing export for the build's reports. The core reaches this package
only through :mod:`faceloom.add_ons`.
"""
