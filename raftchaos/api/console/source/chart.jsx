// A time series chart, drawn by uPlot in the colors of the page.
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { formatDayAndTime, formatMinute, formatNumber, formatQuantity, formatTick, formatTime } from "./format.js";

const DEFAULT_HEIGHT_PX = 120;
const TIME_AXIS_PX = 26;
// This leaves room for a sign, four digits and a unit.
const WIDE_VALUE_AXIS_PX = 72;
const DIGIT_PX = 7;
const widthOfValueAxis = (labels) =>
  Math.max(WIDE_VALUE_AXIS_PX, ...labels.map((label) => DIGIT_PX * (label.length + 1)));
// An axis has a margin above the highest value, which gets no label if no value can lie there.
const MAX_VALUES = { "%": 100, ratio: 1 };
// An arrow key crosses a chart in at most this many steps.
const KEYBOARD_STEPS = 60;
// Steady bars would otherwise hide the shading behind them.
const HEADROOM = 1.3;
const SECONDS_PER_DAY = 86_400;
// In console.css, .track and the slider leave the same space on their right.
const VALUE_AXIS_PX = 44;

/** Return the indexes of the values of a series that have a gap on both sides. */
function isolatedIndexes(plot, seriesIndex) {
  const values = plot.data[seriesIndex];
  const isIsolated = (index) => values[index] != null && values[index - 1] == null && values[index + 1] == null;
  return [...values.keys()].filter(isIsolated);
}

/**
 * A line chart of the period `from` … `to`. All times are in seconds.
 *
 * - `lines` are `[name, kind, values]`, with a value or null for each of `times`. The CSS variable `--kind` is the
 *   color.
 * - With `isStacked`, the lines are counts, which are drawn as bars on top of each other.
 * - `shadedSpans` are `[from, to]` periods with a shaded background.
 * - `markerTime`, if given, is marked with a dashed vertical line.
 * - `bands` are `[upper, lower]` indexes into `lines`. The area between the two lines is filled.
 * - The value axis starts at 0, unless `fitToValues` is set. Its labels then have the `unit`.
 * - `cursorIndex` is an index into `times`, or null. `onCursorMove` receives the same for the pointer or the keys.
 */
export function Chart({
  label,
  from,
  to,
  times,
  lines,
  shadedSpans,
  markerTime,
  showTimeAxis,
  cursorIndex,
  onCursorMove,
  bands = [],
  isStacked = false,
  fitToValues = false,
  unit,
  height: plotHeight = DEFAULT_HEIGHT_PX,
}) {
  const height = plotHeight + (showTimeAxis ? TIME_AXIS_PX : 0);
  const containerRef = useRef(null);
  const plotRef = useRef(null);
  // The plot outlives a render, so its callbacks read the current props through this ref.
  const latestProps = useRef({});
  latestProps.current = { from, to, shadedSpans, markerTime, times, lines, isStacked };
  useEffect(() => {
    // Preact clears the ref before the last resize is reported.
    const container = containerRef.current;
    const darkMode = matchMedia("(prefers-color-scheme: dark)");
    const createPlot = () => {
      plotRef.current?.destroy();
      plotRef.current = new uPlot(
        plotOptions(container, latestProps, { showTimeAxis, height, bands, fitToValues, unit, onCursorMove }),
        plotData(latestProps.current),
        container,
      );
    };
    createPlot();
    darkMode.addEventListener("change", createPlot);
    const resizeObserver = new ResizeObserver(() => plotRef.current.setSize({ width: container.clientWidth, height }));
    resizeObserver.observe(container);
    return () => {
      resizeObserver.disconnect();
      darkMode.removeEventListener("change", createPlot);
      plotRef.current.destroy();
    };
  }, []);
  useEffect(() => plotRef.current?.setData(plotData(latestProps.current)), [times, lines, markerTime]);
  useEffect(() => {
    const left = cursorIndex == null ? -10 : plotRef.current.valToPos(times[cursorIndex], "x");
    plotRef.current.setCursor({ left, top: -10 }, false);
  }, [cursorIndex]);
  const moveCursor = (event) => {
    const last = times.length - 1;
    const index = cursorIndex ?? last;
    const stride = Math.ceil(times.length / KEYBOARD_STEPS);
    const target = { ArrowLeft: index - stride, ArrowRight: index + stride, Home: 0, End: last }[event.key];
    if (target === undefined) return;
    event.preventDefault();
    onCursorMove(Math.max(0, Math.min(last, target)));
  };
  // The charts of a task share a slider instead.
  const keyboardProps = fitToValues && { tabIndex: 0, onKeyDown: moveCursor, onBlur: () => onCursorMove(null) };
  return <div class="chart" ref={containerRef} role="img" aria-label={label} {...keyboardProps} />;
}

/** The legend of a chart. Its `entries` are `[label, kind, value]`. */
export const Legend = ({ entries, hasFaults }) => (
  <div class="legend">
    {entries.map(([label, kind, value]) => (
      <span key={label} class={`key ${kind}`}>
        {label} <b>{value}</b>
      </span>
    ))}
    {hasFaults && <span class="key shade">Fault and recovery</span>}
  </div>
);

