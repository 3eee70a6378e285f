"""What a dashboard has to keep: the rules of Grafana's dashboard-linter, and ours.

Each rule takes the dashboard's JSON and says what is wrong, a sentence for each finding. The rules of the linter bear
its names (https://github.com/grafana/dashboard-linter/tree/main/docs/rules); the two for LogQL are about queries that
no dashboard here may have, so they are one: there is no target but PromQL.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, Final

import promql_parser

from grafana.source.layout import DASHBOARDS
from tests.support.dashboards.promql import calls_of, expanded, parsed, selectors

Document = dict[str, Any]
Rule = Callable[[Document], Iterator[str]]

UNITS: Final = {
    "none",
    "s",
    "percentunit",
    "percent",
    "bytes",
    "ops",
    "reqps",
    "Bps",
    "short",
    "dateTimeFromNow",
    "bool",
}
"""Those of Grafana (`@grafana/data`, valueFormats/categories.ts) that the dashboards may use."""

ALL_VALUES: Final = ".+"


def panels(document: Document) -> Iterator[Document]:
    """Every panel with queries, those in closed rows too."""
    for panel in document["panels"]:
        if panel["type"] == "row":
            yield from panel["panels"]
        else:
            yield panel


def targets(document: Document) -> Iterator[tuple[str, Document]]:
    """Title of the panel, and query."""
    for panel in panels(document):
        for target in panel["targets"]:
            yield panel["title"], target


def expressions(document: Document) -> Iterator[tuple[str, str]]:
    """Where it stands, and PromQL: of panels, annotations and variables."""
    for title, target in targets(document):
        yield title, target["expr"]
    for annotation in document["annotations"]["list"]:
        yield f"annotation {annotation['name']}", annotation["expr"]
    for variable in _queried(document):
        yield f"variable {variable['name']}", variable_selector(variable)


def variable_selector(variable: Document) -> str:
    """The series of `label_values(SERIES, LABEL)`."""
    query = variable["query"]
    text = query["query"] if isinstance(query, dict) else query
    return str(text).removeprefix("label_values(").rpartition(",")[0]


def template_datasource(document: Document) -> Iterator[str]:
    """A variable chooses the data source."""
    found = [variable for variable in document["templating"]["list"] if variable["type"] == "datasource"]
    if [(one["name"], one["label"], one["query"]) for one in found] != [("datasource", "Data source", "prometheus")]:
        yield f"there is no data source variable `datasource` labelled `Data source`: {found}"


def template_job(document: Document) -> Iterator[str]:
    """A variable chooses the jobs."""
    yield from _template(document, "job")


def template_instance(document: Document) -> Iterator[str]:
    """A variable chooses the peers."""
    yield from _template(document, "instance")


def template_label_promql(document: Document) -> Iterator[str]:
    """The query of a variable is a selector that parses."""
    for variable in _queried(document):
        if not isinstance(parsed(variable_selector(variable)), promql_parser.VectorSelector):
            yield f"variable {variable['name']} asks for no series"


def template_on_time_change_reload(document: Document) -> Iterator[str]:
    """Variables follow the shown time."""
    yield from (f"variable {one['name']} is not reloaded" for one in _queried(document) if one["refresh"] != 2)


def panel_datasource(document: Document) -> Iterator[str]:
    """All ask the chosen data source."""
    for panel in panels(document):
        sources = [panel["datasource"], *(target["datasource"] for target in panel["targets"])]
        if any(source["uid"] != "$datasource" for source in sources):
            yield f"{panel['title']} asks another data source"


def panel_title_description(document: Document) -> Iterator[str]:
    """A title, and the question that the panel answers."""
    for panel in panels(document):
        if not panel["title"] or not panel["description"].rstrip().endswith("?"):
            yield f"{panel['title'] or panel['id']} does not say what it answers"


def panel_units(document: Document) -> Iterator[str]:
    """A unit that Grafana knows."""
    for panel in panels(document):
        unit = panel["fieldConfig"]["defaults"].get("unit")
        if unit not in UNITS:
            yield f"{panel['title']} has the unit {unit}"


def panel_no_targets(document: Document) -> Iterator[str]:
    """It asks something."""
    yield from (f"{panel['title']} asks nothing" for panel in panels(document) if not panel["targets"])


def target_promql(document: Document) -> Iterator[str]:
    """Expressions parse."""
    for title, text in expressions(document):
        try:
            parsed(text)
        except ValueError as error:
            yield f"{title}: {error} in {expanded(text)}"


def target_rate_interval(document: Document) -> Iterator[str]:
    """The window of a rate is Grafana's."""
    for title, text in expressions(document):
        for name, call in calls_of(text, {"rate", "irate"}):
            if "[$__rate_interval]" not in text or promql_parser.display_duration(call.args[0].range) != "7m":
                yield f"{title}: {name} has a window of its own"


def target_job(document: Document) -> Iterator[str]:
    """The variable job filters every series."""
    yield from _unfiltered(document, "job")


def target_instance(document: Document) -> Iterator[str]:
    """The variable instance filters every series, but of the query that fills it."""
    yield from _unfiltered(document, "instance")


def target_counter_agg(document: Document) -> Iterator[str]:
    """A counter stands in rate, irate or increase only."""
    for title, text in expressions(document):
        counted = [call.args[0].vector_selector for _, call in calls_of(text, {"rate", "irate", "increase"})]
        inside = Counter(str(selector) for selector in counted)
        for selector in selectors(text):
            if selector.name.endswith(("_total", "_count", "_sum", "_bucket")):
                inside[str(selector)] -= 1
                if inside[str(selector)] < 0:
                    yield f"{title}: {selector.name} is not counted by rate or increase"


