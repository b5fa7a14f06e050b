"""Compute the Fréchet distance between two sets of features, for the FID of faces.

Heusel et al., *GANs Trained by a Two Time-Scale Update Rule Converge to a Local Nash Equilibrium* (2017).
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray


def frechet_distance(a: NDArray[np.floating[Any]], b: NDArray[np.floating[Any]]) -> float:
    """Return ``|μ₁ - μ₂|² + tr(Σ₁ + Σ₂ - 2 (Σ₁Σ₂)^½)`` for the features ``a[N, D]`` and ``b[M, D]``.

    Each set needs at least two rows. With fewer rows than features, the covariances are singular and the distance is
    biased. The caller must check for that.
    """
    a = a.astype(np.float64)
    b = b.astype(np.float64)
    covariance_a = np.cov(a, rowvar=False)
    covariance_b = np.cov(b, rowvar=False)
    # Σ₁Σ₂ has the same eigenvalues as the symmetric Σ₁^½ Σ₂ Σ₁^½, whose root needs no complex arithmetic.
    sqrt_a = _compute_matrix_sqrt(np.atleast_2d(covariance_a))
    product = sqrt_a @ np.atleast_2d(covariance_b) @ sqrt_a
    trace_of_sqrt = np.sqrt(np.clip(np.linalg.eigvalsh((product + product.T) / 2), 0, None)).sum()
    mean_distance = ((a.mean(axis=0) - b.mean(axis=0)) ** 2).sum()
    return float(
        max(
            0.0,
            mean_distance
            + np.trace(np.atleast_2d(covariance_a))
            + np.trace(np.atleast_2d(covariance_b))
            - 2 * trace_of_sqrt,
        )
    )


def _compute_matrix_sqrt(matrix: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the square root of a symmetric matrix, treating negative eigenvalues as 0."""
    eigenvalues, eigenvectors = np.linalg.eigh(matrix)
    return np.asarray((eigenvectors * np.sqrt(np.clip(eigenvalues, 0, None))) @ eigenvectors.T)
