// Formats numbers, times and states for display.

const oneDecimalFormat = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const integerFormat = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const twoDigitFormat = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const fourDigitFormat = new Intl.NumberFormat("en", { maximumSignificantDigits: 4 });
// This is enough to tell close ticks apart, and hides the rounding errors of their sums.
const tickFormat = new Intl.NumberFormat("en", { maximumSignificantDigits: 12 });
const dayAndTimeFormat = new Intl.DateTimeFormat("en-GB", {
  day: "numeric",
  month: "short",
  hour: "2-digit",
  minute: "2-digit",
});
const timeFormat = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const minuteFormat = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const dateFormat = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });

/** Format a number as "1,234" or "0.3". An unknown value becomes a dash. */
export const formatNumber = (value) =>
  value == null ? "–" : (value >= 10 ? integerFormat : oneDecimalFormat).format(value);

/** Format a measurement with no more digits than a reader can use, as "1,516", "-9.2" or "0.021". */
function formatMeasurement(value) {
  if (Math.abs(value) >= 1) return (Math.abs(value) >= 100 ? integerFormat : oneDecimalFormat).format(value);
  return twoDigitFormat.format(Math.abs(value) < 5e-5 ? 0 : value);
}

/** Format the value of a tick, as "12.25" or "1,500". Ticks are round numbers, but may be close to each other. */
export const formatTick = (value) => tickFormat.format(Math.abs(value) < 1e-9 ? 0 : value);

/** Format a value of unknown scale as the sentences of the API do: "0.9995" or "2,109,728,327". */
const formatUnitless = (value) =>
  (Math.abs(value) >= 1000 ? integerFormat : fourDigitFormat).format(Math.abs(value) < 1e-9 ? 0 : value);

const BYTE_UNITS = ["B", "kB", "MB", "GB", "TB", "PB"];
const RATE_SUFFIXES = { "per minute": "/min", "per second": "/s" };

/** Format a value with a unit of the analytics API, as "12.4 ms" or "240/min". A ratio becomes a percentage. */
export function formatQuantity(value, unit = "", format = unit ? formatMeasurement : formatUnitless) {
  if (value == null) return "–";
  if (unit === "ratio") return formatQuantity(100 * value, "%", format);
  if (unit === "s" && value !== 0 && Math.abs(value) < 1) return formatQuantity(1000 * value, "ms", format);
  if (unit.startsWith("bytes")) {
    const exponent = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log10(Math.max(1, Math.abs(value))) / 3));
    const scaledUnit = unit.replace("bytes", BYTE_UNITS[exponent]).replace(" per second", "/s");
    return formatQuantity(value / 1000 ** exponent, scaledUnit, format);
  }
  return unit in RATE_SUFFIXES ? format(value) + RATE_SUFFIXES[unit] : `${format(value)}\u00a0${unit}`.trim();
}

/** Split a recorded metric such as `errors{proxy="web"}` into `name`, `dimension` and `value`, if it has a label. */
export const parseMetric = (metric) =>
  metric.match(/^(?<name>\w+)\{(?<dimension>\w+)="(?<value>.*)"\}$/s)?.groups ?? { name: metric };

/** Return the name of a metric for readers. `labels` is the field of that name from `/analytics/metrics`. */
export function formatMetric(metric, labels = {}) {
  if (Object.hasOwn(labels, metric)) return labels[metric];
  // The API does not list the latencies of each endpoint.
  const { name, dimension, value } = parseMetric(metric);
  return dimension === "endpoint" ? `${formatMetric(name, labels)} of ${value}` : metric;
}

/** Format a number with its noun, as "1 node" or "3 nodes". */
export const formatCount = (value, singular, plural = `${singular}s`) =>
  `${formatNumber(value)} ${value === 1 ? singular : plural}`;

/** Format a duration with non-breaking spaces, as "12 s", "3 min", "2 h 5 min" or "4 days". */
export const formatDuration = (seconds) => durationText(seconds).replaceAll(" ", "\u00a0");

/** Format an estimated duration without false precision, as "about 12 min". */
export const formatEstimate = (seconds) =>
  seconds < 90 ? "about a minute" : `about ${formatDuration(60 * Math.round(seconds / 60))}`;

