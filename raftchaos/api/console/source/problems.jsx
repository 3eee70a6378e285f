// What would otherwise go unnoticed: work that has stopped, services that stay broken, and owners whose token has expired.
import { encodePath, post } from "./api.js";
import { ActionButton, ApiMessage, Card, Paged, RelativeTime } from "./components.jsx";
import { useQuery } from "./live.js";
import { suiteAddress, suiteRunAddress } from "./route.js";
import { useHasRole } from "./session.js";

const PROBLEMS_PER_PAGE = 5;

function workAddress(kind, name) {
  if (kind === "suite") return suiteAddress(name);
  return kind === "schedule" ? "#/schedules" : "#/objectives";
}

/** Return the address and the label of the page that says more about a problem. */
function linkOf({ kind, name, task, run, stuckRun, work = "suite" }) {
  if (kind === "brokenService") return [encodePath`#/tasks/${task}`, "Open the experiment"];
  if (run ?? stuckRun) return [suiteRunAddress(run ?? stuckRun), "Open the run"];
  return [workAddress(work, name), `Open the ${work}`];
}

/** The `problems` of the status, if there are any. */
export function Problems({ problems }) {
  const isOperator = useHasRole("operator");
  const renderProblem = ({ facts, summary, remedy }) => {
    const [address, label] = linkOf(facts);
    const isBroken = facts.kind === "brokenService";
    return (
      <li key={summary} class={`insight ${isBroken ? "bad" : "doubt"}`}>
        <strong>
          <ApiMessage text={summary} />
        </strong>
        <p>
          <ApiMessage text={remedy} />
        </p>
        <div class="actions">
          {address !== location.hash && (
            <a class="button" href={address}>
              {label}
            </a>
          )}
          {isBroken && isOperator && <RepairButton service={facts.name} />}
        </div>
      </li>
    );
  };
  if (!problems.length) return null;
  return (
    <Card title="Needs attention" class="attention">
      <Paged items={problems} pageSize={PROBLEMS_PER_PAGE}>
        {(shown) => <ul>{shown.map(renderProblem)}</ul>}
      </Paged>
    </Card>
  );
}

function RepairButton({ service }) {
  const confirmation = {
    title: `Does ${service} work again?`,
    text: "It then no longer counts as broken, and can get faults again.",
    confirmLabel: "It works",
  };
  return (
    <ActionButton confirmation={confirmation} perform={() => post("/repairs", { service })}>
      It is repaired…
    </ActionButton>
  );
}

/** The expired tokens in whose name something still runs. Only an admin may list tokens. */
export function ExpiredTokens() {
  const { data } = useQuery(useHasRole("admin") && "/tokens", { seconds: 60, events: false });
  const tokens = data?.tokens.filter((token) => token.expired && token.owns?.length) ?? [];
  if (!tokens.length) return null;
  return (
    <Card title="Expired tokens that own something" class="expired-tokens">
      <ul>
        {tokens.map(({ id, name, expiresMs, owns }) => (
          <li key={id} class="insight doubt">
            The token <strong>{name}</strong> has expired (<RelativeTime ms={expiresMs} />
            ). It owns{" "}
            {owns.map((work, index) => (
              <span key={`${work.kind} ${work.name}`}>
                {index > 0 && ", "}the {work.kind} <a href={workAddress(work.kind, work.name)}>{work.name}</a>
              </span>
            ))}
            .
          </li>
        ))}
      </ul>
      <p class="soft hint">
        That work continues, and revoking the token suspends it. Whoever saves it again becomes its owner.
      </p>
    </Card>
  );
}