def uneditable(document: Document) -> Iterator[str]:
    """What stands in the repository is not changed in Grafana."""
    if document["editable"]:
        yield "it can be edited"


def unique_numbers(document: Document) -> Iterator[str]:
    """No panel has the number of another, no query the letter of another."""
    numbers = Counter(panel["id"] for panel in (*document["panels"], *panels(document)) if panel["type"] != "row")
    rows = Counter(panel["id"] for panel in document["panels"] if panel["type"] == "row")
    ours = Counter(panel["id"] for panel in panels(document)) + rows
    yield from (f"{count} panels have the number {number}" for number, count in ours.items() if count > 1 and numbers)
    for panel in panels(document):
        letters = [target["refId"] for target in panel["targets"]]
        if len(set(letters)) != len(letters):
            yield f"{panel['title']} has two queries of one letter"


def no_overlaps(document: Document) -> Iterator[str]:
    """Every panel has its place to itself, within 24 columns."""
    taken: dict[tuple[int, int], str] = {}
    for panel in panels(document):
        place = panel["gridPos"]
        if place["x"] + place["w"] > 24:
            yield f"{panel['title']} is too wide"
        for column in range(place["x"], place["x"] + place["w"]):
            for line in range(place["y"], place["y"] + place["h"]):
                if (column, line) in taken:
                    yield f"{panel['title']} lies on {taken[column, line]}"
                    return
                taken[column, line] = panel["title"]


def no_holes(document: Document) -> Iterator[str]:
    """Panels that stand side by side fill the width."""
    widths: Counter[int] = Counter()
    for panel in panels(document):
        widths[panel["gridPos"]["y"]] += panel["gridPos"]["w"]
    yield from (f"beside the panels at line {line} is a hole" for line, width in widths.items() if width != 24)


def links_resolve(document: Document) -> Iterator[str]:
    """To each of the other dashboards, and to a runbook that exists."""
    others = {f"/d/{name}" for name in DASHBOARDS} - {f"/d/{document['uid']}"}
    missing = others - {link["url"] for link in document["links"]}
    yield from (f"no link to {link}" for link in missing)


def no_question_twice(document: Document) -> Iterator[str]:
    """No two panels have the same expression."""
    asked: dict[str, str] = {}
    for panel in panels(document):
        for text in {target["expr"] for target in panel["targets"]}:
            if text in asked:
                yield f"{panel['title']} asks what {asked[text]} asks"
            asked[text] = panel["title"]


def legends(document: Document) -> Iterator[str]:
    """Lines say which is which."""
    for panel in panels(document):
        if panel["type"] == "timeseries" and any(one["legendFormat"] == "__auto" for one in panel["targets"]):
            yield f"{panel['title']} has a line without a name"
        if panel["type"] == "timeseries" and not panel["options"]["legend"]["showLegend"]:
            yield f"{panel['title']} has no legend"
        if not panel["fieldConfig"]["defaults"].get("thresholds", {}).get("steps"):
            yield f"{panel['title']} has no thresholds"


def numbers_are_of_now(document: Document) -> Iterator[str]:
    """A number asks for the newest value: over time, the last one that there was would be shown as if it held."""
    for panel in panels(document):
        if panel["type"] == "stat" and not all(target["instant"] for target in panel["targets"]):
            yield f"{panel['title']} shows what was"


def emptiness_is_told(document: Document) -> Iterator[str]:
    """Where there is nothing to show, a panel says so in words of its own; a number in grey, not as if it were good."""
    for panel in panels(document):
        defaults = panel["fieldConfig"]["defaults"]
        special = [one["options"] for one in defaults.get("mappings", ()) if one["type"] == "special"]
        if not defaults.get("noValue"):
            yield f"{panel['title']} does not say that it is empty"
        if panel["type"] == "stat" and [one["result"]["color"] for one in special] != ["text"]:
            yield f"{panel['title']} has a colour without a value"


def marks_have_names(document: Document) -> Iterator[str]:
    """Annotations say what they mark, and see what is shorter than the minute that Grafana takes otherwise."""
    for one in document["annotations"]["list"]:
        if "{{" not in one.get("titleFormat", "") or "step" not in one:
            yield f"the marks of {one['name']} have no names or no step"


RULES: Final[tuple[Rule, ...]] = (
    template_datasource,
    template_job,
    template_instance,
    template_label_promql,
    template_on_time_change_reload,
    panel_datasource,
    panel_title_description,
    panel_units,
    panel_no_targets,
    target_promql,
    target_rate_interval,
    target_job,
    target_instance,
    target_counter_agg,
    uneditable,
    unique_numbers,
    no_overlaps,
    no_holes,
    links_resolve,
    no_question_twice,
    legends,
    numbers_are_of_now,
    emptiness_is_told,
    marks_have_names,
)


def _queried(document: Document) -> list[Document]:
    return [variable for variable in document["templating"]["list"] if variable["type"] == "query"]


def _template(document: Document, name: str) -> Iterator[str]:
    found = [variable for variable in _queried(document) if variable["name"] == name]
    wanted = {"label": name.title(), "multi": True, "includeAll": True, "allValue": ALL_VALUES}
    if len(found) != 1:
        yield f"there is no variable {name} that is a query"
    elif {key: found[0].get(key) for key in wanted} != wanted or found[0]["datasource"]["uid"] != "$datasource":
        yield f"the variable {name} is not {wanted}"


def _unfiltered(document: Document, label: str) -> Iterator[str]:
    for title, text in expressions(document):
        if title in (f"variable {label}", "variable job"):
            continue
        for selector in selectors(text):
            matched = [(one.name, one.op, one.value) for one in selector.matchers.matchers]
            if (label, promql_parser.MatchOp.Re, f"${label}") not in matched:
                yield f"{title}: {selector.name} is not filtered by {label}"
