"""Cluster the faces of a dataset by identity, and give the resulting people their ids and names."""
