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
# Signal the ranks half an hour before the time limit, so that they finish their step and save a checkpoint.
#SBATCH --signal=TERM@1800
set -eu -o pipefail
shopt -s lastpipe

# Choose a free port for the rendezvous on this node, which runs rank 0.
# The port stays bound until this script ends, so that the system does not assign it to another program.
coproc python -P -c '
import socket, sys
held = socket.socket()
held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
held.bind(("", 0))
print(held.getsockname()[1], flush=True)
sys.stdin.read()'
read -r port <&"${COPROC[0]}"
export MASTER_ADDR=$(hostname) MASTER_PORT=$port OMP_NUM_THREADS=$SLURM_CPUS_PER_TASK

# Each task runs one rank, forwards signals to it, and prints its exit code. The loop is needed because a signal
# interrupts `wait`.
task='
export RANK=$SLURM_PROCID LOCAL_RANK=$SLURM_LOCALID WORLD_SIZE=$SLURM_NTASKS
faceloom train --resume "$@" &
for name in TERM INT; do trap "waiting=1; kill -$name $! 2>/dev/null" $name; done
waiting=1
while ((waiting)); do waiting=0; wait $!; code=$?; done
echo "task $RANK of $WORLD_SIZE ended with exit code $code"
exit $code'

# After one rank ends, the others have two minutes to exit.
# Prefer the exit codes that the tasks print, because in srun's own code, one killed process hides the codes of all others.
status=0 succeeded=0 told= refused=
srun --export=ALL --cpus-per-task="$SLURM_CPUS_PER_TASK" --kill-on-bad-exit=0 --wait=120 bash -c "$task" task "$@" |
    while IFS= read -r line || [[ $line ]]; do
        printf '%s\n' "$line"
        [[ $line =~ task\ [0-9]+\ of\ ([0-9]+)\ ended\ with\ exit\ code\ ([0-9]+)$ ]] || continue
        case ${BASH_REMATCH[2]} in
            0) if ((++succeeded == BASH_REMATCH[1])); then told=0; fi ;;
            2) refused=2 ;;
            75 | 143) told=${BASH_REMATCH[2]} ;;
        esac
    done || status=$?
status=${refused:-${told:-$status}}

# Requeue the job after exit code 143 (stopped by a signal) or 75. Code 75 means that a rank hung, was lost or had an
# unexpected error, and that the previous attempt did not fail in the same way at the same step. Code 2 takes precedence
# over both, because bad input or too little GPU memory would cause the same failure again.
# "Incomplete" keeps a cancelled job from being requeued.
if (((status == 143 || status == 75) && ${SLURM_RESTART_COUNT:-0} < 20)); then
    scontrol requeue Incomplete "$SLURM_JOB_ID"
fi
exit "$status"
