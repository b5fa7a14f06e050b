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
# Stop the build two minutes before the time limit. The signal is URG because Slurm may send it to every process, and
# Ray's processes ignore it.
#SBATCH --signal=URG@120
set -eu

# The job starts its own Ray cluster, with this node as the head. Choose a free port and a new authentication token for it.
# The port stays bound until this script ends, so that the system does not assign it to another program.
coproc python -P -c '
import socket, sys
held = socket.socket()
held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
held.bind(("", 0))
print(held.getsockname()[1], flush=True)
sys.stdin.read()'
read -r port <&"${COPROC[0]}"
token=$(python -P -c 'import secrets; print(secrets.token_hex(32))')
export RAY_AUTH_TOKEN=$token RAY_ADDRESS=$(hostname):$port

# The first task runs on this node, and writes the build's exit code to this file.
FACELOOM_EXIT_FILE=$(mktemp)
export FACELOOM_EXIT_FILE
trap 'rm -f "$FACELOOM_EXIT_FILE"' EXIT

# The build continues if the task on another node ends. After the first task ends, the others have one minute to exit.
srun --export=ALL --cpus-per-task="$SLURM_CPUS_PER_TASK" --kill-on-bad-exit=0 --wait=0 \
    python -P -m faceloom.slurm faceloom build "$@" &
step=$! deadline=
while kill -0 "$step" 2>/dev/null; do
    if [[ -s $FACELOOM_EXIT_FILE ]] && ((SECONDS > ${deadline:=$((SECONDS + 60))})); then
        kill "$step" || true
        break
    fi
    sleep 0.5
done
status=0
wait "$step" || status=$?
# Prefer the build's exit code. srun returns 1 if any process ran out of memory, even a worker that the build has replaced.
if [[ -s $FACELOOM_EXIT_FILE ]]; then
    status=$(<"$FACELOOM_EXIT_FILE")
fi

# Requeue the job after exit code 143 (stopped by a signal) or 75 (failed after losing a node). Slurm may choose the same
# faulty node again, so a file counts these failures, and the job is not requeued after the third in a row.
# "Incomplete" keeps a cancelled job from being requeued.
losses=slurm-$SLURM_JOB_ID.lost-nodes
if ((status == 75)) && date >>"$losses" && (($(wc -l <"$losses") < 3)); then
    requeue=1
else
    requeue=$((status == 143))
    rm -f "$losses"
fi
if ((requeue && ${SLURM_RESTART_COUNT:-0} < 20)); then
    scontrol requeue Incomplete "$SLURM_JOB_ID"
fi
exit "$status"
