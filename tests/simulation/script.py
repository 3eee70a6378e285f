"""Transcript tests: hand-written scenarios in which each command is followed by its output.

A transcript is a text file of blocks: a command, a line of four dashes, and the output up to the next empty line. Lines
that begin with `#` before a command are comments. `Script.run` executes the commands and returns the same blocks with
their current output.

    start 3 [2]                              a cluster of n1, n2, n3 that holds its leases and is led by n1 [and of
                                             the observers n4, n5]
    submit t1 sequential burn:2 latency:1 on=n1,n2 limit=1 retries=1 backoff=2 count=1 continue watched at=n2
    submit t1 parallel burn:2 latency:1@3 iterations=2 together        (latency begins after a delay of 3 s)
    submit t1 parallel burn:2 watched rollout=1,3 hold=5
    cancel t1 · pause t1 · resume-task t1 · halt h1 at=n2 · resume · drain n2 · uncordon n2 · remove n3 · read n2
    promote n4
    partition n1 | n2 n3 · one-way n1 > n2 n3 · heal
    kill n2 main|proxy|reaper|all … · restart n2 · stop n2 · freeze n2 · thaw n2 · suspend n2 · wake n2
    lead n2                                  the leader hands over to n2
    freeze-proxy n2 · thaw-proxy n2 · power-cut n2 · join n2 (after its removal, without its data)
    service ok|bad|unknown                   what the probe of watched tasks finds from now on
    fail-undo n2 · mend-undo n2 · fail-inject n2 · mend-inject n2
    hang-inject n2                           one more injection there takes effect, but does not return
    trap n2 inject kill                      at the next injection there main is killed (or: freeze)
    advance 5s · until task t1 ended · until fault t1 · until leader [n2] · until node n2 failed
    until voter n4 · until runs t1 ended
    expect task t1 completed observed · expect faults none · expect node n2 failed · expect halted|running
    show task t1 · show nodes · show members · show faults

`leader` and `follower` stand for the present leader and for its first follower by name.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.simulation.cluster import Cluster
from tests.simulation.script_actions import Actions
from tests.simulation.script_views import Views
from tests.simulation.world import World

RULE = "----"
TIMEOUT_SECONDS = 60.0
FIRST_LEADER = "n1"
_HIDDEN_LINES = re.compile(r"REFUSED refused: (limit|overlapping)|^ *\S+ +sim ")


@dataclass
class Block:
    """A command with its comment and its output."""

    comment: list[str]
    command: str
    output: list[str]


def read(text: str) -> list[Block]:
    """Parse a transcript. A command that is not followed by dashes has no output yet."""
    blocks: list[Block] = []
    comment: list[str] = []
    output: list[str] | None = None
    for line in text.splitlines():
        if output is not None and line:
            if line != RULE:
                output.append(line)
        elif not line:
            output = None
            if comment and comment[-1]:
                comment.append("")
        elif line.startswith("#"):
            comment.append(line)
        elif line == RULE:
            output = blocks[-1].output
        else:
            blocks.append(Block(comment, line, []))
            comment = []
    return blocks


def write(blocks: list[Block]) -> str:
    """Format the blocks as a transcript."""
    parts = []
    for block in blocks:
        comment = "\n".join(block.comment).strip("\n")
        head = f"{comment}\n\n" if comment else ""
        parts.append(f"{head}{block.command}\n{RULE}\n" + "".join(f"{line}\n" for line in block.output))
    return "\n".join(parts)


class Script:
    """An execution of a transcript."""

    def __init__(self, name: str) -> None:
        self.world = World(name)
        self._cluster: Cluster | None = None
        self._trace_position = 0

    def run(self, blocks: list[Block]) -> list[Block]:
        """Run the commands and return the blocks with their current output. Stop at the first violation."""
        voters, observers, *_ = (int(word) for word in [*blocks[0].command.split()[1:], "0"])
        cluster = self._cluster = Cluster(self.world, voters, observers=observers, drift=False)
        cluster.restart_after = None
        actions = Actions(cluster)
        views = Views(cluster)
        played = []
        with cluster:
            for block in blocks:
                output = [] if self.world.violations else list(self._play(block.command, actions, views))
                played.append(Block(block.comment, block.command, output))
        return played

    def _play(self, command: str, actions: Actions, views: Views) -> Iterator[str]:
        word, _, rest = command.partition(" ")
        try:
            if word == "start":
                self._wait(actions.ready)
                actions.hand_over(FIRST_LEADER)
                self._wait(lambda: actions.leads(FIRST_LEADER))
            elif word == "advance":
                self.world.run(self.world.now + float(rest.removesuffix("s")))
            elif word == "until":
                self._wait(views.condition(rest))
            elif word in ("expect", "show"):
                yield from views.expect(rest) if word == "expect" else views.show(rest)
                return
            else:
                yield from self._act(actions, word, rest)
        finally:
            lines = self.world.trace[self._trace_position :]
            self._trace_position = len(self.world.trace)
        yield from (shorten(line) for line in lines if not _HIDDEN_LINES.search(line))

    def _act(self, actions: Actions, word: str, rest: str) -> Iterator[str]:
        """Perform an action, and yield the response if it is a request to a peer."""
        pending = actions.do(word, rest)
        if pending is not None:
            self._wait(pending.done)
            yield f"answer: {pending.result()}"

    def _wait(self, condition: Callable[[], object]) -> None:
        if (
            not self.world.run(self.world.now + TIMEOUT_SECONDS, lambda: bool(condition()))
            and not self.world.violations
        ):
            self.world.violated("SCRIPT", f"this did not happen in {TIMEOUT_SECONDS:.0f} s")


def shorten(line: str) -> str:
    """Shorten a line of the trace: round its time to a tenth of a second and drop the log index."""
    seconds, source, text = line.split(None, 2)
    if source == "log":
        text = re.sub(r"^\d+: ", "", text)
    return f"{float(seconds):6.1f}  {source:<4} {text}"
