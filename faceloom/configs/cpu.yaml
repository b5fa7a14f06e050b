# Computes optical flow and face tokens on CPUs, even on a machine that has a GPU.
extends: quick
curate:
  flow:
    device: cpu
  face:
    device: cpu
