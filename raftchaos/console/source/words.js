// Numbers, times and states in words.

const number = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const rounded = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const significant = new Intl.NumberFormat("en", { maximumSignificantDigits: 4, notation: "compact" });
const dayAndTime = new Intl.DateTimeFormat("en-GB", {
  day: "numeric",
  month: "short",
  hour: "2-digit",
  minute: "2-digit",
});
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const date = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });

/** A number as people read it: 1,234 or 0.3; a dash where nothing is known. */
export const many = (value) => (value == null ? "–" : (value >= 10 ? rounded : number).format(value));

/** A number of any size or sign with four significant digits: -0.0123 or 12.35K; a dash where nothing is known. */
export const precise = (value) => (value == null ? "–" : significant.format(Math.abs(value) < 1e-9 ? 0 : value));

/** "1 node", "3 nodes". */
export const count = (value, one, more = `${one}s`) => `${many(value)} ${value === 1 ? one : more}`;

/** A length of time on one line: 12 s, 3 min, 2 h 5 min, 4 days. */
export const span = (seconds) => lasting(seconds).replaceAll(" ", "\u00a0");

function lasting(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  const whole = Math.round(seconds);
  if (whole < 60) return `${seconds < 10 ? many(seconds) : whole} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min${whole % 60 ? ` ${whole % 60} s` : ""}`;
  const minutes = Math.round(whole / 60);
  if (minutes < 48 * 60) return `${Math.floor(minutes / 60)} h${minutes % 60 ? ` ${minutes % 60} min` : ""}`;
  return count(Math.round(minutes / 60 / 24), "day");
}

/** Roughly how long ago, or how long until: "2 min ago", "in 3 h". */
export function away(ms, now = Date.now()) {
  const seconds = Math.abs(now - ms) / 1000;
  if (seconds < 5) return "now";
  const units = [
    [86_400, "day"],
    [3600, "h"],
    [60, "min"],
    [1, "s"],
  ];
  const [size, unit] = units.find(([size]) => seconds >= size);
  const whole = Math.round(seconds / size);
  const told = `${whole} ${unit === "day" && whole > 1 ? "days" : unit}`;
  return ms < now ? `${told} ago` : `in ${told}`;
}

export const timeOf = (ms) => clock.format(ms);
export const dayAndTimeOf = (ms) => dayAndTime.format(ms);
export const dateOf = (ms) => date.format(ms);

/** To sort names: node-2 comes before node-10. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;

/** Some names and how many more there are. */
export const few = (names, most = 4) =>
  names.length <= most
    ? names.join(", ")
    : `${names.slice(0, most - 1).join(", ")} and ${names.length - most + 1} more`;

/** A text of the API as a sentence begins; names such as gRPC stay as they are. */
export const sentence = (text) => (/^[a-z][A-Z]/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1));

/** A word of the API, such as notReached, as words. */
export const spaced = (word) => word.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);

const FINAL = ["completed", "failed", "aborted", "cancelled", "halted", "revertFailed"];
export const hasEnded = (task) => FINAL.includes(task.status);

const TONES = {
  good: ["passed", "succeeded", "done", "active node", "completed", "ok"],
  bad: ["failed", "revertFailed", "aborted", "halted", "bad"],
  doubt: ["inconclusive", "degraded", "interrupted", "cancelled", "paused", "awaitingApproval", "unreachable"],
  live: ["running", "active", "granted", "reverting", "recovering"],
};
/** How a state looks: good, bad, doubt, live or calm. */
export const toneOf = (state) => Object.keys(TONES).find((tone) => TONES[tone].includes(state)) ?? "calm";

const STRENGTH = /(ms|seconds?|bytes|percent)$/i;
/** The parameters of a fault in one line: those that say how strong it is, and what is not the default of its schema in
 * `usual`. */
export const settings = (parameters, usual = {}) =>
  Object.entries(parameters)
    .filter(([name, value]) => (value && STRENGTH.test(name)) || value !== usual[name]?.default)
    .map(
      ([name, value]) =>
        `${name}: ${Array.isArray(value) ? value.join(", ") : typeof value === "object" ? JSON.stringify(value) : value}`,
    )
    .join(", ");
