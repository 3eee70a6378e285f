// The analytics page: what one node has found, and the decomposition and forecast of one of its metrics.
import { encodePath } from "./api.js";
import { PageTitle } from "./components.jsx";
import { Anomalies, Health, Insights, useFindings } from "./findings.jsx";
import { compareNames, formatMetric, parseMetric } from "./format.js";
import { useQuery } from "./live.js";
import { Dropdown, EVERY_MINUTE, MetricCharts } from "./metric-charts.jsx";
import { replaceAddress } from "./route.js";

// Unlike traffic, this is recorded at every node.
const DEFAULT_METRIC = "cpu_percent";

const TRAFFIC_METRIC = /^(requests|errors|error_ratio|latency_p\d+|oldest_request_seconds)$/;
// The list of metrics begins with these groups.
const FIRST_GROUPS = ["Host", "All traffic", "By proxy", "By endpoint"];

/** Return the heading under which a metric is listed. */
function groupOf(metric) {
  if (metric === "total_events" || metric.startsWith("events.")) return "Events";
  const { dimension } = parseMetric(metric);
  if (dimension && dimension !== "mountpoint") return `By ${dimension}`;
  return TRAFFIC_METRIC.test(metric) ? "All traffic" : "Host";
}

/** Return a Map from each heading to its metrics. */
function groupMetrics(metrics) {
  const groups = Map.groupBy(metrics, groupOf);
  const firstGroups = FIRST_GROUPS.filter((heading) => groups.has(heading));
  return new Map([...firstGroups, ...groups.keys()].map((heading) => [heading, groups.get(heading)]));
}

/** The page. `name` is empty, `NODE` or `NODE/METRIC`. What it leaves open is that which is in most trouble. */
export function Analytics({ name }) {
  const [chosenNode, ...metricSegments] = name.split("/");
  const chosenMetric = metricSegments.join("/");
  // This is fetched only once, so that the page does not change its node while someone reads it.
  const { data: status } = useQuery("/status", { seconds: Infinity, events: false });
  const { data: cluster } = useQuery("/nodes");
  const node = chosenNode || (status?.warnings?.find(({ objective }) => !objective)?.node ?? status?.name);
  const { data: findings, problem: findingsProblem } = useFindings("insights", node);
  const metricInTrouble = findings?.insights.find((insight) => insight.status !== "ok")?.metric;
  const metric = chosenMetric || (metricInTrouble ?? DEFAULT_METRIC);
  // Charts make the peer fit models, so they wait until it is known which metric to show.
  const isMetricKnown = chosenMetric || findings || findingsProblem;
  const { data: recorded } = useQuery(node && encodePath`/analytics/metrics?node=${node}`, EVERY_MINUTE);
  const nodes = cluster?.nodes.map(({ name }) => name).toSorted(compareNames) ?? [];
  const labels = recorded?.labels;
  const choose = (node, metric) =>
    replaceAddress(metric ? encodePath`#/analytics/${node}/${metric}` : encodePath`#/analytics/${node}`);
  return (
    <>
      <PageTitle subtitle="Each peer analyzes what it has recorded: the traffic of its proxies, and its machine.">
        Analytics
      </PageTitle>
      <div class="inline choices">
        <Dropdown label="Node" value={node} options={nodes} onChange={(node) => choose(node, chosenMetric)} />
      </div>
      {node && (
        <>
          <Insights node={node} labels={labels} />
          <div class="columns even">
            <Anomalies node={node} labels={labels} />
            <Health node={node} labels={labels} />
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
                options={recorded?.metrics.filter((option) => !recorded.empty?.includes(option)) ?? []}
                formatOption={(option) => formatMetric(option, labels)}
                groupOptions={groupMetrics}
                onChange={(metric) => choose(node, metric)}
              />
            </MetricCharts>
          )}
        </>
      )}
    </>
  );
}
