"""Start and check the nodes of a Ray cluster, find their resources, and place work on them."""
