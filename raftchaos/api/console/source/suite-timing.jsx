// The part of the suite editor with the name, the schedule and the window.
import { useState } from "preact/hooks";
import { Card } from "./components.jsx";
import { formatDuration } from "./format.js";
import { asText, problemsAt, scheduleOf, specOf, valueAt, withValue } from "./suite-document.js";
import { Setting, ValueInput } from "./suite-field.jsx";

// In the order of their numbers in a cron line, where 7 is Sunday too.
const WEEKDAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
// The keys are the last field of a cron line.
const DAY_CHOICES = new Map([
  ["*", "every day"],
  ["Mon-Fri", "Monday to Friday"],
  ...[...WEEKDAYS.slice(1), WEEKDAYS[0]].map((day) => [day.slice(0, 3), `every ${day}`]),
]);
const MANUAL = "manual";
const CRON = "cron";
const OTHER = "other";
const DEFAULT_TIME = "03:00";
const WINDOW_PROBLEM = { message: "enter a number of minutes, from 1 to 10,080 (a week)" };

/** Return the `days` and the `time` of a cron line that the form can show, or null. */
function parseWeekly(cron) {
  const [, minute, hour, field] = asText(cron).match(/^([0-5]?\d) ([01]?\d|2[0-3]) \* \* (\S+)$/) ?? [];
  if (!field) return null;
  const named = field.replace(/\b[0-7]\b/g, (number) => WEEKDAYS[number % 7].slice(0, 3)).toLowerCase();
  const days = [...DAY_CHOICES.keys()].find((choice) => choice.toLowerCase() === named);
  return days ? { days, time: `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}` } : null;
}

function formatWeekly(days, time) {
  const [hour, minute] = time.split(":").map(Number);
  return `${minute} ${hour} * * ${days}`;
}

/** Say in a sentence when a valid suite runs. */
export function describeTiming(document) {
  const { schedule, windowSeconds } = specOf(document);
  const { cron, timeZone = "UTC" } = scheduleOf(document);
  const weekly = parseWeekly(cron);
  let times = cron ? `at “${cron}”` : "on its schedule";
  if (weekly) times = `${DAY_CHOICES.get(weekly.days)} at ${weekly.time}`;
  const start = schedule ? `It starts by itself ${times} (${timeZone})` : "It runs only when someone starts it";
  return `${start}${windowSeconds ? `, and ends within ${formatDuration(windowSeconds)}` : ""}.`;
}

/** Return the seconds for a text with minutes. Any other text is kept, so that it is reported instead of dropped. */
function parseMinutes(text) {
  if (!text.trim()) return undefined;
  return /^\s*(\d+\.?\d*|\.\d+)\s*$/.test(text) ? Math.round(60 * Number(text)) : `${text} min`;
}
const formatMinutes = (seconds) =>
  typeof seconds === "number" ? String(Number((seconds / 60).toFixed(2))) : asText(seconds);

/** The card. `windowRefusal` says why the window has no room for the cells, if that is so. */
export function Timing({ document, onEdit, problems, windowRefusal, hasFixedName }) {
  const bind = (...keys) => ({
    value: valueAt(document, keys),
    onChange: (value) => onEdit((latest) => withValue(latest, keys, value)),
  });
  const isWindowInvalid = problemsAt(problems, "spec", "windowSeconds").length > 0;
  const windowProblems = isWindowInvalid ? [WINDOW_PROBLEM] : [windowRefusal].filter(Boolean);
  return (
    <Card title={hasFixedName ? "Schedule" : "Name and schedule"}>
      <div class="settings">
        {!hasFixedName && (
          <Setting label="Name" problems={problemsAt(problems, "metadata", "name")}>
            {(attributes) => <ValueInput {...attributes} {...bind("metadata", "name")} name="name" />}
          </Setting>
        )}
        <Schedule document={document} onEdit={onEdit} problems={problemsAt(problems, "spec", "schedule")} />
        <Setting label="Window in minutes, if any" problems={windowProblems}>
          {(attributes) => (
            <ValueInput
              {...attributes}
              {...bind("spec", "windowSeconds")}
              name="window"
              inputMode="decimal"
              parse={parseMinutes}
              format={formatMinutes}
            />
          )}
        </Setting>
      </div>
      <p class="soft hint">
        With a window, a run ends in time. It begins with the cells of new releases, and then takes those that have
        waited longest.
      </p>
    </Card>
  );
}

function Schedule({ document, onEdit, problems }) {
  // A cron line must not turn into a weekday and a time while it is being typed.
  const [prefersCron, setPrefersCron] = useState(false);
  const schedule = scheduleOf(document);
  const weekly = prefersCron ? null : parseWeekly(schedule.cron);
  let mode = MANUAL;
  if (schedule.cron !== undefined) mode = weekly?.days ?? CRON;
  else if (specOf(document).schedule != null) mode = OTHER;
  const setSchedule = (value) => onEdit((latest) => withValue(latest, ["spec", "schedule"], value));
  const setCron = (cron) => {
    // These fields are the alternatives to `cron`.
    const { at, meanSecondsBetween, window, ...options } = schedule;
    const zone = mode === MANUAL ? { timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone } : {};
    setSchedule({ ...options, cron, ...zone });
  };
  const chooseMode = ({ target: { value } }) => {
    const time = parseWeekly(schedule.cron)?.time ?? DEFAULT_TIME;
    setPrefersCron(value === CRON);
    if (value === MANUAL) setSchedule(undefined);
    else if (value === CRON) setCron(schedule.cron ?? formatWeekly("*", time));
    else setCron(formatWeekly(value, time));
  };
  const typeCron = (cron) => {
    setPrefersCron(true);
    setCron(cron);
  };
  const zoneProblems = problemsAt(problems, "spec", "schedule", "timeZone");
  const otherProblems = problems.filter((problem) => !zoneProblems.includes(problem));
  const zone = asText(schedule.timeZone ?? "UTC");
  return (
    <>
      <Setting label="It runs" problems={mode === CRON ? [] : otherProblems}>
        {(attributes) => (
          <select {...attributes} name="days" value={mode} onChange={chooseMode}>
            <option value={MANUAL}>only when started</option>
            {[...DAY_CHOICES].map(([days, label]) => (
              <option key={days} value={days}>
                {label}
              </option>
            ))}
            <option value={CRON}>by a cron line</option>
            {mode === OTHER && <option value={OTHER}>as the YAML says</option>}
          </select>
        )}
      </Setting>
      {weekly && (
        <Setting label="At">
          {() => (
            <ValueInput
              type="time"
              name="time"
              value={weekly.time}
              parse={(text) => text || weekly.time}
              onChange={(time) => setCron(formatWeekly(weekly.days, time))}
            />
          )}
        </Setting>
      )}
      {mode === CRON && (
        <Setting label="Cron line" problems={otherProblems}>
          {(attributes) => (
            <ValueInput
              {...attributes}
              name="cron"
              placeholder="0 3 * * Mon"
              value={schedule.cron}
              onChange={typeCron}
            />
          )}
        </Setting>
      )}
      {mode !== MANUAL && (
        <Setting label="Time zone" problems={zoneProblems}>
          {(attributes) => (
            <select
              {...attributes}
              name="timeZone"
              value={zone}
              onChange={({ target }) => setSchedule({ ...schedule, timeZone: target.value })}
            >
              {[...new Set(["UTC", ...Intl.supportedValuesOf("timeZone"), zone])].map((name) => (
                <option key={name} value={name}>
                  {name.replaceAll("_", " ")}
                </option>
              ))}
            </select>
          )}
        </Setting>
      )}
    </>
  );
}