function durationText(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  const wholeSeconds = Math.round(seconds);
  if (wholeSeconds < 60) return `${seconds < 10 ? formatNumber(seconds) : wholeSeconds} s`;
  if (wholeSeconds < 3600)
    return `${Math.floor(wholeSeconds / 60)} min${wholeSeconds % 60 ? ` ${wholeSeconds % 60} s` : ""}`;
  const minutes = Math.round(wholeSeconds / 60);
  if (minutes < 48 * 60) return `${Math.floor(minutes / 60)} h${minutes % 60 ? ` ${minutes % 60} min` : ""}`;
  return formatCount(Math.round(minutes / 60 / 24), "day");
}

/**
 * Format a time roughly and relative to now, as "2 min ago" or "in 3 h". As in the sentences of the API, the unit is the
 * largest one of which there are two.
 */
export function formatRelativeTime(ms, now = Date.now()) {
  const seconds = Math.abs(now - ms) / 1000;
  if (seconds < 5) return "now";
  const units = [
    [86_400, "days"],
    [3600, "h"],
    [60, "min"],
    [1, "s"],
  ];
  const [unitSeconds, unit] = units.find(([unitSeconds]) => seconds >= 2 * unitSeconds);
  const distance = `${Math.round(seconds / unitSeconds)} ${unit}`;
  return ms < now ? `${distance} ago` : `in ${distance}`;
}

export const formatTime = (ms) => timeFormat.format(ms);
export const formatMinute = (ms) => minuteFormat.format(ms);
export const formatDayAndTime = (ms) => dayAndTimeFormat.format(ms);
const END_OF_CALENDAR_MS = Date.UTC(10000, 0);
export const formatDate = (ms) => (ms < END_OF_CALENDAR_MS ? dateFormat.format(ms) : "after the year 9999");

/** Compare names in natural order, so that node-2 comes before node-10. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

/** Join names with commas. A list longer than `limit` is cut short and ends with "and 3 more" or the like. */
export const formatNames = (names, limit = 4) =>
  names.length <= limit
    ? names.join(", ")
    : `${names.slice(0, limit - 1).join(", ")} and ${names.length - limit + 1} more`;

/** Capitalize the first letter of a text, unless it starts with a name such as gRPC. */
export const capitalize = (text) => (/^[a-z][A-Z]/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1));

/** Turn an identifier of the API, such as "notReached", into words. */
export const camelCaseToWords = (identifier) => identifier.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);

const FINAL_STATUSES = ["completed", "failed", "aborted", "cancelled", "halted", "revertFailed"];
export const hasEnded = (task) => FINAL_STATUSES.includes(task.status);

const STATES_BY_TONE = {
  good: ["passed", "succeeded", "done", "active node", "completed", "ok"],
  bad: ["failed", "revertFailed", "aborted", "halted", "bad", "breached"],
  doubt: [
    "inconclusive",
    "degraded",
    "interrupted",
    "cancelled",
    "paused",
    "awaitingApproval",
    "unreachable",
    "approaching",
  ],
  live: ["running", "active", "granted", "reverting", "recovering"],
};
/** Return the CSS class that colors a state: good, bad, doubt, live or calm. */
export const toneOf = (state) =>
  Object.keys(STATES_BY_TONE).find((tone) => STATES_BY_TONE[tone].includes(state)) ?? "calm";

const STRENGTH_PARAMETER = /(ms|seconds?|bytes|percent)$/i;
/**
 * Format the parameters of a fault on one line. It includes those that set the fault's strength, and those that differ
 * from their default in `schemas`, which holds the JSON schema of each parameter.
 */
export const formatParameters = (parameters, schemas = {}) =>
  Object.entries(parameters)
    .filter(([name, value]) => (value && STRENGTH_PARAMETER.test(name)) || value !== schemas[name]?.default)
    .map(
      ([name, value]) =>
        `${name}: ${Array.isArray(value) ? value.join(", ") : typeof value === "object" ? JSON.stringify(value) : value}`,
    )
    .join(", ");
