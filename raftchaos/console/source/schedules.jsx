import { useState } from "preact/hooks";
import { ask, newId, path, tell } from "./api.js";
import { useAnswer } from "./live.js";
import { Action, Card, Moment, State, Table, Title, Waiting } from "./parts.jsx";
import { useMay } from "./session.js";
import { dateOf } from "./words.js";

/** What runs by itself, and when nothing may. */
export function Schedules() {
  const { data, problem } = useAnswer("/schedules");
  const may = useMay("operator");
  const last = ({ firings }) => {
    const one = firings.at(-1);
    if (!one) return "–";
    return one.task ? (
      <a href={path`#/tasks/${one.task}`}>
        <Moment ms={one.atMs} />
      </a>
    ) : (
      <>
        <Moment ms={one.atMs} />: {one.reason}
      </>
    );
  };
  const now = (one) => async () => {
    const { id } = await tell(path`/schedules/${one.name}/trigger`, { id: newId(one.name.slice(0, 60)) });
    location.hash = path`#/tasks/${id}`;
  };
  const deeds = (one) => (
    <span class="actions">
      <Action does={now(one)}>Run now</Action>
      {one.suspended ? (
        <Action does={() => tell(path`/schedules/${one.name}/resume`)}>Continue</Action>
      ) : (
        <Action does={() => tell(path`/schedules/${one.name}/suspend`)}>Suspend</Action>
      )}
      <Action
        does={() => ask(path`/schedules/${one.name}`, { method: "DELETE" })}
        sure={{
          title: `Forget the schedule ${one.name}?`,
          text: "Tasks that it has already started are not affected.",
          yes: "Forget it",
        }}
      >
        Forget…
      </Action>
    </span>
  );
  return (
    <>
      <Title about="Experiments that run automatically.">Schedules</Title>
      <Card>
        {data ? (
          <Table
            label="Schedules"
            keyOf={(one) => one.name}
            rows={data.schedules}
            none={
              <>
                No schedules. To add one, write <code class="short">schedule: "0 2 * * *"</code> in the spec of an
                experiment.
              </>
            }
            columns={[
              ["Schedule", (one) => one.name],
              [
                "When",
                (one) => (
                  <>
                    <code>{one.when}</code> <span class="soft">{one.timeZone}</span>
                  </>
                ),
              ],
              [
                "Next",
                (one) => (one.suspended ? <State of="paused">suspended</State> : <Moment ms={one.upcomingMs[0]} />),
              ],
              ["Last", last],
              ["Question", (one) => (one.description ? <span class="soft">{one.description}</span> : "–")],
              ...(may ? [["Actions", deeds]] : []),
            ]}
          />
        ) : (
          <Waiting problem={problem} />
        )}
      </Card>
      <Freezes />
    </>
  );
}

function Freezes() {
  const { data, problem } = useAnswer("/freezes");
  const may = useMay("operator");
  const drop = (one) => <Action does={() => ask(path`/freezes/${one.id}`, { method: "DELETE" })}>End it</Action>;
  return (
    <Card title="Freezes: times without experiments">
      {data ? (
        <Table
          label="Freezes"
          keyOf={(one) => one.id}
          rows={data.freezes}
          none="No freezes."
          columns={[
            ["From", (one) => dateOf(one.fromMs)],
            ["Until", (one) => dateOf(one.toMs)],
            ["Why", (one) => one.reason || "–"],
            ...(may ? [["Actions", drop]] : []),
          ]}
        />
      ) : (
        <Waiting problem={problem} />
      )}
      {may && <AddFreeze />}
    </Card>
  );
}

function AddFreeze() {
  const [wanted, setWanted] = useState({ from: "", to: "", reason: "" });
  const field = (name, words, type) => (
    <label>
      {words}
      <input
        type={type}
        name={name}
        value={wanted[name]}
        onInput={(event) => setWanted({ ...wanted, [name]: event.target.value })}
      />
    </label>
  );
  const freeze = () =>
    tell("/freezes", {
      fromMs: Date.parse(wanted.from),
      toMs: Date.parse(wanted.to),
      reason: wanted.reason,
      id: newId("freeze"),
    });
  return (
    <details>
      <summary>Add a freeze</summary>
      <form class="inline" onSubmit={(event) => event.preventDefault()}>
        {field("from", "From", "datetime-local")}
        {field("to", "Until", "datetime-local")}
        {field("reason", "Why", "text")}
        <Action class="primary" disabled={!wanted.from || !wanted.to} does={freeze}>
          Keep it free
        </Action>
      </form>
    </details>
  );
}
