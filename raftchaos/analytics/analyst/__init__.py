"""The analyst: the child process in which a peer records metrics and runs all analyses.

A single numpy call or model fit can hold the interpreter lock for longer than Raft's election timeout, so none of this
runs in the main process. The two processes exchange framed messages over a socket:

- The main process sends traffic buckets, the active faults, and *observations*, which are the host's readings and the
  cluster's events, without waiting for a reply.
- The main process sends a *query* for each analytics request to the API. The analyst replies with finished JSON.
- The analyst sends a *report* every second, from which the main process takes metrics and health components.
- The main process *delivers* objectives and their readings, and waits until they are stored. The analyst sends the
  results of an objective when they change.
- An analyst without work is *paused*: it hands its state and its *cached insights* to the main process,
  and exits. The next process continues from there.

`protocol` defines these messages, together with `raftchaos.analytics.objectives.messages`. `supervisor` is the main
process's side: it takes the readings, runs the analyst when it is needed, and replaces one that exits or makes no
`progress`. `backlog` keeps the observations until the analyst has saved them. `saved_warnings` carries the warnings
over a restart. None of them imports numpy.

In the analyst, `__main__` lowers the priority of the process, `loop` reads the socket and runs the timers, and
`service` handles the messages. `insight_updater` schedules the forecasts.
`statistics_process` runs statsmodels in short-lived child processes, for which the analyst never waits. `paused_state`
encodes what the analyst has learned.
"""
