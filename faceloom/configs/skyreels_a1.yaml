# SkyReels-A1 as its paper describes it (Qiu et al., 2025). The comment on each setting names its origin: a section of the
# paper, CogVideoX, SkyReels-A1's released inference code, or our own choice. The paper does not state its curation
# thresholds, so Faceloom's defaults are used.
#
# SMIRK's landmarks need separately licensed files. If you do not have them, use skyreels_a1_mediapipe.
# The paper uses only videos of one person, whereas a build also keeps people who share a shot if each can be cropped alone.
# `motion.mode=all` follows §5.1 more literally, but rejects strong expressions with a still head (docs/guides/reproducing.md).
curate:
  landmarks:
    backend: smirk               # §3.2: 3D landmarks; the released code takes them from SMIRK
  window:
    min_take_frames: 17          # our choice (off by default), because nearly half of DFEW (§5.1) has fewer than 33 frames
  flow:
    subtract_camera: false       # Eq. 6 thresholds the raw flow; by default, the camera's motion is subtracted
  face:
    encoder: siglip              # §3.2: face tokens from a SigLIP image encoder
encode:
  codec: &codec
    codec: vae                   # §3.2: latents from CogVideoX's causal 3D VAE
    vae_model: THUDM/CogVideoX-5b-I2V
    dtype: bf16
  landmarks:
    style: a1_3d                 # as in the released code, which draws only the first frame in the style a1_2d
  layout: &layout ref1+48        # as the released code feeds the model: the portrait and its own landmarks, then 48 frames
  run:
    gpus: 1
train:
  dtype: bf16
  codec: *codec
  data:
    layout: *layout
  model:
    init: THUDM/CogVideoX-5b-I2V # §5.1: CogVideoX-5B is the base
  batch:
    size: 512                    # §5.1; on 32 A800 GPUs
    micro: 1
  parallel:
    activation_checkpointing: auto  # our choice: each stage keeps the activations that fit; this does not affect the weights
  optimizer:                     # AdamW (§5.1); betas, weight decay and clipping as in CogVideoX's own fine-tuning
    betas: [0.9, 0.95]
    weight_decay: 1.0e-4
    clip_grad_norm: 1.0
  stages:
    - name: motion               # first stage: the patch embedding learns to read landmarks; all steps and rates are from §5.1
      steps: 2000
      lr: 1.0e-5
      trainable: ['transformer\.patch_embed\.proj\.']
    - name: identity             # second stage: the projection of the face tokens (§4.1)
      steps: 2000
      lr: 1.0e-5
      trainable: ['face\.']
    - name: joint                # third stage: landmark guider (§3.2), transformer blocks and projection together
      steps: 1000
      lr: 1.0e-6
      trainable: ['guider\.', 'transformer\.transformer_blocks\.', 'face\.']
      landmarks: rendered
      strategy: fsdp
