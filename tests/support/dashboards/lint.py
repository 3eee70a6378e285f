"""Lint rules for dashboards: those of Grafana's dashboard-linter, and some of our own.

Each rule takes a dashboard's JSON and yields one sentence per violation. The rules from the linter keep their names
(https://github.com/grafana/dashboard-linter/tree/main/docs/rules). Its two LogQL rules are covered by `target_promql`,
because these dashboards may only use PromQL.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, Final

import promql_parser

from grafana.source.layout import DASHBOARDS
from tests.support.dashboards.promql import calls_of, expand_variables, parse_expression, selectors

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
"""The Grafana units (`@grafana/data`, valueFormats/categories.ts) that the dashboards may use."""

ALL_VALUES: Final = ".+"


def panels(document: Document) -> Iterator[Document]:
    """Yield every panel that is not a row, including those in collapsed rows."""
    for panel in document["panels"]:
        if panel["type"] == "row":
            yield from panel["panels"]
        else:
            yield panel


def targets(document: Document) -> Iterator[tuple[str, Document]]:
    """Yield each query with the title of its panel."""
    for panel in panels(document):
        for target in panel["targets"]:
            yield panel["title"], target


def expressions(document: Document) -> Iterator[tuple[str, str]]:
    """Yield the location and the PromQL text of each query in panels, annotations and variables."""
    for title, target in targets(document):
        yield title, target["expr"]
    for annotation in document["annotations"]["list"]:
        yield f"annotation {annotation['name']}", annotation["expr"]
    for variable in _query_variables(document):
        yield f"variable {variable['name']}", variable_selector(variable)


def variable_selector(variable: Document) -> str:
    """Return the SERIES part of a variable's query `label_values(SERIES, LABEL)`."""
    query = variable["query"]
    text = query["query"] if isinstance(query, dict) else query
    return str(text).removeprefix("label_values(").rpartition(",")[0]


def template_datasource(document: Document) -> Iterator[str]:
    """Require a variable that selects the data source."""
    sources = [variable for variable in document["templating"]["list"] if variable["type"] == "datasource"]
    if [(source["name"], source["label"], source["query"]) for source in sources] != [
        ("datasource", "Data source", "prometheus")
    ]:
        yield f"there is no data source variable `datasource` labelled `Data source`: {sources}"


def template_job(document: Document) -> Iterator[str]:
    """Require a variable that selects the jobs."""
    yield from _check_template_variable(document, "job")


def template_instance(document: Document) -> Iterator[str]:
    """Require a variable that selects the peers."""
    yield from _check_template_variable(document, "instance")


def template_label_promql(document: Document) -> Iterator[str]:
    """Require the query of each variable to be a valid selector."""
    for variable in _query_variables(document):
        if not isinstance(parse_expression(variable_selector(variable)), promql_parser.VectorSelector):
            yield f"variable {variable['name']} asks for no series"


def template_on_time_change_reload(document: Document) -> Iterator[str]:
    """Require variables to be reloaded when the time range changes."""
    yield from (
        f"variable {variable['name']} is not reloaded"
        for variable in _query_variables(document)
        if variable["refresh"] != 2
    )


def panel_datasource(document: Document) -> Iterator[str]:
    """Require panels and their queries to use the selected data source."""
    for panel in panels(document):
        sources = [panel["datasource"], *(target["datasource"] for target in panel["targets"])]
        if any(source["uid"] != "$datasource" for source in sources):
            yield f"{panel['title']} asks another data source"


def panel_title_description(document: Document) -> Iterator[str]:
    """Require each panel to have a title, and a description that ends with the question it answers."""
    for panel in panels(document):
        if not panel["title"] or not panel["description"].rstrip().endswith("?"):
            yield f"{panel['title'] or panel['id']} does not say what it answers"


def panel_units(document: Document) -> Iterator[str]:
    """Require each panel to have a unit that Grafana knows."""
    for panel in panels(document):
        unit = panel["fieldConfig"]["defaults"].get("unit")
        if unit not in UNITS:
            yield f"{panel['title']} has the unit {unit}"


def panel_no_targets(document: Document) -> Iterator[str]:
    """Require each panel to have a query."""
    yield from (f"{panel['title']} asks nothing" for panel in panels(document) if not panel["targets"])


def target_promql(document: Document) -> Iterator[str]:
    """Require every expression to be valid PromQL."""
    for title, text in expressions(document):
        try:
            parse_expression(text)
        except ValueError as error:
            yield f"{title}: {error} in {expand_variables(text)}"


def target_rate_interval(document: Document) -> Iterator[str]:
    """Require rates to use `$__rate_interval` as their window."""
    for title, text in expressions(document):
        for name, call in calls_of(text, {"rate", "irate"}):
            if "[$__rate_interval]" not in text or promql_parser.display_duration(call.args[0].range) != "7m":
                yield f"{title}: {name} has a window of its own"


def target_job(document: Document) -> Iterator[str]:
    """Require every selector to be filtered by the `job` variable."""
    yield from _check_label_filter(document, "job")


def target_instance(document: Document) -> Iterator[str]:
    """Require every selector to be filtered by the `instance` variable, except in variable queries."""
    yield from _check_label_filter(document, "instance")


def target_counter_agg(document: Document) -> Iterator[str]:
    """Require counters to appear only inside `rate`, `irate` or `increase`. Variables read only their labels."""
    for title, text in expressions(document):
        if title.startswith("variable "):
            continue
        aggregated = [call.args[0].vector_selector for _, call in calls_of(text, {"rate", "irate", "increase"})]
        aggregated_counts = Counter(str(selector) for selector in aggregated)
        for selector in selectors(text):
            if selector.name.endswith(("_total", "_count", "_sum", "_bucket")):
                aggregated_counts[str(selector)] -= 1
                if aggregated_counts[str(selector)] < 0:
                    yield f"{title}: {selector.name} is not counted by rate or increase"


