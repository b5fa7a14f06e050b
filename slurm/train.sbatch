#!/bin/bash
# Runs `faceloom train` in a Slurm job, with one task per GPU. Activate Faceloom's environment, then:
#
#   sbatch [--nodes 8 …] train.sbatch --data DATASET --out RUN [other options of train]
#
#SBATCH --job-name=faceloom-train
#SBATCH --nodes=4
#SBATCH --ntasks-per-node=8
#SBATCH --gpus-per-node=8
#SBATCH --cpus-per-task=8
#SBATCH --mem=400G
#SBATCH --time=24:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
# Half an hour before the time limit: the ranks finish their step and save a checkpoint.
#SBATCH --signal=TERM@1800
set -eu

# The ranks meet at a free port on this node, which has rank 0.
port=$(python -c 'import socket; print(socket.create_server(("", 0)).getsockname()[1])')
export MASTER_ADDR=$(hostname) MASTER_PORT=$port OMP_NUM_THREADS=$SLURM_CPUS_PER_TASK

# When one rank has ended, the others get two minutes.
status=0
srun --export=ALL --cpus-per-task="$SLURM_CPUS_PER_TASK" --kill-on-bad-exit=0 --wait=120 bash -c '
    export RANK=$SLURM_PROCID LOCAL_RANK=$SLURM_LOCALID WORLD_SIZE=$SLURM_NTASKS
    exec faceloom train --resume "$@"' rank "$@" || status=$?

# 143: stopped by a signal. 75: a rank hung. "Incomplete" leaves a cancelled job alone.
if (((status == 143 || status == 75) && ${SLURM_RESTART_COUNT:-0} < 20)); then
    scontrol requeue Incomplete "$SLURM_JOB_ID"
fi
exit $status
