"""On a cluster, the driver deals out blocks, and an engine on each node carries them out."""
