"""Start and check the nodes of a Ray cluster, find their resources, and place work on them.

``needs.py`` collects the paths that a command requires, ``check.py`` compares a node's view of them with the driver's,
and ``roster.py`` decides from that which nodes may work. ``placement.py`` sends actors and tasks to those nodes.
``job_node.py`` runs the node of a Slurm job.

A node's *scratch* folder is where its workers keep the remote files that they have downloaded.
"""
