"""The audit page: one self-contained HTML file that shows which footage was kept or rejected, and why.

It is made from the dataset's *ledger*, the table of per-clip results. It has a chart for each rule.
Start reading at :mod:`faceloom.audit.page.page`.
"""
