// The page that shows what `init --all` would test, and saves the part that the user accepts as a suite. For a single
// call, it runs that call's experiments once instead.
import { useState } from "preact/hooks";
import { post, request, usePostOnce } from "./api.js";
import { ActionButton, ActionForm, Card, PageTitle, Table, TextWithCode } from "./components.jsx";
import { NumberInput } from "./form.jsx";
import { camelCaseToWords, formatCount, formatEstimate, formatNames } from "./format.js";
import { PEER } from "./live.js";
import { compareEvents, describePart, eventLabel, eventOf } from "./matrix.jsx";
import { useHasRole } from "./session.js";
import { suiteRunAddress } from "./suite-run.jsx";

// The values are `[what the user allows, what follows from that]`.
const CONSENTS = {
  closeDatabaseConnections: [
    "Close open connections to databases and brokers",
    "Their errors can then be tested. Closing can fail requests and lose a transaction.",
  ],
  disableTls: ["Turn off TLS to PostgreSQL and MySQL", "Their connections are unencrypted while errors are tested."],
  restartDependency: ["Restart dependencies", "A dependency may lose data, and all of its clients are affected."],
  restartService: [
    "Restart services",
    "A service is restarted while its dependency is down, and after an experiment has left it broken.",
  ],
};
const LEFT_OUT_REASONS = {
  raftchaos: "it is raftchaos itself",
  systemProgram: "it is a system program",
  nothingToTest: "it calls nothing that can be tested",
  refused: "the cluster would refuse all its experiments",
  errorsOfUnknownProtocol: "no errors, because the protocol is unknown",
  errorsOfUnsupportedProtocol: "no errors, because the protocol is not supported",
  errorsWithoutConsent: "no errors unless you opt in to closing connections",
  failoverWithoutConnections: "no failover, because no connection stays open",
  eventsWithoutTraffic: "the events that need traffic, because there was none",
  restartWithoutConsent: "no restart unless you opt in",
  restartOfSystemProgram: "no restart of a system program",
  restartWithoutSupervisor: "no restart, because no supervisor is known",
  newAddressWithoutName: "no new address, because no lookup of a name was seen",
  dnsWithoutLookup: "no DNS failure, because no lookup of a name was seen",
  dnsBesideOtherLinks: "no DNS failure, because it would also reach other links",
  startWithoutConsent: "no start during an outage unless you opt in to restarting services",
  startWithoutSupervisor: "no start during an outage, because no supervisor is known",
  startInContainer: "no start during an outage for a container",
};
const WATCH_LIMITS = { type: "integer", minimum: 1, maximum: 60 };
const DEFAULT_WATCH_SECONDS = 5;
// The peer checks each of up to 300 experiments on its nodes. `raftchaos console` gives up a little earlier.
const PLAN_TIMEOUT_MS = 610_000;

/** The page. `call` is `{service, dependency}` to test only that, or null for a suite of the whole system. */
export function NewSuite({ call }) {
  const isOperator = useHasRole("operator");
  const [consents, setConsents] = useState([]);
  const [seconds, setSeconds] = useState(DEFAULT_WATCH_SECONDS);
  const [latestPlan, setLatestPlan] = useState(null);
  const [excluded, setExcluded] = useState([]);
  const [settings, setSettings] = useState(defaultSettings);
  const title = call ? `Test ${describePart(call)}` : "New suite";
  if (!isOperator)
    return (
      <>
        <PageTitle>{title}</PageTitle>
        <p class="none">Creating experiments requires the role operator.</p>
      </>
    );
  const watch = async () => {
    const body = { seconds, allow: consents };
    setLatestPlan({
      ...(await request("/discovery/suite", { method: "POST", body, timeoutMs: PLAN_TIMEOUT_MS })),
      consents,
    });
  };
  // The experiments contain the consents, so they hold only for those with which they were written.
  const plan = latestPlan?.consents.join() === consents.join() ? latestPlan : null;
  const isInScope = (part) =>
    !call || (part.service === call.service && (part.dependency === undefined || part.dependency === call.dependency));
  const cells = plan?.cells.filter((cell) => isInScope(cell.position)) ?? [];
  const acceptedCells = cells.filter((cell) => !excluded.includes(cell.position.service));
  return (
    <>
      <PageTitle subtitle="Nothing is saved, and no fault is injected, until you accept what this page shows.">
        {title}
      </PageTitle>
      <Card title="1. Which side effects do you allow?">
        <ActionForm>
          {Object.entries(CONSENTS).map(([name, [label, consequence]]) => (
            <label key={name} class="choice">
              <input
                type="checkbox"
                name={name}
                checked={consents.includes(name)}
                onChange={() => setConsents(toggled(consents, name))}
              />
              <span>
                {label}. <span class="soft">{consequence}</span>
              </span>
            </label>
          ))}
          <div class="inline">
            <label>
              Seconds to watch; more find rarer calls
              <NumberInput name="seconds" required limits={WATCH_LIMITS} value={seconds} onChange={setSeconds} />
            </label>
            <ActionButton
              type="submit"
              class={plan ? "" : "primary"}
              needs={PEER}
              busyLabel="Watching and checking…"
              perform={watch}
            >
              Find what can be tested
            </ActionButton>
          </div>
        </ActionForm>
      </Card>
      {plan && (
        <Card title="2. What would get faults">
          <PlannedCells cells={cells} excluded={excluded} onChange={call ? null : setExcluded} />
          <LeftOut plan={plan} isInScope={isInScope} isOpen={!cells.length} />
        </Card>
      )}
      {cells.length > 0 && (
        <Card title={call ? "3. Run it" : "3. When should it run?"}>
          {call ? (
            <RunOnce plan={plan} cells={cells} call={call} />
          ) : (
            <SaveSuite plan={plan} cells={acceptedCells} settings={settings} onChange={setSettings} />
          )}
        </Card>
      )}
    </>
  );
}

