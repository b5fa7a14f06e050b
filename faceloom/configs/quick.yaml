# Settings that make `faceloom curate` faster on CPUs, and change its output slightly. bench/README.md has the savings.
# There is no need to pass this config to `faceloom build`: build.yaml extends it, and a build uses its flow settings only
# on machines without a GPU.
curate:
  census:
    rest: true                   # default false
  occlusion:
    skim: true                   # default false
  sample_video:
    preset: veryfast             # default medium
    crf: 11                      # default 14; keeps the same image quality with this preset
    quick: true                  # default false
    constant_qp: false           # otherwise a build would treat this crf as a constant quantiser
  flow:
    scale: 0.3                   # default 1.0
    iterations: 3                # default 12
    every: 2                     # default 1
    batch_pairs: 1               # default 4
    device: cpu
