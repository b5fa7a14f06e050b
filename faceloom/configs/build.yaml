# The defaults. `faceloom build` and `faceloom curate` fit the flow and face tokens to your hardware, and
# `faceloom settings build` prints the result. A config that extends this one gets those of a machine without a GPU.
extends: quick
