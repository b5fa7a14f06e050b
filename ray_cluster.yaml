# A Ray cluster for `faceloom build --config cluster`, started by Ray's cluster launcher. The head node runs no workers.
# CPU nodes run the face workers, and GPU nodes run the optical flow workers. Ray starts and stops both kinds of node on
# demand. This example is for AWS.
#
#   pip install --constraint constraints.txt 'ray[default]' boto3      on your own machine, with AWS credentials
#   ray get-auth-token --generate               once; nobody can use the cluster without this secret
#   ray up ray_cluster.yaml                     starts the head; the first run starts the other nodes
#   ray exec ray_cluster.yaml 'faceloom models list'
#   ray dashboard ray_cluster.yaml              http://localhost:8265, also the address for `ray job submit`, through ssh
#   ray down ray_cluster.yaml                   stops everything; nodes cost money until they are stopped
#
# docs/guides/cluster.md describes all steps: what the AWS account needs, where footage and output must be, how to submit a
# run, and how spot nodes affect it. This file is tested against a simulated AWS, but has not been used on the real one.

cluster_name: faceloom

# Maximum total number of nodes, not counting the head. This limits what this cluster can cost.
max_workers: 40

# How fast the cluster grows: the maximum number of nodes that start at once, as a multiple of the running nodes.
upscaling_speed: 1.0

# A node is stopped after this long without work. Starting one takes several minutes, mostly for the installation.
idle_timeout_minutes: 10

provider:
  type: aws
  region: us-east-1
  # Zones are tried in this order. Traffic between zones costs money, so list only one if you can.
  availability_zone: us-east-1a
  # Terminate idle nodes. If they were only stopped, their disks would still cost money.
  cache_stopped_nodes: false
  # The launcher creates a security group that is open within the cluster, and to the world only for ssh. Keep it that way:
  # anyone who reaches Ray's ports (6379, 8265, 10001 and those of the workers) can run code on every node. See
  # docs/design/security.md.
  #
  # GCP:   set type: gcp, region, availability_zone and project_id. In node_config, use machineType and guestAccelerators
  #        instead of InstanceType, and scheduling: [{provisioningModel: SPOT}] instead of InstanceMarketOptions.
  #        a2-highgpu-1g (40 GB) and a2-ultragpu-1g (80 GB) have an A100. In head_setup_commands, install
  #        google-api-python-client instead, and remove the command that sets the image.
  # Own machines: set type: local, head_ip and worker_ips. Remove available_node_types, head_node_type, max_workers and
  #        head_setup_commands. Pass each machine's GPUs and face_node to `ray start --resources` in
  #        worker_start_ray_commands.

auth:
  ssh_user: ubuntu

available_node_types:
  head:
    # With 0 CPUs, the head runs no workers. It runs Ray's control processes and the driver, which need its memory.
    resources: {"CPU": 0}
    node_config:
      InstanceType: m6i.2xlarge
      # This is Amazon's name for its newest image of Ubuntu 24.04 with NVIDIA's driver. The other nodes get
      # the same image, even if there is a newer one by then. An image of your own (ami-…) with everything installed starts in
      # a minute.
      ImageId: &image resolve:ssm:/aws/service/deeplearning/ami/x86_64/base-oss-nvidia-driver-gpu-ubuntu-24.04/latest/ami-id
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeSize: 200, VolumeType: gp3}
      # Set no IamInstanceProfile here: Ray gives the head one that may start nodes and use S3.

  cpu:
    # These nodes run the face pool. The config `cluster` asks for `face_node`, which keeps face workers off the GPU nodes,
    # whose CPUs the flow workers need. Any positive number marks a node as a face node.
    resources: {"CPU": 32, "face_node": 1}
    min_workers: 0
    max_workers: 32
    node_config:
      InstanceType: m6i.8xlarge
      ImageId: *image
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeSize: 200, VolumeType: gp3}
      # Spot nodes cost a third of the price. If a node is reclaimed, other nodes redo its unfinished work.
      InstanceMarketOptions: {MarketType: spot}
      # For footage and output on S3, first create this profile as docs/guides/cluster.md shows.
      # IamInstanceProfile: {Name: faceloom-worker}

  gpu:
    # These nodes run the flow pool. Several workers share a GPU; the config `cluster` says how many. SkyReels-A1 was built on
    # A800 GPUs, which AWS, GCP and Azure do not rent out. The A800 is an A100 with a slower NVLink, which curation does not
    # use. So p4de.24xlarge (8 A100 with 80 GB) is equivalent here. To use your own A800 machines, see "Own machines" above.
    # Optical flow and face tokens do not need such a large GPU. A smaller choice is g6e.8xlarge (one L40S, 32 CPUs), with
    # {"CPU": 32, "GPU": 1}.
    resources: {"CPU": 96, "GPU": 8}
    # Faceloom starts a node with this label only for work that needs a GPU. Remove the label if you remove the CPU nodes.
    labels: {faceloom-node: gpu}
    min_workers: 0
    max_workers: 4
    node_config:
      InstanceType: p4de.24xlarge
      ImageId: *image
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeSize: 200, VolumeType: gp3}
      # IamInstanceProfile: {Name: faceloom-worker}

