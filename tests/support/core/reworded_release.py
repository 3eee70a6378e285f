"""Applies a log as another release would, in which every sentence is reworded and no evaluation can be imported.

Run this module in a new interpreter, with a pickled list of log entries as its input. It prints the hash of the state,
and then the message of each refusal.
"""

import ast
import importlib
import pickle
import re
import sys
from importlib.machinery import SourceFileLoader
from types import CodeType

lazy from raftchaos.cluster.state_machine.machine import ReplicatedState

MARK = "(reworded)"
IDENTIFIER_MODULES = (
    "raftchaos.cluster.state.run_reasons",
    "raftchaos.experiments.statuses",
    "raftchaos.faults.results.early_end_reasons",
)
"""The modules whose strings are stored identifiers, although some of them read like sentences."""
_UNIMPORTABLE = re.compile(r"raftchaos\.verdicts\.(evaluation|report)\b.*|.*\.(sentences|wording)")
_TWO_WORDS = re.compile(r"[a-z]{2} [a-z]{2}")
_get_original_code = SourceFileLoader.get_code


def _get_reworded_code(loader: SourceFileLoader, name: str) -> CodeType | None:
    if not name.startswith("raftchaos.") or name in IDENTIFIER_MODULES:
        return _get_original_code(loader, name)
    if _UNIMPORTABLE.fullmatch(name):
        raise ImportError(f"the state machine has imported {name}")
    tree = ast.parse(loader.get_data(loader.path))
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and _TWO_WORDS.search(node.value):
            node.value += MARK
    return compile(tree, loader.path, "exec", dont_inherit=True)


def _refuse_catalog_modules(event: str, arguments: tuple[object, ...]) -> None:
    """Let the declaration of a fault or a probe fail to load, as it may while an upgrade replaces the files."""
    if event == "open" and "/catalog/" in str(arguments[0]):
        raise ImportError(f"the state machine has read {arguments[0]}")


def main() -> None:
    """Apply the entries from the standard input."""
    SourceFileLoader.get_code = _get_reworded_code
    importlib.import_module("raftchaos.cluster.state_machine.machine")
    sys.addaudithook(_refuse_catalog_modules)
    machine = ReplicatedState()
    results = [machine.apply(entry) for entry in pickle.load(sys.stdin.buffer)]
    print(machine.state_hash(), *(result["error"] for result in results if not result["ok"]), sep="\n")


if __name__ == "__main__":
    main()
