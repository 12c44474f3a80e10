"""The cases of `system-tests/memory`: loads that need more memory than a capped node has.

survival   capped nodes, and the judge of their replies and their survival
recipes    requests that need much memory, with their right replies
loads      steps that the cases share
cases      the table of all cases; `available`, `clients`, `scripts` and `search` each add the cases of one area
upgrade    a rolling upgrade under a cap, for `system-tests/upgrade`
"""
