#!/bin/bash
# Runs `faceloom build` on all nodes of a Slurm job. Activate Faceloom's environment, then:
#
#   sbatch [--nodes 8 --gpus-per-node 1 …] build.sbatch FOOTAGE --out DIR [other options of build]
#
#SBATCH --job-name=faceloom-build
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --cpus-per-task=32
#SBATCH --mem=128G
#SBATCH --time=12:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
# Two minutes before the time limit. Slurm may signal every process, and Ray's own ignore URG.
#SBATCH --signal=URG@120
set -eu

# The job's own Ray cluster: a new token, and a free port on this node, which becomes the head.
token=$(python -c 'import secrets; print(secrets.token_hex(32))')
port=$(python -c 'import socket; print(socket.create_server(("", 0)).getsockname()[1])')
export RAY_AUTH_TOKEN=$token RAY_ADDRESS=$(hostname):$port

status=0
srun --export=ALL --cpus-per-task="$SLURM_CPUS_PER_TASK" --kill-on-bad-exit=0 --wait=60 \
    python -P -m faceloom.slurm faceloom build "$@" || status=$?

# 143: stopped by a signal. "Incomplete" leaves a cancelled job alone.
if ((status == 143 && ${SLURM_RESTART_COUNT:-0} < 20)); then
    scontrol requeue Incomplete "$SLURM_JOB_ID"
fi
exit $status
