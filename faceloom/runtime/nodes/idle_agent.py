"""A script that does nothing, and replaces the agent that exports a Ray node's metrics.

A node shuts down if it has no such process.
"""

import os
import time

if __name__ == "__main__":
    node_pid = os.getppid()
    # Exit when the parent is gone, because a node that is killed cannot end its agents.
    while os.getppid() == node_pid != 1:
        time.sleep(1)