const toggled = (names, name) =>
  names.includes(name) ? names.filter((other) => other !== name) : [...names, name].sort();
const totalSeconds = (cells) => cells.reduce((sum, cell) => sum + cell.estimatedSeconds, 0);
const servicesOf = (cells) => [...new Set(cells.map((cell) => cell.position.service))];

/** The services with their events. With `onChange`, the user can exclude each. */
function PlannedCells({ cells, excluded, onChange }) {
  const renderService = ([service]) =>
    onChange ? (
      <label class="choice">
        <input
          type="checkbox"
          value={service}
          checked={!excluded.includes(service)}
          onChange={() => onChange(toggled(excluded, service))}
        />
        {service}
      </label>
    ) : (
      service
    );
  const renderEvents = ([service, serviceCells]) =>
    excluded.includes(service) ? (
      <span class="soft">none: it is excluded</span>
    ) : (
      [...Map.groupBy(serviceCells, (cell) => cell.position.dependency)].map(([dependency, linkCells]) => (
        <div key={dependency}>
          <strong>{dependency ?? "one instance"}:</strong>{" "}
          {linkCells
            .map((cell) => eventOf(cell.position))
            .sort(compareEvents)
            .map(eventLabel)
            .join(", ")}
        </div>
      ))
    );
  return (
    <>
      {onChange && cells.length > 0 && (
        <p class="soft">
          System programs are known only by their names, so clear the box of any service that must not get faults.
        </p>
      )}
      <Table
        label="Planned experiments"
        rows={[...Map.groupBy(cells, (cell) => cell.position.service)]}
        rowKey={([service]) => service}
        emptyMessage="Nothing can be tested. If the reasons below do not explain that, send requests to your service, and watch for longer."
        columns={[
          ["Service", renderService],
          ["Events at each dependency", renderEvents],
          [
            "Time",
            ([service, serviceCells]) =>
              excluded.includes(service) ? "–" : formatEstimate(totalSeconds(serviceCells)),
          ],
        ]}
      />
    </>
  );
}

function LeftOut({ plan, isInScope, isOpen }) {
  const describe = (omission) => [
    describePart(omission),
    LEFT_OUT_REASONS[omission.reason] ?? camelCaseToWords(omission.reason),
  ];
  const entries = [
    ...[...plan.leftOutServices, ...plan.leftOutEvents].filter(isInScope).map(describe),
    ...plan.refused.map(({ experiment, error }) => [experiment, `refused: ${error}`]),
  ];
  if (!entries.length) return null;
  return (
    <details open={isOpen}>
      <summary>What is left out, and why</summary>
      <ul>
        {[...Map.groupBy(entries, ([subject]) => subject)].map(([subject, reasons]) => (
          <li key={subject}>
            <strong>{subject}:</strong> <TextWithCode text={reasons.map(([, reason]) => reason).join("; ")} />
          </li>
        ))}
      </ul>
    </details>
  );
}

