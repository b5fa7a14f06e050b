"""Does a run get through the night on spot nodes? The real engine on up to 128 simulated nodes, in virtual time.

    python -m bench.schedules [--seeds 0 200] [--one-engine]

Half of the schedules lose a tenth of their nodes at once. The others lose any number of nodes up to five times, and may lose
the storage for five minutes. Nodes return or do not. GPUs are on all nodes, on separate nodes or nowhere. A node has four
face workers, and a block ten items. Exits 1 if a run stalls, stores a wrong block, or redoes more than a fifth of the open
blocks for a tenth of the nodes. With ``--one-engine``, the driver handles every item itself.
"""

import argparse
import logging
import statistics
import sys
import traceback

from faceloom.errors import UserError
from tests.runtime.schedules import play


def main() -> None:
    """Print each fault, then the totals."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs=2, default=[0, 200], metavar=("FIRST", "STOP"))
    parser.add_argument("--one-engine", action="store_true")
    given = parser.parse_args()
    logging.disable(logging.WARNING)
    shares, faults = list[float](), 0
    for seed in (seeds := range(*given.seeds)):
        try:
            outcome = play(seed, deals=not given.one_engine)
        except AssertionError, UserError:
            print(f"seed {seed}: {traceback.format_exc(-1)}", flush=True)
            faults += 1
            continue
        if outcome.redone_share is not None:
            shares.append(outcome.redone_share)
    print(f"{len(seeds) - faults} of {len(seeds)} schedules ended with every block whole, and without a stall")
    if shares:
        print(f"a tenth of the nodes redid {statistics.mean(shares):.0%} of the open blocks, at most {max(shares):.0%}")
    sys.exit(bool(faults) or max(shares, default=0) > 1 / 5)


if __name__ == "__main__":
    main()
