// A chart by uPlot, in the colours of the page.
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { dayAndTimeOf, many, precise, timeOf } from "./words.js";

const HIGH = 120;
const AXIS = 26; // pixels of the axis of time
const WIDE_SCALE = 60; // pixels for numbers with a sign and four digits
const DAY = 86_400;
const SCALE = 44; // pixels on the right for numbers; .track and the slider have the same in console.css

/**
 * The time is `from` … `to`, in seconds like everything here. `lines` are `[name, kind, values]`, a value for each of `times` (seconds), null where nothing is known; the colour is
 * that of the variable `--kind`. The `spans` are shaded, and a dashed line is at the `mark`, if there is one.
 * `bands` are pairs of positions in `lines`, upper first, between which the area is filled. The scale starts at 0 unless it
 * is `fitted` to the values. `onPoint` gets the place that is pointed at, or null.
 */
export function Chart({
  label,
  from,
  to,
  times,
  lines,
  spans,
  mark,
  axis,
  at,
  onPoint,
  bands = [],
  fitted = false,
  height: plotHeight = HIGH,
}) {
  const height = plotHeight + (axis ? AXIS : 0);
  const place = useRef(null);
  const plot = useRef(null);
  const now = useRef({});
  now.current = { from, to, spans, mark, times, lines };
  useEffect(() => {
    const box = place.current; // the reference is gone before the last change of size is told
    const colours = matchMedia("(prefers-color-scheme: dark)");
    const draw = () => {
      plot.current?.destroy();
      plot.current = new uPlot(settings(box, now, { axis, height, bands, fitted, onPoint }), data(now.current), box);
    };
    draw();
    colours.addEventListener("change", draw);
    const size = new ResizeObserver(() => plot.current.setSize({ width: box.clientWidth, height }));
    size.observe(box);
    return () => {
      size.disconnect();
      colours.removeEventListener("change", draw);
      plot.current.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData(data(now.current)), [times, lines, mark]);
  useEffect(() => {
    const left = at == null ? -10 : plot.current.valToPos(times[at], "x");
    plot.current.setCursor({ left, top: -10 }, false);
  }, [at]);
  return <div class="chart" ref={place} role="img" aria-label={label} />;
}

/** Whether half of the label of this moment would be cut off. */
const atEdge = (u, at, margin) => Math.min(u.valToPos(at, "x"), u.width - SCALE - u.valToPos(at, "x")) < margin;
const data = ({ times, lines }) => [times, ...lines.map(([, , values]) => values)];

function settings(place, now, { axis, height, bands, fitted, onPoint }) {
  const style = getComputedStyle(place);
  const colour = (name) => style.getPropertyValue(`--${name}`);
  const look = { stroke: colour("soft"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const grid = { stroke: colour("line"), width: 1 };
  const timeLabel = (ms) => (now.current.to - now.current.from > DAY ? dayAndTimeOf(ms) : timeOf(ms));
  const shade = (u) => {
    u.ctx.save();
    u.ctx.fillStyle = colour("shade");
    for (const [from, to] of now.current.spans) {
      const left = Math.max(u.valToPos(from, "x", true), u.bbox.left);
      const right = Math.min(u.valToPos(to, "x", true), u.bbox.left + u.bbox.width);
      if (right > left) u.ctx.fillRect(left, u.bbox.top, right - left, u.bbox.height);
    }
    u.ctx.restore();
  };
  const dash = (u) => {
    if (!now.current.mark) return;
    const [left, pixel] = [u.valToPos(now.current.mark, "x", true), uPlot.pxRatio];
    u.ctx.save();
    u.ctx.fillStyle = colour("bad");
    for (let top = u.bbox.top; top + 6 * pixel <= u.bbox.top + u.bbox.height; top += 10 * pixel)
      u.ctx.fillRect(Math.round(left), top, 2 * pixel, 6 * pixel);
    u.ctx.restore();
  };
  return {
    width: place.clientWidth,
    height,
    padding: [8, 0, axis ? 0 : 4, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: {
      x: { range: () => [now.current.from, now.current.to] },
      y: fitted ? {} : { range: (u, low, top) => [0, Math.max(top, 1) * 1.08] },
    },
    bands: bands.map((pair) => ({ series: pair.map((position) => position + 1), fill: colour("band") })),
    series: [
      {},
      ...now.current.lines.map(([name, kind]) => ({
        label: name,
        stroke: colour(kind),
        width: 1.5,
        points: { show: false },
        fill: kind === "errors" ? colour("errors-fill") : undefined,
      })),
    ],
    axes: [
      {
        ...look,
        show: axis,
        size: AXIS,
        grid: { show: false },
        space: fitted ? 120 : 90,
        values: (u, ticks) => ticks.map((one) => (atEdge(u, one, fitted ? 56 : 24) ? "" : timeLabel(one * 1000))),
      },
      {
        ...look,
        side: 1,
        size: fitted ? WIDE_SCALE : SCALE,
        gap: 6,
        space: 36,
        grid,
        values: (u, ticks) => ticks.map(fitted ? precise : many),
      },
    ],
    hooks: {
      drawClear: [shade],
      draw: [dash],
      setCursor: [(u) => onPoint(u.cursor.left >= 0 ? u.cursor.idx : null)],
    },
  };
}
