# For a cluster of CPU nodes and GPU nodes, such as the one in ray_cluster.yaml. docs/guides/cluster.md says how to start it.
# All other settings have their defaults. The numbers are a starting point, and have not been measured on GPUs.
curate:
  flow:
    device: cuda                 # default auto; with cuda, a worker without a GPU fails instead of running slowly
  face:
    device: cuda                 # the same for the face encoder, which runs on the flow worker's GPU
  run:
    wait_s: 3600                 # default 900; seconds that a pool waits for its first node before the run stops
    face:
      workers: 1024              # a fixed number makes Ray's autoscaler start nodes: 32 nodes with 32 CPUs
      cpus: 1                    # default 0.5; only face workers use these nodes, and each uses one thread
      resources:
        face_node: 0.001         # only nodes that offer face_node, so that face workers do not take the CPUs of GPU nodes
      memory_mib: 4096           # default 6144; 32 workers share 128 GB. If a video needs more, only that video fails
    flow:
      workers: 128               # 32 GPUs with 4 workers each
      gpus: 0.25                 # default 0; one worker leaves a large GPU idle most of the time
      cpus: 1                    # default 0.5; a worker decodes and computes statistics in one thread
