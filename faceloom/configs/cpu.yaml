# Cheaper optical flow for `faceloom curate` on machines without a GPU. Do not pass it to `faceloom build` to save time:
# a build chooses an even cheaper flow by itself.
curate:
  # bench.flow_quality measures the error of such settings.
  flow:
    scale: 0.3333                # default 1.0
    iterations: 4                # default 12
    device: cpu
