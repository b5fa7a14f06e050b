"""Estimate the time, storage and bottleneck of a build for ``build --plan``. Start with ``plan.py``.

The forecast comes from a cost model, and neither curates footage nor imports torch. ``footage.py`` sizes the input,
``work.py`` turns it into CPU and GPU work with the benchmark results of ``measured.py``, ``pace.py`` turns that into
wall time, and ``display.py`` formats the result. ``budget.py`` implements ``--sample``, which measures a trial run
instead.

A *pool* is a group of workers that do the same job. *Face workers* analyse the footage and extract the samples, *flow
workers* add optical flow and face tokens, and *measure workers* run the measures that need a GPU. The *driver* is the
process that runs the command. The *closing steps* run after the last block, for example to find people and
near-duplicates. An export is *extracted early* if its clips are made during curation, while the frames are in memory. A video
that is not split counts as one segment.
"""
