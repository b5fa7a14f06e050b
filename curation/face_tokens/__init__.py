"""Step 6 of the paper's data pipeline: SigLIP face tokens, which carry a person's identity (SkyReels-A1 §3.2).

The input is a sample's frames and landmarks. The output is one aligned face, and its tokens ``[729, 1152]``. A build
calls :func:`align_face` and :func:`face_encoder` from ``curation/extraction/finish.py``. The latter creates a
:class:`SiglipTokens` if ``face.encoder`` is ``siglip``.

These are in ``encoder.py``. The ``siglip_*`` modules load and run SigLIP without importing transformers.
"""