/** Return whether a time is so close to an edge of the plot that its label would be cut off. */
const isNearEdge = (plot, time, margin) =>
  Math.min(plot.valToPos(time, "x"), plot.width - VALUE_AXIS_PX - plot.valToPos(time, "x")) < margin;

/** Return the data of a plot. A stack is drawn from its top, and each lower part covers a piece of the one before. */
function plotData({ times, lines, isStacked }) {
  const series = lines.map(([, , values]) => values);
  if (!isStacked) return [times, ...series];
  const heightOf = (level, index) => series.slice(0, level + 1).reduce((sum, values) => sum + values[index], 0);
  const tops = series.map((values, level) => values.map((value, index) => (value ? heightOf(level, index) : null)));
  return [times, ...tops.toReversed()];
}

function plotOptions(container, latestProps, { showTimeAxis, height, bands, fitToValues, unit, onCursorMove }) {
  const style = getComputedStyle(container);
  const colour = (name) => style.getPropertyValue(`--${name}`);
  const axisStyle = { stroke: colour("soft"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const grid = { stroke: colour("line"), width: 1 };
  const showsDays = () => latestProps.current.to - latestProps.current.from > SECONDS_PER_DAY;
  const timeLabel = (ms) => {
    if (showsDays()) return formatDayAndTime(ms);
    return fitToValues && ms % 60_000 === 0 ? formatMinute(ms) : formatTime(ms);
  };
  const drawShadedSpans = (plot) => {
    plot.ctx.save();
    plot.ctx.fillStyle = colour("shade");
    for (const [from, to] of latestProps.current.shadedSpans) {
      const left = Math.max(plot.valToPos(from, "x", true), plot.bbox.left);
      const right = Math.min(plot.valToPos(to, "x", true), plot.bbox.left + plot.bbox.width);
      if (right > left) plot.ctx.fillRect(left, plot.bbox.top, right - left, plot.bbox.height);
    }
    plot.ctx.restore();
  };
  const drawMarker = (plot) => {
    if (!latestProps.current.markerTime) return;
    const left = plot.valToPos(latestProps.current.markerTime, "x", true);
    const pixel = uPlot.pxRatio;
    plot.ctx.save();
    plot.ctx.fillStyle = colour("bad");
    for (let top = plot.bbox.top; top + 6 * pixel <= plot.bbox.top + plot.bbox.height; top += 10 * pixel)
      plot.ctx.fillRect(Math.round(left), top, 2 * pixel, 6 * pixel);
    plot.ctx.restore();
  };
  const { lines, isStacked } = latestProps.current;
  const lineSeries = ([name, kind]) => ({
    label: name,
    stroke: colour(kind),
    width: 1.5,
    // Only values without a neighbor get a dot, since no line shows them. A slow probe yields such values.
    points: { show: false, filter: isolatedIndexes, size: 4, fill: colour(kind) },
  });
  const barSeries = ([name, kind]) => ({
    label: name,
    fill: colour(kind),
    width: 0,
    points: { show: false },
    paths: uPlot.paths.bars({ size: [1, Infinity] }),
  });
  return {
    width: container.clientWidth,
    height,
    padding: [8, 0, showTimeAxis ? 0 : 4, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: isStacked ? { show: false } : { size: 6 } },
    scales: {
      x: { range: () => [latestProps.current.from, latestProps.current.to] },
      y: fitToValues ? {} : { range: (plot, min, max) => [0, Math.max(max, 1) * HEADROOM] },
    },
    bands: bands.map((pair) => ({ series: pair.map((position) => position + 1), fill: colour("band") })),
    series: [{}, ...(isStacked ? lines.toReversed().map(barSeries) : lines.map(lineSeries))],
    axes: [
      {
        ...axisStyle,
        show: showTimeAxis,
        size: TIME_AXIS_PX,
        grid: { show: false },
        space: () => (fitToValues && !showsDays() ? 56 : 90),
        values: (plot, ticks) =>
          ticks.map((tick) => (isNearEdge(plot, tick, showsDays() ? 40 : 24) ? "" : timeLabel(tick * 1000))),
      },
      {
        ...axisStyle,
        side: 1,
        size: fitToValues ? (plot, labels) => widthOfValueAxis(labels ?? []) : VALUE_AXIS_PX,
        gap: 6,
        space: 36,
        grid,
        values: (plot, ticks) =>
          ticks.map((tick) => {
            if (tick > MAX_VALUES[unit]) return "";
            return fitToValues ? formatQuantity(tick, unit, formatTick) : formatNumber(tick);
          }),
      },
    ],
    hooks: {
      drawClear: [drawShadedSpans],
      draw: [drawMarker],
      setCursor: [(plot) => onCursorMove(plot.cursor.left >= 0 ? plot.cursor.idx : null)],
    },
  };
}
