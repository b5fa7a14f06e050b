"""Step 5 of the paper's data pipeline: RAFT flow masks for the face-aware loss (SkyReels-A1 §4.2, Eq. 6 and 7).

The input is a sample's frames. The output is the foreground's motion on the grid of the VAE's latents,
``[13, 60, 90]``. A build calls :func:`compute_sample_flow`, and ``training/batches/loss_weight.py`` turns the result
into a loss weight.

Start with ``foreground.py``. ``estimator.py`` runs RAFT, ``camera.py`` estimates the camera's motion, and
``pair_flow.py`` fills in the frames that RAFT skips. The other modules load RAFT and speed it up.
"""
