"""Step 2 of the paper's data pipeline: the head-angle and mouth-motion filters (SkyReels-A1 §5.1).

The input is the landmarks of a window. The output is statistics of head and mouth motion, which the filters in
``curation/rules/table.py`` compare with their thresholds. A build calls :func:`statistics_of_motion` from
``curation/selection/trial.py``. That function is in ``statistics.py``. ``geometry.py`` derives head angles from
landmarks, and ``replays.py`` finds loops and boomerangs.
"""
