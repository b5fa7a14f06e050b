"""The entry point of the command ``faceloom``, which can also be run as ``python -m faceloom``."""

import signal


def main() -> None:
    """Run the command line of this process and exit."""
    # The imports take a second. Until the command installs its own handler, let Ctrl-C end the process without a
    # traceback.
    if signal.getsignal(signal.SIGINT) == signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from faceloom.cli import main as run
    from faceloom.host.forking import allow_forks

    allow_forks()
    run()


if __name__ == "__main__":
    main()
