"""The kinds of panel. Each has a title, a description in the form of a question, and queries."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from grafana_foundation_sdk.builders import bargauge, common, heatmap, stat, statetimeline, table, timeseries
from grafana_foundation_sdk.builders import dashboard as builders
from grafana_foundation_sdk.builders.prometheus import Dataquery
from grafana_foundation_sdk.models import common as kinds
from grafana_foundation_sdk.models import dashboard as models
from grafana_foundation_sdk.models.heatmap import HeatmapColorMode
from grafana_foundation_sdk.models.prometheus import PromQueryFormat

from grafana.source.queries import Query
from grafana.source.waiting import waiting_text

SOURCE: Final = models.DataSourceRef(type_val="prometheus", uid="$datasource")
"""The data source of every panel, which a dashboard variable selects."""

GREEN = "green"
YELLOW = "#EAB839"
RED = "red"
BLUE = "blue"
GREY = "text"

Thresholds = Sequence[tuple[float | None, str]]
"""Colors, each with the value from which it applies. The first is the base color and has no value."""

GOOD_IF_ONE: Final[Thresholds] = ((None, RED), (1, GREEN))
BAD_IF_ANY: Final[Thresholds] = ((None, GREEN), (1, RED))
NEUTRAL: Final[Thresholds] = ((None, BLUE),)

SOFT_MAX_BY_UNIT: Final = {"s": 0.001, "percent": 100, "percentunit": 1}
"""The soft maximum of an axis by unit (default 2). Grafana would use 100 for a line that stays at 0."""

_MIN_COLUMN_PIXELS: Final = 80
_WIDE_COLUMN_PIXELS: Final = 400
_ROW_NAME_PIXELS: Final = 280


@dataclass(frozen=True, slots=True)
class Panel:
    """A panel without a position. `width` is in columns out of 24, `height` in rows of 30 pixels."""

    title: str
    builder: Any
    width: int
    height: int


@dataclass(frozen=True, slots=True)
class Row:
    """Panels under one heading, ordered from symptom to cause. The row is collapsed unless `open`."""

    title: str
    panels: tuple[Panel, ...]
    open: bool = True


def number(
    title: str,
    question: str,
    query: Query,
    unit: str = "none",
    thresholds: Thresholds = NEUTRAL,
    texts: Mapping[str, tuple[str, str]] | None = None,
    empty: str = "",
    width: int = 4,
    height: int = 4,
) -> Panel:
    """Return a stat panel with the current value.

    `texts` maps a value to a text and a color. `empty` replaces the gray `waiting_text`. The query is made
    instant, because a range query would show its last value even if that is stale.
    """
    reduced = common.ReduceDataOptions().calcs(["lastNotNull"])
    builder = _common(stat.Panel(), title, question, [replace(query, instant=True)], unit, thresholds)
    builder.reduce_options(reduced).color_mode(kinds.BigValueColorMode.BACKGROUND).graph_mode(
        kinds.BigValueGraphMode.NONE
    )
    if query.legend:
        builder.text_mode(kinds.BigValueTextMode.VALUE_AND_NAME)
    empty = empty or waiting_text(query.expression)
    builder.no_value(empty).mappings([_no_value_mapping(empty), *([_texts(texts)] if texts else [])])
    return Panel(title, builder, width, height)


def lines(
    title: str,
    question: str,
    *queries: Query,
    unit: str = "none",
    thresholds: Thresholds = NEUTRAL,
    stacked: bool = False,
    points: bool = False,
    band: tuple[str, str] | None = None,
    colors: Mapping[str, str] | None = None,
    default_color: str | None = None,
    soft_max: float | None = None,
    empty: str = "",
    width: int = 12,
    height: int = 8,
) -> Panel:
    """Return a time series panel whose axis starts at zero.

    `band` gives the legends of an upper and a lower series, between which the area is filled. `colors` fixes the colors
    of series by name, and `default_color` that of all others. `empty` replaces the `waiting_text`. `points` marks each
    value, for series that exist only briefly after a rare event and would be too short to see.
    """
    builder = _common(timeseries.Panel(), title, question, queries, unit, thresholds)
    legend = common.VizLegendOptions().show_legend(True).display_mode(kinds.LegendDisplayMode.LIST)
    builder.legend(legend.placement(kinds.LegendPlacement.BOTTOM)).line_width(1)
    builder.tooltip(common.VizTooltipOptions().mode(kinds.TooltipDisplayMode.MULTI))
    builder.fill_opacity(60 if stacked else 0).color_scheme(_palette()).axis_soft_min(0)
    builder.axis_soft_max(soft_max or SOFT_MAX_BY_UNIT.get(unit, 2))
    if empty:
        builder.no_value(empty)
    _set_colors(builder, colors)
    if default_color:
        builder.color_scheme(builders.FieldColor().mode(models.FieldColorModeId.FIXED).fixed_color(default_color))
    if points:
        builder.show_points(kinds.VisibilityMode.ALWAYS)
    if stacked:
        # The line of a series that is zero would outline the series below it, such as healthy traffic in red.
        builder.line_width(0)
        builder.stacking(common.StackingConfig().mode(kinds.StackingMode.NORMAL).group("A"))
    if len(thresholds) > 1:
        builder.thresholds_style(common.GraphThresholdsStyleConfig().mode(kinds.GraphThresholdsStyleMode.DASHED))
    if band:
        upper, lower = band
        fill = [
            models.DynamicConfigValue(id_val="custom.fillBelowTo", value=lower),
            models.DynamicConfigValue(id_val="custom.fillOpacity", value=20),
        ]
        builder.override_by_name(upper, fill)
    return Panel(title, builder, width, height)


def center_on_present(panel: Panel, minutes: int) -> Panel:
    """Make a panel show this many minutes before and after the present, instead of the dashboard's time range.

    Grafana has no setting for the future, but it evaluates the time shift as date arithmetic after a minus sign.
    Grafana 12.4 joins both settings into one expression, and reads only eleven characters, as in `-48h-0m+24h`. A week
    in hours does not fit, and days would follow daylight saving time, unlike those of Prometheus.
    """
    panel.builder.time_from(duration(2 * minutes)).time_shift(f"0m+{duration(minutes)}").hide_time_override(True)
    return panel


def look_back(panel: Panel, days: int) -> Panel:
    """Make a panel show this many days, instead of the dashboard's time range."""
    panel.builder.time_from(f"{days}d")
    return panel


