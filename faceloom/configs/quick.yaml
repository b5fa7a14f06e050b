# The cheapest optical flow and face tokens that are still good for training. They are the defaults on a machine without a
# GPU, so this config saves time only on GPUs. bench/README.md has the costs and errors.
curate:
  flow:
    model: raft-small            # on GPUs raft-large
    scale: 0.3                   # on GPUs 0.5
    iterations: 3                # on GPUs 12
    every: 4                     # on GPUs 1; compute one flow field per latent frame
    batch_pairs: 1               # on GPUs 4
    quick: true
    coarse: true
  face:
    per: shot                    # on GPUs sample; the samples of a person in one shot share their tokens