/** Return the planned suite with the experiments of these cells and no others. `spec` overrides fields of its spec. */
function suiteOf(plan, cells, name, spec) {
  const names = new Set(cells.map((cell) => cell.experiment));
  const experiments = plan.suite.spec.experiments.filter((document) => names.has(document.metadata.name));
  return { ...plan.suite, metadata: { name }, spec: { ...plan.suite.spec, ...spec, experiments } };
}

/** Say in sentences what the user accepts with these cells. */
function describeEffects({ consents }, cells) {
  const restarted = new Set(
    cells.filter((cell) => cell.position.fault === "restart").map((cell) => cell.position.dependency),
  );
  const allowed = consents.map((name) => CONSENTS[name][0].replace(/^./, (letter) => letter.toLowerCase()));
  return [
    `${formatCount(cells.length, "experiment")} will give faults to ${formatNames(servicesOf(cells), Infinity)}, in ${formatEstimate(totalSeconds(cells))}.`,
    "Real requests will fail, and a weak service may need a restart.",
    allowed.length ? `You allow raftchaos to ${allowed.join("; ")}.` : "",
    restarted.size ? `It restarts ${formatNames([...restarted], Infinity)}.` : "",
  ]
    .filter(Boolean)
    .join(" ");
}

const defaultSettings = () => ({ name: "chaos", cron: "", timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone });

function SaveSuite({ plan, cells, settings, onChange }) {
  const { name, timeZone, windowMinutes } = settings;
  const cron = settings.cron.trim();
  const renderField = (field, label, attributes) => (
    <label>
      {label}
      <input
        {...attributes}
        name={field}
        value={settings[field]}
        onInput={(event) => onChange({ ...settings, [field]: event.target.value })}
      />
    </label>
  );
  const save = async ({ mayReplace }) => {
    const spec = {
      schedule: cron ? { cron, timeZone } : undefined,
      windowSeconds: windowMinutes && 60 * windowMinutes,
    };
    await post("/suites", { document: suiteOf(plan, cells, name, spec), mayReplace });
    location.hash = "#/services";
  };
  const timing = cron ? `It starts by itself at “${cron}” (${timeZone})` : "It runs only when someone starts it";
  const confirmation = {
    title: `Save the suite ${name}?`,
    text: `${describeEffects(plan, cells)} ${timing}${windowMinutes ? `, and ends within ${windowMinutes} min` : ""}.`,
    confirmLabel: "Accept and save",
  };
  const replacement = {
    title: `Replace the suite ${name}?`,
    text: "A different suite has this name. Its experiments, exclusions and schedule would be lost. To keep both, change the name.",
    confirmLabel: "Replace it",
  };
  return (
    <ActionForm>
      <p role="status">{cells.length ? describeEffects(plan, cells) : "Choose at least one service."}</p>
      <div class="inline">
        {renderField("name", "Name", { required: true })}
        {renderField("cron", "Schedule, if any", { placeholder: "0 3 * * Mon" })}
        {renderField("timeZone", "Time zone", { required: true })}
        <label>
          Window in minutes, if any
          <NumberInput
            name="window"
            limits={{ minimum: 1 }}
            value={windowMinutes}
            onChange={(minutes) => onChange({ ...settings, windowMinutes: minutes })}
          />
        </label>
        <ActionButton
          type="submit"
          class="primary"
          disabled={!cells.length}
          confirmation={confirmation}
          replacement={replacement}
          perform={save}
        >
          Save the suite…
        </ActionButton>
      </div>
      <p class="soft hint">
        The schedule is a cron expression. With a window, a run ends in time, and begins with the cells that have
        changed or waited longest.
      </p>
    </ActionForm>
  );
}

const MAX_NAME_LENGTH = 60;

function RunOnce({ plan, cells, call }) {
  const postOnce = usePostOnce();
  const run = async () => {
    // Runs of one name share a trend, so each call has its own.
    const words = `test ${call.service} ${call.dependency}`.slice(0, MAX_NAME_LENGTH).toLowerCase();
    const name = words.match(/[a-z0-9]+/g).join("-");
    // Without `known`, the suite does not claim to cover the system.
    const { id } = await postOnce("/suite-runs", name, { document: suiteOf(plan, cells, name, { known: undefined }) });
    location.hash = suiteRunAddress(id);
  };
  return (
    <>
      <p>{describeEffects(plan, cells)}</p>
      <div class="inline">
        <ActionButton class="primary" perform={run}>
          Accept and run
        </ActionButton>
      </div>
    </>
  );
}
