// The plan of a suite that is being written: how the cluster is asked for it, and how it is put into words.
import { useEffect, useState } from "preact/hooks";
import { request } from "./api.js";
import { ActionButton, ActionForm, Paged, TextWithCode } from "./components.jsx";
import { NumberInput } from "./form.jsx";
import { camelCaseToWords, formatCount, formatEstimate, formatNames } from "./format.js";
import { describePart } from "./matrix.jsx";
import { consentsOf } from "./suite-document.js";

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
  replacePods: [
    "Evict and roll out pods",
    "That loses whatever a drain or a deployment would. Pods with volumes also need the restart of dependencies.",
  ],
};
const LEFT_OUT_REASONS = {
  raftchaos: "it is raftchaos itself",
  systemProgram: "it is a system program",
  nothingToTest: "it calls nothing that can be tested",
  never: "it is never touched",
  skip: "it is skipped",
  reachesNever: "it would reach something that is never touched",
  errorsOfUnknownProtocol: "no errors, because the protocol is unknown",
  errorsOfUnsupportedProtocol: "no errors, because the protocol is not supported",
  errorsWithoutConsent: "no errors unless you opt in to closing connections",
  errorsUnderTls: "no errors without the consent disableTls, because the calls are encrypted",
  eventsBeyondReconnecting: "not all events, because the link seems to be used only on reconnecting",
  replicasUnknown: "no replica down, because only one address is known, which may be a virtual one",
  replicasWithRoles: "no replica down, because one client's fault moves no primary or shard",
  replicasNotChosen: "no replica down, because the service was seen to know only one instance",
  failoverWithoutConnections: "no failover, because no connection stays open",
  eventsWithoutTraffic: "the events that need traffic, because there was none",
  restartWithoutConsent: "no restart unless you opt in",
  restartOfSystemProgram: "no restart of a system program",
  restartWithoutSupervisor: "no restart, because no supervisor is known",
  restartTakesDownOthers: "no restart, because systemd would also restart a service that has not opted in",
  newAddressWithoutName: "no new address, because no lookup of a name was seen",
  dnsWithoutLookup: "no DNS failure, because no lookup of a name was seen",
  dnsBesideOtherLinks: "no DNS failure, because it would also reach other links",
  startWithoutConsent: "no start during an outage unless you opt in to restarting services",
  startWithoutSupervisor: "no start during an outage, because no supervisor is known",
  replacementWithoutConsent: "no eviction and no rollout unless you opt in to them",
  replacementWithVolumes:
    "no eviction and no rollout of pods with volumes unless you opt in to restarting dependencies",
  replacementWithoutRequests: "no eviction and no rollout, because it serves no requests, and no job is audited",
  startInContainer: "no start during an outage for a container",
  startTakesDownOthers: "no start during an outage, because systemd would also restart a service that has not opted in",
};
const WATCH_LIMITS = { type: "integer", minimum: 1, maximum: 60 };
const DEFAULT_WATCH_SECONDS = 5;
// A watch takes up to a minute. `raftchaos console` gives up a little earlier.
const TIMEOUT_MS = 130_000;
// A document is planned after the user has stopped typing for this long.
const DEBOUNCE_MS = 300;
const RETRY_MS = 3000;
const MAX_LISTED_NAMES = 12;

/** Send a POST request for which the cluster may watch the services. */
export const postAndWatch = (path, body) => request(path, { method: "POST", body, timeoutMs: TIMEOUT_MS });

/**
 * Have the cluster plan a ChaosSuite whenever it changes, and whenever `latestWatch` does.
 *
 * - `plan` is the latest plan, and `plannedDocument` its document. Both stay while a later document is invalid.
 * - `problems` lists the invalid fields, and `failure` is any other ApiError.
 * - `isCurrent` says that the cluster has answered for this very document.
 */
export function usePlan(document, latestWatch) {
  const [result, setResult] = useState({ problems: [] });
  const key = JSON.stringify(document);
  useEffect(() => {
    if (!document) return;
    let cancelled = false;
    const fetchPlan = async () => {
      try {
        const plan = await postAndWatch("/suite-plans", { document });
        if (!cancelled) setResult({ key, plan, plannedDocument: document, problems: [] });
      } catch (error) {
        if (cancelled) return;
        const problems = error.details?.problems ?? [];
        setResult((earlier) => ({ ...earlier, key, problems, failure: problems.length ? undefined : error }));
        if (!error.status || error.status >= 500) timer = setTimeout(fetchPlan, RETRY_MS);
      }
    };
    let timer = setTimeout(fetchPlan, result.key ? DEBOUNCE_MS : 0);
    return () => {
      cancelled = true;
      clearTimeout(timer);
    };
  }, [key, latestWatch]);
  return { ...result, isCurrent: result.key === key };
}

