// The nodes page: all members of the cluster, with actions to drain, promote and remove them.
import { useContext } from "preact/hooks";
import { encodePath, post, request } from "./api.js";
import { Connectivity, useQuery } from "./live.js";
import { ActionButton, Card, Loading, PageTitle, StateBadge, Table } from "./components.jsx";
import { nodeState, useClusterStatus, withoutSilentPeer } from "./peers.js";
import { useHasRole } from "./session.js";
import { compareNames, formatCount, formatNames } from "./format.js";

export function Nodes({ status }) {
  const { data, problem } = useQuery("/nodes", { seconds: 5 });
  const { data: clusterStatus } = useClusterStatus(status);
  const scores = new Map(Object.entries(clusterStatus?.healthScores ?? {}));
  const reportAges = Object.values(clusterStatus?.reportAges ?? {});
  const ageNote = reportAges.length ? `, whose reports are at most ${Math.round(Math.max(...reportAges))} s old` : "";
  // Stale data does not show runs, because they may have ended by now.
  const { staleSinceMs, silentPeer } = useContext(Connectivity);
  const isOperator = useHasRole("operator");
  const isAdmin = useHasRole("admin");
  // If all nodes have the same version, the footer already shows it.
  const versionCount = new Set(data?.nodes.map((node) => node.version)).size;
  const healthOf = (node) => (scores.has(node.name) ? Math.round(scores.get(node.name)) : "–");
  const stateOf = (node) => nodeState(node, clusterStatus);
  const renderLabels = (node) =>
    Object.entries(node.labels).map(([name, value]) => (
      <span class="label" key={name}>
        {name}={value}
      </span>
    ));
  const renderActions = (node) => (
    <span class="actions">
      {isOperator &&
        (node.drained ? (
          <ActionButton perform={() => post(encodePath`/nodes/${node.name}/uncordon`)}>Allow runs</ActionButton>
        ) : (
          <ActionButton perform={() => post(encodePath`/nodes/${node.name}/drain`)} title="It gets no new runs">
            Drain
          </ActionButton>
        ))}
      {isAdmin && node.role === "observer" && (
        <ActionButton perform={() => post(encodePath`/nodes/${node.name}/promote`)}>Make a voter</ActionButton>
      )}
      {isAdmin && (
        <ActionButton
          perform={() => request(encodePath`/nodes/${node.name}`, { method: "DELETE" })}
          confirmation={{
            title: `Remove ${node.name} from the cluster?`,
            text: "Its peer shuts down. It can rejoin only as a new node.",
            confirmLabel: "Remove",
          }}
        >
          Remove…
        </ActionButton>
      )}
    </span>
  );
  return (
    <>
      <PageTitle subtitle={data && formatCount(data.nodes.length, "node") + ageNote}>Nodes</PageTitle>
      <Card>
        {data ? (
          <Table
            label="Nodes"
            rowKey={(node) => node.name}
            rows={data.nodes
              .map((node) => withoutSilentPeer(node, silentPeer))
              .toSorted((a, b) => compareNames(a.name, b.name))}
            emptyMessage="No nodes."
            columns={[
              [
                "Node",
                (node) => (
                  <>
                    {node.name} {node.leader && <StateBadge state="running">leader</StateBadge>}
                  </>
                ),
              ],
              [
                "State",
                (node) => (
                  <>
                    <StateBadge state={stateOf(node) === "active" ? "ok" : stateOf(node)}>{stateOf(node)}</StateBadge>{" "}
                    {node.drained && <StateBadge state="paused">drained</StateBadge>}
                  </>
                ),
              ],
              ["Health", healthOf],
              ["Role", (node) => node.role || "not a member"],
              ["Labels", (node) => (Object.keys(node.labels).length ? renderLabels(node) : "–")],
              ["Environment", (node) => node.environment || "–"],
              ["Proxies", (node) => formatNames(node.proxies) || "–"],
              ["Runs", (node) => (!staleSinceMs && node.liveRuns.length) || "–"],
              ["Release", (node) => (versionCount > 1 ? node.version : "–")],
              ...(isOperator ? [["Actions", renderActions]] : []),
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
    </>
  );
}
