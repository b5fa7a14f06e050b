"""The entry point of ``torchrun … -m faceloom.training``, which runs ``faceloom train`` as one of several ranks."""

import sys

from faceloom.cli import main
from faceloom.host.text_encoding import restart_in_utf8

if __name__ == "__main__":
    restart_in_utf8()
    main(["train", *sys.argv[1:]])
