"""The committed scan recordings: the checks judge them as expected, whatever their tables are called.

They also cover each check, and may be published.
"""

import difflib
import itertools
import lzma
import re
from collections.abc import Callable
from typing import NamedTuple

import pytest

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import built_in_checks
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import TableGuess
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Pair, Trial
from raftchaos.scan.planning import pairs, repetitions
from raftchaos.scan.recording.entries import Entry
from tests.support.scan_recordings import corpus
from tests.support.scan_recordings.judgments import JudgedScan, judge_recording
from tests.support.scan_recordings.listing import list_judgments
from tests.support.scan_recordings.renaming import Renamer, table_in, tables_in
from tests.support.scan_recordings.screening import publishable

MAX_CORPUS_BYTES = 10_000_000
MIN_APPLICATIONS = 8
GITEA_ISSUE = "/api/v1/repos/alice/notes/issues/*"
MISSED_BY_FIRST_ROUND = {
    "repetitions/gitea": {
        # These count the issues of a label inside their UPDATE, which goes wrong only if the COMMIT is held.
        Pair(f"POST {GITEA_ISSUE}/labels", f"POST {GITEA_ISSUE}/labels"),
        Pair(f"PATCH {GITEA_ISSUE}", f"PATCH {GITEA_ISSUE}"),
        # The first round has shown this one, but in a trial that is not published.
        Pair(f"POST {GITEA_ISSUE}/stopwatch/stop", f"PATCH {GITEA_ISSUE}"),
    }
}
"""For a recording, the requests and pairs whose weaknesses only show in its later trials."""
LOCAL_PATH = re.compile(rb"/(home|root|tmp|usr|var|work|Users)/")


class Recording(NamedTuple):
    name: str
    entries: tuple[Entry, ...]
    scan: JudgedScan


@pytest.fixture(scope="module", params=corpus.names())
def recording(request: pytest.FixtureRequest) -> Recording:
    entries = corpus.read(request.param)
    return Recording(request.param, entries, judge_recording(entries))


def test_a_recording_is_publishable_and_judged_as_expected(recording: Recording, pytestconfig: pytest.Config) -> None:
    name, entries, scan = recording

    assert len(publishable(entries, scan, corpus.PLANTED_CHECKS.get(name, ()))) == len(entries)
    assert not LOCAL_PATH.search(lzma.decompress(corpus.recording_file(name).read_bytes()))
    listing = list_judgments(scan)
    if pytestconfig.getoption("accept_judgments"):
        corpus.accept(name, listing)
    lines = (corpus.expected(name).splitlines(), listing.splitlines())
    if difference := "\n".join(difflib.unified_diff(*lines, "expected", "judged now", n=0, lineterm="")):
        pytest.fail(f"{difference}\n\nIf this is intended, run the test with --accept-judgments.", pytrace=False)


def test_the_first_round_shows_a_weakness_of_each_request_whose_races_or_retries_have_one(recording: Recording) -> None:
    knowledge = recording.scan.knowledge
    first_round = [
        trial for profile in knowledge.working_profiles for trial in repetitions.first_round(profile, knowledge)
    ]
    first_round += [trial for pair in knowledge.pair_runs for trial in pairs.first_round(pair, knowledge)]
    first_keys = {trial.key for trial in first_round}
    checks = ("race_condition", "race_condition.pair", "unsafe_retry")
    weak_trials = [weakness.trial for weakness in recording.scan.weaknesses() if weakness.check.name in checks]

    def subjects(trials: list[Trial]) -> set[tuple[object, object]]:
        return {(trial.only_for, trial.pair or trial.request) for trial in trials}

    missed = subjects(weak_trials) - subjects([trial for trial in weak_trials if trial.key in first_keys])
    assert {subject for _, subject in missed} == MISSED_BY_FIRST_ROUND.get(recording.name, set())


def data_tables(scan: JudgedScan) -> set[str]:
    """Return the tables that hold data by the definition in the documentation, without asking the classifier."""
    profiles = scan.knowledge.working_profiles
    calls = [call for profile in profiles for call in profile.last_calls if traits_of(call.protocol).is_database]
    used = {table_in(call) for call in calls if call.name.startswith(("SELECT ", "UPDATE "))}
    return used - {table_in(write.example) for each in profiles if not each.writes for write in each.effect}


