"""Update an existing export. The planner compares it with its dataset, and the writer applies the difference."""
