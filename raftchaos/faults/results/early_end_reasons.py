"""The reasons for which a node ends a run early, and on which the cluster acts.

Like `raftchaos.cluster.state.run_reasons`, they are stored identifiers, and must not change.
"""

from typing import Final

TARGET_REPLACED: Final = "something has taken the place of its target"
"""The target process was restarted or the target pod was replaced. The run continues on the new target."""
TARGET_RECOVERED: Final = "the target is serving again"
"""The target of a one-shot fault, such as a killed process, is serving again, which completes the run."""
NOT_ACTIVE_IN_TIME: Final = "the faults were not active in time"
"""The injection took too long, as on a busy host, and was reverted. The run has failed, but may be tried once more."""
NO_OPEN_CONNECTION: Final = "no connection was open"
"""The faults act only on the connections that were open at their start, and found none, which completes the run."""
