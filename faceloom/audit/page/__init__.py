"""The audit page: one self-contained HTML file that shows which footage was kept or rejected, and why.

It is made from the dataset's *ledger*, the table of per-clip results. For a dataset from plain ``curate``, the page has
sliders that re-apply the rules with other thresholds in the browser. For a dataset from ``build``, it has a chart for
each rule instead. Start reading at :mod:`faceloom.audit.page.page`.
"""