head_node_type: head

# Copies this checkout to every node, so that all run the same code. Run `ray up` in the folder of this file, and again after
# a change.
file_mounts:
  /home/ubuntu/faceloom: .
  # The token from `ray get-auth-token --generate`. RAY_AUTH_MODE below requires it.
  /home/ubuntu/.ray/auth_token: ~/.ray/auth_token
rsync_exclude: [".git", ".venv", "__pycache__"]

# Do not copy footage or datasets with file_mounts. Mount a shared file system on every node here, or use s3:// URLs.
initialization_commands: []

# These run on every node, including the head, each time it starts. So they must be safe to repeat.
setup_commands:
  # A new image first updates itself and holds apt's lock while it does.
  - sudo apt-get -o DPkg::Lock::Timeout=600 update -q
  - >-
    sudo apt-get -o DPkg::Lock::Timeout=600 install -qy --no-install-recommends
    python3-venv libgl1 libglib2.0-0
  # The image's own Python is too old, so uv downloads the version in .python-version.
  - test -x ~/uv/bin/uv || { python3 -m venv ~/uv && ~/uv/bin/pip install -q --constraint ~/faceloom/constraints.txt uv; }
  - test -x ~/venv/bin/python || ~/uv/bin/uv venv --seed --python "$(cat ~/faceloom/.python-version)" ~/venv
  - ~/venv/bin/python -m pip install -q --constraint ~/faceloom/constraints.txt --editable "$HOME/faceloom[s3]"
  - grep -q 'venv/bin' ~/.bashrc || sed -i '1i export PATH=$HOME/venv/bin:$PATH RAY_AUTH_MODE=token' ~/.bashrc
  # If this fetch fails, the node still starts. Its first worker tries again, and reports what is missing if that fails, too.
  # SigLIP (3.5 GB) is skipped here, and is downloaded only by the nodes that run it.
  - ~/venv/bin/faceloom models fetch --for cluster --set face.encoder=none || true

head_setup_commands:
  # The autoscaler on the head talks to AWS.
  - ~/venv/bin/python -m pip install -q --constraint ~/faceloom/constraints.txt boto3
  # It starts the other nodes from the head's own image, because its role has no permission to resolve Amazon's image name.
  - >-
    image=$(cloud-init query -f '{{ds.meta_data.ami_id}}') &&
    sed -i -E 's|("ImageId": ")resolve:[^"]*|\1'$image'|g' ~/ray_bootstrap_config.yaml

worker_setup_commands: []

# The dashboard, which also accepts jobs, listens only on the head itself. `ray dashboard` reaches it through ssh.
head_start_ray_commands:
  - ray stop
  - >-
    ulimit -n 65536;
    RAY_AUTH_MODE=token ray start --head --port=6379 --object-manager-port=8076 --dashboard-host=127.0.0.1
    --autoscaling-config=~/ray_bootstrap_config.yaml

worker_start_ray_commands:
  - ray stop
  - ulimit -n 65536; RAY_AUTH_MODE=token ray start --address=$RAY_HEAD_IP:6379 --object-manager-port=8076
