// The analytics page: what one node has found, and the decomposition and forecast of one of its metrics.
import { useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { PageTitle } from "./components.jsx";
import { Anomalies, Health, Insights, useFindings } from "./findings.jsx";
import { compareNames, formatMetric } from "./format.js";
import { useQuery } from "./live.js";
import { Dropdown, EVERY_MINUTE, MetricCharts } from "./metric-charts.jsx";

// Unlike traffic, this is recorded at every node.
const DEFAULT_METRIC = "cpu_percent";

/** The page. `name` is empty, or `NODE/METRIC`. Without it, the page opens on what is in most trouble. */
export function Analytics({ name }) {
  const [linkedNode, ...linkedMetric] = name.split("/");
  const [chosenNode, setNode] = useState(linkedNode);
  const [chosenMetric, setMetric] = useState(linkedMetric.join("/"));
  // This is fetched only once, so that the page does not change its node while someone reads it.
  const { data: status } = useQuery("/status", { seconds: Infinity, events: false });
  const { data: cluster } = useQuery("/nodes");
  const node = chosenNode || (status?.warnings?.[0].node ?? status?.name);
  const { data: findings, problem: findingsProblem } = useFindings("insights", node);
  const metricInTrouble = findings?.insights.find((insight) => insight.status !== "ok")?.metric;
  const metric = chosenMetric || (metricInTrouble ?? DEFAULT_METRIC);
  // Charts make the peer fit models, so they wait until it is known which metric to show.
  const isMetricKnown = chosenMetric || findings || findingsProblem;
  const { data: recorded } = useQuery(node && encodePath`/analytics/metrics?node=${node}`, EVERY_MINUTE);
  const nodes = cluster?.nodes.map(({ name }) => name).toSorted(compareNames) ?? [];
  const labels = recorded?.labels;
  return (
    <>
      <PageTitle subtitle="Each peer analyzes what it has recorded: the traffic of its proxies, and its machine.">
        Analytics
      </PageTitle>
      <div class="inline choices">
        <Dropdown label="Node" value={node} options={nodes} onChange={setNode} />
      </div>
      {node && (
        <>
          <Insights node={node} labels={labels} />
          <div class="columns even">
            <Anomalies node={node} labels={labels} />
            <Health node={node} />
          </div>
          {isMetricKnown && (
            <MetricCharts
              node={node}
              metric={metric}
              insight={findings?.insights.find((insight) => insight.metric === metric)}
            >
              <Dropdown
                label="Metric"
                value={metric}
                options={recorded?.metrics ?? []}
                formatOption={(option) => formatMetric(option, labels)}
                onChange={setMetric}
              />
            </MetricCharts>
          )}
        </>
      )}
    </>
  );
}
