import { useContext } from "preact/hooks";
import { ask, path, tell } from "./api.js";
import { Reach, useAnswer } from "./live.js";
import { Action, Card, State, Table, Title, Waiting } from "./parts.jsx";
import { useHealthScores } from "./peers.js";
import { useMay } from "./session.js";
import { byName, count, few } from "./words.js";

/** All members of the cluster. */
export function Nodes() {
  const { data, problem } = useAnswer("/nodes", { seconds: 5 });
  const scores = useHealthScores(data?.nodes);
  const { pastMs } = useContext(Reach); // runs end by themselves
  const [operator, admin] = [useMay("operator"), useMay("admin")];
  const releases = new Set(data?.nodes.map((node) => node.version)).size; // one is told at the bottom of the page
  const score = (node) => (scores[node.name] == null ? "–" : Math.round(scores[node.name]));
  const state = (node) => (node.status === "active" && !node.reachable ? "unreachable" : node.status);
  const labels = (node) =>
    Object.entries(node.labels).map(([name, value]) => (
      <span class="label" key={name}>
        {name}={value}
      </span>
    ));
  const deeds = (node) => (
    <span class="actions">
      {operator &&
        (node.drained ? (
          <Action does={() => tell(path`/nodes/${node.name}/undrain`)}>Allow runs</Action>
        ) : (
          <Action does={() => tell(path`/nodes/${node.name}/drain`)} title="It gets no new runs">
            Drain
          </Action>
        ))}
      {admin && node.role === "observer" && (
        <Action does={() => tell(path`/nodes/${node.name}/promote`)}>Make a voter</Action>
      )}
      {admin && (
        <Action
          does={() => ask(path`/nodes/${node.name}`, { method: "DELETE" })}
          sure={{
            title: `Remove ${node.name} from the cluster?`,
            text: "Its peer shuts down. It can rejoin only as a new node.",
            yes: "Remove",
          }}
        >
          Remove…
        </Action>
      )}
    </span>
  );
  return (
    <>
      <Title about={data && count(data.nodes.length, "node")}>Nodes</Title>
      <Card>
        {data ? (
          <Table
            label="Nodes"
            keyOf={(node) => node.name}
            rows={data.nodes.toSorted((one, other) => byName(one.name, other.name))}
            none="No nodes."
            columns={[
              [
                "Node",
                (node) => (
                  <>
                    {node.name} {node.leader && <State of="running">leader</State>}
                  </>
                ),
              ],
              [
                "State",
                (node) => (
                  <>
                    <State of={state(node) === "active" ? "ok" : state(node)}>{state(node)}</State>{" "}
                    {node.drained && <State of="paused">drained</State>}
                  </>
                ),
              ],
              ["Health", score],
              ["Role", (node) => node.role || "not a member"],
              ["Labels", (node) => (Object.keys(node.labels).length ? labels(node) : "–")],
              ["Environment", (node) => node.environment || "–"],
              ["Proxies", (node) => few(node.proxies) || "–"],
              ["Runs", (node) => (!pastMs && node.liveRuns.length) || "–"],
              ["Release", (node) => (releases > 1 ? node.version : "–")],
              ...(operator ? [["Actions", deeds]] : []),
            ]}
          />
        ) : (
          <Waiting problem={problem} />
        )}
      </Card>
    </>
  );
}