/** Return whether the result of `usePlan` says that its document can be saved or run. */
export const isRunnable = ({ isCurrent, problems, failure, plan }) =>
  isCurrent && !problems.length && !failure && !plan.refusal;

/** Return the reason why the cells of a plan cannot run, in the form of a problem, or null. */
export const refusalOf = (plan) => (plan?.refusal ? { message: plan.refusal.error, hint: plan.refusal.hint } : null);

/** A box for each side effect. */
export const ConsentBoxes = ({ allowed, onToggle }) =>
  Object.entries(CONSENTS).map(([name, [label, consequence]]) => (
    <label key={name} class="choice">
      <input type="checkbox" name={name} checked={allowed.includes(name)} onChange={() => onToggle(name)} />
      <span>
        {label}. <span class="soft">{consequence}</span>
      </span>
    </label>
  ));

/** A button that watches the services. `perform` receives the number of seconds that the user has chosen. */
export function WatchForm({ perform, isPrimary, children }) {
  const [seconds, setSeconds] = useState(DEFAULT_WATCH_SECONDS);
  return (
    <ActionForm class="inline">
      <label>
        Seconds to watch; more find rarer calls
        <NumberInput name="seconds" required limits={WATCH_LIMITS} value={seconds} onChange={setSeconds} />
      </label>
      <ActionButton
        type="submit"
        class={isPrimary ? "primary" : ""}
        busyLabel="Watching…"
        perform={() => perform(seconds)}
      >
        {children}
      </ActionButton>
    </ActionForm>
  );
}

/** Say in sentences what the user accepts with a document and its plan. */
export function describeEffects(plan, document) {
  const positions = plan.cells.flatMap((cell) => cell.position ?? []);
  const listNames = (names) => formatNames([...new Set(names)], MAX_LISTED_NAMES);
  const services = listNames(positions.map((position) => position.service));
  const restarted = listNames(
    positions.filter(({ fault }) => fault === "restart").map(({ service, dependency }) => dependency ?? service),
  );
  const allowed = consentsOf(document).map((name) =>
    (CONSENTS[name]?.[0] ?? camelCaseToWords(name)).replace(/^./, (letter) => letter.toLowerCase()),
  );
  return [
    `${formatCount(plan.cells.length, "experiment")} will give faults${services && ` to ${services}`}, in ${formatEstimate(plan.estimatedSeconds)}.`,
    plan.runsPerPass > 1 && `With this window, it takes ${formatCount(plan.runsPerPass, "run")} to test them all.`,
    "Real requests will fail, and a weak service may need a restart.",
    allowed.length && `You allow raftchaos to ${allowed.join("; ")}.`,
    restarted && `It restarts ${restarted}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

function describeOmission({ reason, event }) {
  const words = LEFT_OUT_REASONS[reason] ?? camelCaseToWords(reason);
  return event ? `not “${event}”, because ${words}` : words;
}

/** The services and events that a plan leaves out. `isInScope` selects among them. */
export function LeftOut({ plan, isInScope = () => true, isOpen }) {
  const omissions = [...plan.leftOutServices, ...plan.leftOutEvents].filter(isInScope);
  const entries = [
    ...[...Map.groupBy(omissions, describePart)].map(([part, group]) => [part, group.map(describeOmission).join("; ")]),
    ...plan.excludedExperiments.map((name) => [name, "this handwritten experiment is excluded"]),
  ];
  if (!entries.length) return null;
  return (
    <details open={isOpen}>
      <summary>What is left out, and why</summary>
      <Paged items={entries} pageSize={50}>
        {(shown) => (
          <ul>
            {shown.map(([subject, reasons], index) => (
              <li key={index}>
                <strong>{subject}:</strong> <TextWithCode text={reasons} />
              </li>
            ))}
          </ul>
        )}
      </Paged>
    </details>
  );
}
