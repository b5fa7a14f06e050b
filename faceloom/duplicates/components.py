"""Find the connected components of a graph."""

import numpy as np
import scipy

from faceloom.array_types import Ints


def label_components(a: np.ndarray, b: np.ndarray, num_nodes: int) -> Ints:
    """Return the number of each node's connected component, ``[num_nodes]``.

    The graph is undirected, and has an edge between the nodes ``a[i]`` and ``b[i]`` for each ``i``.
    """
    graph = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (num_nodes, num_nodes))
    return np.asarray(scipy.sparse.csgraph.connected_components(graph, directed=False)[1], np.int64)