def uneditable(document: Document) -> Iterator[str]:
    """Require the dashboard to be read-only in Grafana, because the repository is its source."""
    if document["editable"]:
        yield "it can be edited"


def unique_numbers(document: Document) -> Iterator[str]:
    """Require unique panel IDs, and unique query IDs within each panel."""
    rows = Counter(panel["id"] for panel in document["panels"] if panel["type"] == "row")
    id_counts = Counter(panel["id"] for panel in panels(document)) + rows
    yield from (f"{count} panels have the number {number}" for number, count in id_counts.items() if count > 1)
    for panel in panels(document):
        query_ids = [target["refId"] for target in panel["targets"]]
        if len(set(query_ids)) != len(query_ids):
            yield f"{panel['title']} has two queries of one letter"


def no_overlaps(document: Document) -> Iterator[str]:
    """Require panels to fit into 24 columns without overlapping."""
    titles_by_cell: dict[tuple[int, int], str] = {}
    for panel in panels(document):
        position = panel["gridPos"]
        if position["x"] + position["w"] > 24:
            yield f"{panel['title']} is too wide"
        for column in range(position["x"], position["x"] + position["w"]):
            for line in range(position["y"], position["y"] + position["h"]):
                if (column, line) in titles_by_cell:
                    yield f"{panel['title']} lies on {titles_by_cell[column, line]}"
                    return
                titles_by_cell[column, line] = panel["title"]


def no_holes(document: Document) -> Iterator[str]:
    """Require adjacent panels to fill the whole width."""
    widths: Counter[int] = Counter()
    for panel in panels(document):
        widths[panel["gridPos"]["y"]] += panel["gridPos"]["w"]
    yield from (f"beside the panels at line {line} is a hole" for line, width in widths.items() if width != 24)


def links_resolve(document: Document) -> Iterator[str]:
    """Require a link to each of the other dashboards."""
    others = {f"/d/{name}" for name in DASHBOARDS} - {f"/d/{document['uid']}"}
    missing = others - {link["url"] for link in document["links"]}
    yield from (f"no link to {link}" for link in missing)


def no_question_twice(document: Document) -> Iterator[str]:
    """Forbid two panels with the same expression."""
    titles_by_expression: dict[str, str] = {}
    for panel in panels(document):
        for text in {target["expr"] for target in panel["targets"]}:
            if text in titles_by_expression:
                yield f"{panel['title']} asks what {titles_by_expression[text]} asks"
            titles_by_expression[text] = panel["title"]


def legends(document: Document) -> Iterator[str]:
    """Require time series to have a legend with named lines, and every panel to have thresholds."""
    for panel in panels(document):
        if panel["type"] == "timeseries" and any(target["legendFormat"] == "__auto" for target in panel["targets"]):
            yield f"{panel['title']} has a line without a name"
        if panel["type"] == "timeseries" and not panel["options"]["legend"]["showLegend"]:
            yield f"{panel['title']} has no legend"
        if not panel["fieldConfig"]["defaults"].get("thresholds", {}).get("steps"):
            yield f"{panel['title']} has no thresholds"


def numbers_are_of_now(document: Document) -> Iterator[str]:
    """Require stat panels to use instant queries. A range query would show a stale value as current."""
    for panel in panels(document):
        if panel["type"] == "stat" and not all(target["instant"] for target in panel["targets"]):
            yield f"{panel['title']} shows what was"


def emptiness_is_told(document: Document) -> Iterator[str]:
    """Require each panel without data to say what it is waiting for.

    A stat panel must show that text in a neutral color, so that it does not look healthy.
    """
    for panel in panels(document):
        defaults = panel["fieldConfig"]["defaults"]
        special_mappings = [
            mapping["options"] for mapping in defaults.get("mappings", ()) if mapping["type"] == "special"
        ]
        if not defaults.get("noValue", "").startswith("Waiting for "):
            yield f"{panel['title']} does not say what it is waiting for"
        if panel["type"] == "stat" and [mapping["result"]["color"] for mapping in special_mappings] != ["text"]:
            yield f"{panel['title']} has a colour without a value"


def marks_have_names(document: Document) -> Iterator[str]:
    """Require annotations to have a title and a step. Grafana's default step of a minute misses short events."""
    for annotation in document["annotations"]["list"]:
        if "{{" not in annotation.get("titleFormat", "") or "step" not in annotation:
            yield f"the marks of {annotation['name']} have no names or no step"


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


def _query_variables(document: Document) -> list[Document]:
    return [variable for variable in document["templating"]["list"] if variable["type"] == "query"]


def _check_template_variable(document: Document, name: str) -> Iterator[str]:
    variables = [variable for variable in _query_variables(document) if variable["name"] == name]
    expected = {"label": name.title(), "multi": True, "includeAll": True, "allValue": ALL_VALUES}
    if len(variables) != 1:
        yield f"there is no variable {name} that is a query"
        return
    settings = {key: variables[0].get(key) for key in expected}
    if settings != expected or variables[0]["datasource"]["uid"] != "$datasource":
        yield f"the variable {name} is not {expected}"


def _check_label_filter(document: Document, label: str) -> Iterator[str]:
    for title, text in expressions(document):
        if title in (f"variable {label}", "variable job"):
            continue
        for selector in selectors(text):
            matchers = [(matcher.name, matcher.op, matcher.value) for matcher in selector.matchers.matchers]
            if (label, promql_parser.MatchOp.Re, f"${label}") not in matchers:
                yield f"{title}: {selector.name} is not filtered by {label}"