def duration(minutes: int) -> str:
    """Return a duration as Grafana and Prometheus both read it."""
    return f"{minutes}m" if minutes % 60 else f"{minutes // 60}h"


def states(
    title: str,
    question: str,
    *queries: Query,
    texts: Mapping[str, tuple[str, str]],
    width: int = 12,
) -> Panel:
    """Return a state timeline with one bar per series, colored by its value."""
    builder = _common(statetimeline.Panel(), title, question, queries, "none", NEUTRAL)
    builder.mappings([_texts(texts)]).show_value(kinds.VisibilityMode.NEVER).row_height(0.8)
    builder.legend(common.VizLegendOptions().show_legend(True).placement(kinds.LegendPlacement.BOTTOM))
    return Panel(title, builder, width, 8)


def bars(
    title: str,
    question: str,
    *queries: Query,
    unit: str = "none",
    thresholds: Thresholds = NEUTRAL,
    colors: Mapping[str, str] | None = None,
    maximum: float | None = None,
    width: int = 8,
    height: int = 8,
) -> Panel:
    """Return a bar gauge of each series' latest value.

    `colors` fixes the colors of series by name. `maximum` is the value of a full bar, which is otherwise the largest.
    """
    builder = _common(bargauge.Panel(), title, question, queries, unit, thresholds)
    if maximum is not None:
        builder.max(maximum)
    builder.reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"])).min(0)
    builder.orientation(kinds.VizOrientation.HORIZONTAL).display_mode(kinds.BarGaugeDisplayMode.BASIC)
    _set_colors(builder, colors)
    return Panel(title, builder, width, height)


def table_panel(
    title: str,
    question: str,
    *queries: Query,
    columns: Mapping[str, str],
    unit: str = "none",
    column_units: Mapping[str, str] | None = None,
    column_texts: Mapping[str, Mapping[str, tuple[str, str]]] | None = None,
    wide_column: str | None = None,
    sort_by: str | None = None,
    width: int = 12,
) -> Panel:
    """Return a table of the latest values.

    `columns` maps Prometheus' names to headings, in display order. A name is a label, `Value`, or with several queries
    `Value #A` and so on. The other arguments name columns by their headings. `column_texts` maps values to a text and a
    color.
    """
    builder = _common(table.Panel(), title, question, queries, unit, NEUTRAL)
    if len(queries) > 1:
        builder.with_transformation(models.DataTransformerConfig(id_val="merge", options={}))
    column_filter = {"include": {"names": list(columns)}}
    builder.with_transformation(models.DataTransformerConfig(id_val="filterFieldsByName", options=column_filter))
    order = {name: index for index, name in enumerate(columns)}
    organized = {"indexByName": order, "renameByName": dict(columns), "excludeByName": {}}
    builder.with_transformation(models.DataTransformerConfig(id_val="organize", options=organized))
    if sort_by:
        builder.with_transformation(
            models.DataTransformerConfig(id_val="sortBy", options={"sort": [{"field": sort_by}]})
        )
    builder.min_width(_MIN_COLUMN_PIXELS)
    for heading in columns.values():
        # An empty cell would otherwise show the text of the empty panel.
        settings: dict[str, Any] = {"noValue": "–"}
        if column_units and heading in column_units:
            settings["unit"] = column_units[heading]
        if column_texts and heading in column_texts:
            settings["mappings"] = [_texts(column_texts[heading])]
            settings["custom.cellOptions"] = {"type": "color-text"}
        if heading == wide_column:
            settings["custom.width"] = _WIDE_COLUMN_PIXELS
        overrides = [models.DynamicConfigValue(id_val=name, value=value) for name, value in settings.items()]
        builder.override_by_name(heading, overrides)
    return Panel(title, builder, width, 8)


