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

# The job's own Ray cluster: a free port on this node, which becomes the head, and a new token.
# The port stays bound until this script ends, so that only a server that asks for its number can get it.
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

# The build goes on if another node's task ends. Once the first task has ended, the others get a minute.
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
# srun's own code is 1 if any process was ever killed for memory, even a worker that the build has replaced.
if [[ -s $FACELOOM_EXIT_FILE ]]; then
    status=$(<"$FACELOOM_EXIT_FILE")
fi

# 143: stopped by a signal. 75: failed with a lost node. Slurm may choose that node again, so a file counts such failures,
# and the third in a row is final. "Incomplete" leaves a cancelled job alone.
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
