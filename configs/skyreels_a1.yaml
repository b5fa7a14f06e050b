# SkyReels-A1 as its paper describes it (Qiu et al., 2025). Settings from the paper name its section. The others are ours or
# come from CogVideoX or from SkyReels-A1's released inference code, and say so. The paper does not give the thresholds of
# curation, so the defaults are used. SMIRK's landmarks need files with licences of their own. Those who lack them use
# skyreels_a1_mediapipe. The paper selects videos of one person; a build also keeps each of several who can be cropped alone.
# `motion.mode=all` is closer to the words of §5.1, but loses strong expressions with a still head (docs/guides/reproducing.md).
curate:
  landmarks:
    backend: smirk               # §3.2: 3D landmarks; the released code takes them from SMIRK
  window:
    min_take_frames: 17          # ours; default none. Nearly half of DFEW (§5.1) has fewer than 33 frames
  flow:
    subtract_camera: false       # Eq. 6 thresholds the plain flow; a build would subtract the camera's motion
  face:
    encoder: siglip              # §3.2: face tokens from a SigLIP image encoder
encode:
  codec: &codec
    codec: vae                   # §3.2: latents from CogVideoX's causal 3D VAE
    vae_model: THUDM/CogVideoX-5b-I2V
    dtype: bf16
  landmarks:
    style: a1_3d                 # the released code's, which draws the first picture in a1_2d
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
    activation_checkpointing: auto  # ours; each stage keeps the activations that fit, which changes no weight
  optimizer:                     # AdamW (§5.1); betas, weight decay and clipping as in CogVideoX's own fine-tuning
    betas: [0.9, 0.95]
    weight_decay: 1.0e-4
    clip_grad_norm: 1.0
  stages:
    - name: motion               # first stage: the patch embedding learns to read landmarks. §5.1: steps and rates of all stages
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
