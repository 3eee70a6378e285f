"""Turn results into text, for the terminal and for the documentation."""

from benchmarks.report import table
from benchmarks.suite.registry import Figure
from benchmarks.suite.results import MAX_GROWTH, OTHER, THIS, CaseResult, Growth, Run, Sample

BEGIN_MARKER = "<!-- begin of the figures that `make bench` writes -->"
END_MARKER = "<!-- end of the figures that `make bench` writes -->"
_RANKING_LENGTH = 10
_ROW = "{:<24} {:>21} {:<13} {:>9} {:>10} {:>10} {:>10} {:>10}  {}"
HEADER = _ROW.format("case", "input", "subject", "wall", "client CPU", "server CPU", "client MiB", "server MiB", "")


def format_case(result: CaseResult) -> str:
    """Return a line under `HEADER` for each sample of a case."""
    return "\n".join(_format_sample(result, sample).rstrip() for sample in result.samples)


def _format_sample(result: CaseResult, sample: Sample) -> str:
    labels = (result.name, _format_size(result, sample.size), sample.subject)
    cost = sample.cost
    if cost is None:
        return _ROW.format(*labels, _format_figure(result, sample), "", "", "", "", "")
    remarks = []
    if result.figure in (Figure.RATE, Figure.CORE_SHARE):
        remarks.append(_format_figure(result, sample))
    if sample.subject != THIS and (ratio := result.cost_ratio(sample.subject, sample.size)):
        remarks.append(_format_ratio(result.figure, ratio))
    if sample.size == result.sizes[-1] and (growth := result.growth(sample.subject)):
        remarks.append(f"grows {growth.largest:.1f}×{_flag(growth)}")
    times = map(_format_seconds, (cost.wall_seconds, cost.client_cpu_seconds, cost.server_cpu_seconds))
    return _ROW.format(*labels, *times, f"{cost.client_mib:.0f}", f"{cost.server_mib:.0f}", "; ".join(remarks))


def _format_ratio(figure: Figure, cost_ratio: float) -> str:
    if figure is Figure.RATE:
        return f"this has {1 / cost_ratio:.2f} of its rate"
    cost_name = {Figure.WALL: "wall time", Figure.CPU: "CPU time"}.get(figure, "server's CPU time")
    return f"this takes {_round(cost_ratio)} of its {cost_name}"


def _flag(growth: Growth) -> str:
    return f" (MORE THAN {MAX_GROWTH:g}×)" if growth.is_excessive else ""


def format_summary(run: Run) -> str:
    """Return the rankings, and the reason for each missing figure."""
    sections = []
    if ratios := run.worst_ratios():
        rows = [(entry.case, entry.size, entry.rival, _round(entry.ratio)) for entry in ratios[:_RANKING_LENGTH]]
        sections.append(table(("worst beside a rival", "size", "rival", "times its cost"), rows))
    growth_rows = []
    for rank, entry in enumerate(run.worst_growths()):
        growth = entry.growth
        if rank < _RANKING_LENGTH or growth.is_excessive:
            factors = (f"{factor:.1f}" for factor in (growth.cpu, growth.wall, growth.memory))
            growth_rows.append((entry.case + _flag(growth), *factors))
    if growth_rows:
        sections.append(table(("worst growth for ten times the input", "CPU", "wall", "memory"), growth_rows))
    reasons = []
    for result, sample, failure in run.failures():
        if failure.is_not_installed:
            reasons.append(failure.reason)
        else:
            reasons.append(f"FAILED: {result.name}, size {sample.size}, {sample.subject}: {failure.reason}")
    sections += dict.fromkeys(reasons)
    sections.append(f"The cases took {sum(result.elapsed_seconds for result in run.results):.0f} s.")
    return "\n\n".join(sections)


def format_conditions(run: Run) -> str:
    """Return a line that says what is measured, and where."""
    other = f" beside {run.versions[OTHER]}" if OTHER in run.versions else ""
    machine = f"{run.hardware}, at a load of {run.load_before:.1f}"
    return f"raftchaos {run.versions[THIS]}{other} on {machine}. Seed: {run.seed}"


def check_page(page: str) -> None:
    """Raise `ValueError` if a page has no place for the figures."""
    if END_MARKER not in page.partition(BEGIN_MARKER)[2]:
        raise ValueError(f"the page needs these two lines:\n{BEGIN_MARKER}\n{END_MARKER}")


def insert_figures(page: str, run: Run) -> str:
    """Return the page with the table of the titled cases between its markers. Raise `ValueError` if it has none."""
    check_page(page)
    lines = [
        f"Measured on {run.date} with raftchaos {run.versions[THIS]}, on {run.hardware}, by `{run.command}`.",
        "",
        "| work | input | raftchaos | memory, MiB | beside it |",
        "|---|---|---|---|---|",
        *(_format_page_row(result) for result in run.results if result.title is not None),
    ]
    before = page.partition(BEGIN_MARKER)[0]
    after = page.partition(END_MARKER)[2]
    return "\n\n".join((before + BEGIN_MARKER, "\n".join(lines), END_MARKER + after))


def _format_page_row(result: CaseResult) -> str:
    def figures_of(subject: str) -> str:
        return "; ".join(_format_figure(result, sample) for sample in result.samples if sample.subject == subject)

    sizes = "; ".join(f"{size:,}" for size in result.sizes) + f" {result.unit}" if result.unit else ""
    largest = result.cost(THIS, result.sizes[-1])
    memory = "" if largest is None else f"{largest.mib:.0f}"
    rival = "" if result.rival is None else f"{result.rival}: {figures_of(result.rival)}"
    return f"| {result.title} | {sizes} | {figures_of(THIS)} | {memory} | {rival} |"


def _format_figure(result: CaseResult, sample: Sample) -> str:
    if sample.cost is None:
        return "missing" if sample.failure and sample.failure.is_not_installed else "FAILED"
    value = result.figure.of(sample.cost)
    match result.figure:
        case Figure.RATE:
            return f"{_round(value)}/s"
        case Figure.CORE_SHARE:
            return f"{_round(100 * value)} %"
        case _:
            return _format_seconds(value)


def _format_size(result: CaseResult, size: int) -> str:
    return f"{size:,} {result.unit}" if result.unit else ""


def _format_seconds(seconds: float) -> str:
    return f"{_round(1000 * seconds)} ms" if seconds < 0.1 else f"{_round(seconds)} s"


def _round(value: float) -> str:
    """Format a number with two significant digits, since runs differ by more than a third one."""
    return f"{float(f'{value:.2g}'):,g}"
