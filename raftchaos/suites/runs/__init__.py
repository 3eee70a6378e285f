"""The rules of a suite run. They are pure functions of the replicated state, so a new leader decides as the old one.

- `next_step` says what a run does next. Start reading here.
- `entries` completes a stored run with the cells that its suite has now.
- `start` takes each cell's history from earlier runs, and the results of a run that is resumed.
- `check_trial` ends a run whose checks fail before its first fault.
- `comparison` finds what the suite leaves untested, and what is gone.
- `turns` says which runs go side by side.
- `order` chooses the next experiment, and those that a broken service blocks.
- `entry_results` decides from a judged cell whether to repeat its experiment, and which services to restart.
- `ladder` puts those in order, `restarts` makes the experiment for each, and `restart_effects` amends the cell.
- `matrix` gives each cell its result from this run or from an earlier one, and `outcome` gives the exit code.
- `standing` is the matrix of a suite between its runs.
"""