def matrix_panel(
    title: str,
    question: str,
    expression: str,
    *,
    row_label: str,
    column_label: str,
    headings: Mapping[str, str],
    texts: Mapping[str, tuple[str, str]],
    width: int,
) -> Panel:
    """Return a table with a row for each value of one label, and a column for each value of another.

    `headings` maps the values of `column_label` to headings, in display order. `texts` maps a value to a text and a
    color. The rows keep the order of the expression's result.
    """
    query = Query(expression, instant=True, format="table")
    builder = _common(table.Panel(), title, question, [query], "none", NEUTRAL)
    grouping = {"rowField": row_label, "columnField": column_label, "valueField": "Value", "emptyValue": "null"}
    builder.with_transformation(models.DataTransformerConfig(id_val="groupingToMatrix", options=grouping))
    # Grafana names the first column after both labels.
    columns = {f"{row_label}\\{column_label}": row_label, **headings}
    order = {name: index for index, name in enumerate(columns)}
    organized = {"indexByName": order, "renameByName": columns, "excludeByName": {}}
    builder.with_transformation(models.DataTransformerConfig(id_val="organize", options=organized))
    builder.min_width(_MIN_COLUMN_PIXELS)
    settings = {
        "noValue": "–",
        "mappings": [_texts(texts)],
        "custom.cellOptions": {"type": "color-text"},
        "custom.align": "left",
    }
    overrides = [models.DynamicConfigValue(id_val=name, value=value) for name, value in settings.items()]
    builder.override_by_regexp(f"/^(?!{row_label}$).*/", overrides)
    # Grafana shares the width evenly among the columns without a fixed one, so a minimum would push the last one out.
    builder.override_by_name(row_label, [models.DynamicConfigValue(id_val="custom.width", value=_ROW_NAME_PIXELS)])
    return Panel(title, builder, width, 8)


def heatmap_panel(title: str, question: str, query: Query, unit: str = "s", width: int = 12) -> Panel:
    """Return a heatmap of a histogram over time."""
    builder = _common(heatmap.Panel(), title, question, [query], unit, NEUTRAL)
    builder.calculate(False).color(
        heatmap.HeatmapColorOptions().mode(HeatmapColorMode.SCHEME).scheme("Oranges").steps(64)
    )
    builder.y_axis(heatmap.YAxisConfig().unit(unit)).cell_gap(1)
    return Panel(title, builder, width, 8)


def _common(
    builder: Any, title: str, question: str, queries: Sequence[Query], unit: str, thresholds: Thresholds
) -> Any:
    builder.title(title).description(question).datasource(SOURCE).unit(unit)
    if unit == "none":
        builder.decimals(0)  # Prometheus extrapolates counts to fractions.
    builder.thresholds(_thresholds(thresholds)).no_value(waiting_text(queries[0].expression))
    for index, query in enumerate(queries):
        builder.with_target(_target(query, chr(ord("A") + index)))
    return builder


def _target(query: Query, reference: str) -> Dataquery:
    builder = (
        Dataquery().expr(query.expression).ref_id(reference).datasource(SOURCE).format(PromQueryFormat(query.format))
    )
    builder.legend_format(query.legend or "__auto")
    return builder.instant() if query.instant else builder.range()


def _thresholds(steps: Thresholds) -> builders.ThresholdsConfig:
    thresholds = [models.Threshold(value=value, color=color) for value, color in steps]
    return builders.ThresholdsConfig().mode(models.ThresholdsMode.ABSOLUTE).steps(thresholds)


def _set_colors(builder: Any, colors: Mapping[str, str] | None) -> None:
    for name, color in (colors or {}).items():
        fixed = {"mode": models.FieldColorModeId.FIXED.value, "fixedColor": color}
        builder.override_by_name(name, [models.DynamicConfigValue(id_val="color", value=fixed)])


def _palette() -> builders.FieldColor:
    return builders.FieldColor().mode(models.FieldColorModeId.PALETTE_CLASSIC)


def _no_value_mapping(text: str) -> models.SpecialValueMap:
    """Map a missing value to gray text. It would otherwise get the base color, which may be green."""
    result = models.ValueMappingResult(text=text, color=GREY, index=0)
    match = models.SpecialValueMatch.NULL_AND_NAN
    return models.SpecialValueMap(options=models.DashboardSpecialValueMapOptions(match=match, result=result))


def _texts(texts: Mapping[str, tuple[str, str]]) -> models.ValueMap:
    results = {
        value: models.ValueMappingResult(text=text, color=color, index=index)
        for index, (value, (text, color)) in enumerate(texts.items())
    }
    return models.ValueMap(options=results)