def is_trial_without_writes(entry: Entry) -> bool:
    """Return whether an entry is a trial of a reading request that has written nothing. Skipping those saves time."""
    history = entry.value
    is_reading = isinstance(history, History) and history.trial.request.startswith("GET ")
    return is_reading and not any(map(may_write, history.calls))


def guesses(scan: JudgedScan, rename: Callable[[str], str] = str) -> dict[tuple[str, ...], TableGuess | None]:
    """Return the guess from a name on which each weakness rests, by its trial, its fingerprint and its severity."""
    results = {}
    for each in scan.weaknesses():
        guess = each.judgment.guess
        key = (rename(each.trial.name), rename(each.fingerprint), each.judgment.severity)
        results[key] = None if guess is None or guess.is_against_name else guess
    return results


def without_table(key: tuple[str, ...]) -> tuple[str, ...]:
    """Return a key of `guesses` without the end of its fingerprint, which for a pair is the name of a table."""
    trial, fingerprint, severity = key
    return (trial, fingerprint.rpartition(":")[0], severity)


@pytest.mark.simulation
@pytest.mark.parametrize(
    "last_words", ["items", "logs versions changes", "versions changes logs", "changes logs versions"]
)
def test_renaming_the_tables_changes_no_finding_about_data(recording: Recording, last_words: str) -> None:
    """The tables take turns with the words, which are neutral, or suggest each role that the classifier guesses."""
    words = itertools.cycle(last_words.split())
    new_names = {table: f"t{index}_{next(words)}" for index, table in enumerate(tables_in(recording.entries))}
    if not new_names:
        return
    renamer = Renamer(new_names)
    entries = [entry for entry in recording.entries if not is_trial_without_writes(entry)]

    renamed = judge_recording(renamer.entries(entries), with_plans=False)

    data = data_tables(renamed)
    assert data == {new_names[table] for table in data_tables(recording.scan)}
    trials = {each.trial.name for each in renamed.judgments}
    before = {key: guess for key, guess in guesses(recording.scan, renamer.text).items() if key[0] in trials}
    after = guesses(renamed)
    assert all(data.isdisjoint(guess.tables) for guess in after.values() if guess is not None)
    # A pair that is named after another table may be named after its damaged data instead, but must keep its weakness.
    other_tables = set(new_names.values()) - data
    changed = before.keys() ^ after.keys()
    for old, new in itertools.product(before.keys() - after.keys(), after.keys() - before.keys()):
        if without_table(old) == without_table(new) and old[1].rpartition(":")[2] in other_tables:
            changed -= {old, new}
    # Only a weakness that says that it rests on a guess about another table may come or go.
    assert not [key for key in changed if (before | after)[key] is None]


def test_each_check_of_requests_has_a_finding_in_a_sample_and_passes_its_repair() -> None:
    covered = set()
    for name in corpus.names():
        if name.endswith("-repaired"):
            weak = judge_recording(corpus.read(name.removesuffix("-repaired") + "-weak"), with_plans=False)
            repaired = judge_recording(corpus.read(name))
            assert not repaired.findings(), name
            fingerprints = {finding.fingerprint for finding in weak.findings()}
            failed_checks = {each.check.name for each in weak.weaknesses() if each.fingerprint in fingerprints}
            covered |= failed_checks & {each.check.name for each in repaired.results() if each.judgment is None}

    assert {check.name for check in built_in_checks() if isinstance(check, Check)} - covered == set()


def test_the_corpus_has_enough_real_applications_and_is_small() -> None:
    groups_and_names = (name.split("/") for name in corpus.names())
    applications = {name.split("-")[0] for group, name in groups_and_names if group in ("applications", "repetitions")}

    assert len(applications) >= MIN_APPLICATIONS
    assert sum(file.stat().st_size for file in corpus.FOLDER.rglob("*")) <= MAX_CORPUS_BYTES
