"""Ask Slurm about the job in which this process runs, and format the command that submits such a job again."""

import os
import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from faceloom.host.messages.commands import format_command, quote_word

EXIT_FILE_VARIABLE = "FACELOOM_EXIT_FILE"
"""The environment variable in which ``slurm/build.sbatch`` names the file for its command's exit code."""
RETRY_EXIT_CODE = 75
"""The exit code after a failure that may not recur (``EX_TEMPFAIL``). The files in ``slurm/`` requeue the job for it."""

_SCONTROL_TIMEOUT_S = 60
_JOB_QUERY_TIMEOUT_S = 10
"""The timeout for details that only improve a message."""
_OPTION_BY_VARIABLE = {
    "SLURM_JOB_PARTITION": "--partition",
    "SLURM_JOB_ACCOUNT": "--account",
    "SLURM_JOB_QOS": "--qos",
    "SLURM_STEP_NUM_NODES": "--nodes",
    "SLURM_NTASKS_PER_NODE": "--ntasks-per-node",
    "SLURM_CPUS_PER_TASK": "--cpus-per-task",
    "SLURM_GPUS_PER_NODE": "--gpus-per-node",
    "SLURM_MEM_PER_NODE": "--mem",
}
"""The variables in which Slurm describes a job, each with the option of ``sbatch`` that asks for the same."""
_OPTION_BY_FIELD = {"TimeLimit": "--time", "Features": "--constraint"}
"""The fields of ``scontrol show job`` for which Slurm sets no variable, each with its option of ``sbatch``."""
_UNSET_VALUES = ("(null)", "Partition_Limit")


def run_scontrol_show(*arguments: str, timeout_s: float = _SCONTROL_TIMEOUT_S) -> str:
    """Return the output of ``scontrol show``, or an empty string if that fails, as in a container without Slurm's
    programs.
    """
    try:
        command = ["scontrol", "show", *arguments]
        return os.fsdecode(subprocess.run(command, capture_output=True, timeout=timeout_s, check=True).stdout)
    except OSError, subprocess.SubprocessError:
        return ""


def list_step_nodes() -> list[str]:
    """Return Slurm's names of the nodes of this job step, or an empty list if they are unknown."""
    node_list = os.environ.get("SLURM_STEP_NODELIST")
    return run_scontrol_show("hostnames", node_list).split() if node_list else []


def list_sbatch_arguments(default_file: str) -> list[str]:
    """Return the options with which ``sbatch`` asks for the resources of this job, followed by the job's batch file.

    The options are needed because the user may have overridden the file's ``#SBATCH`` lines.

    Args:
        default_file: The file to name if the job's own is unknown, or does not pass its arguments on.
    """
    job_id = os.environ.get("SLURM_JOB_ID")
    job_text = run_scontrol_show("job", job_id, timeout_s=_JOB_QUERY_TIMEOUT_S) if job_id else ""
    options = {option: os.environ.get(variable) for variable, option in _OPTION_BY_VARIABLE.items()}
    if not options["--ntasks-per-node"]:
        options["--ntasks"] = os.environ.get("SLURM_NTASKS")
    for field, option in _OPTION_BY_FIELD.items():
        if (match := re.search(rf"\s{field}=(\S+)", job_text)) and match[1] not in _UNSET_VALUES:
            options[option] = match[1]
    words = [f"{option}={value}" for option, value in options.items() if value]
    return [*words, _find_batch_file(job_text) or default_file]


def format_sbatch_command(sbatch_arguments: Sequence[str], *words: object) -> str:
    """Return the shell command that submits a batch file, and passes ``words`` to Faceloom's command in it."""
    return " ".join(["sbatch", *map(quote_word, sbatch_arguments)]) + format_command(*words).removeprefix("faceloom")


def _find_batch_file(job_text: str) -> str | None:
    """Return the batch file that the output of ``scontrol show job`` names, if it passes its arguments on."""
    match = re.search(r"^\s*Command=(/.*)$", job_text, re.MULTILINE)
    words = match[1].split(" ") if match else []

    # Some versions of Slurm append the file's arguments. Nothing is quoted, and the path may contain spaces too.
    for num_words in range(1, len(words) + 1):
        path = " ".join(words[:num_words])
        with suppress(OSError):
            if Path(path).is_file():
                return path if b'"$@"' in Path(path).read_bytes() else None
    return None
