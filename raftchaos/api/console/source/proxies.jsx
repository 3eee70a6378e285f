// The proxies page: the responding peer's proxies with their traffic, and the names of the proxies on other nodes.
import { useRef } from "preact/hooks";
import { encodePath, post, request } from "./api.js";
import { useQuery } from "./live.js";
import { ActionButton, Card, Loading, PageTitle, Table } from "./components.jsx";
import { RequestForm } from "./request-form.jsx";
import { useHasRole } from "./session.js";
import { formatNames, formatNumber } from "./format.js";

export function Proxies() {
  const { data, problem } = useQuery("/proxies", { seconds: 2 });
  const { data: cluster } = useQuery("/nodes", { seconds: 10 });
  const isAdmin = useHasRole("admin");
  const rates = useRequestRates(data);
  const formatRate = ({ name }) => (rates[name] == null ? "…" : formatNumber(rates[name]));
  const otherNodes = cluster?.nodes.filter((node) => node.name !== data?.node && node.proxies.length) ?? [];
  const renderStopButton = (proxy) => (
    <ActionButton
      perform={() => request(encodePath`/proxies/${proxy.name}?node=${proxy.node}`, { method: "DELETE" })}
      confirmation={{
        title: `Stop the proxy ${proxy.name}?`,
        text: "Its clients lose their connections.",
        confirmLabel: "Stop it",
      }}
    >
      Stop…
    </ActionButton>
  );
  return (
    <>
      <PageTitle subtitle="Clients use a proxy in place of the service behind it, so that faults can be put between them.">
        Proxies
      </PageTitle>
      <Card title={data ? `On ${data.node}` : "Here"}>
        {data ? (
          <Table
            label={`Proxies on ${data.node}`}
            // The key includes the node, so that an open confirmation cannot carry over to another node's proxy of the
            // same name.
            rowKey={(proxy) => `${proxy.node} ${proxy.name}`}
            rows={data.proxies}
            emptyMessage="This node has no proxies."
            columns={[
              ["Proxy", (proxy) => proxy.name],
              ["Clients use", (proxy) => <code>{proxy.listen}</code>],
              ["Service", (proxy) => (proxy.upstream ? <code>{proxy.upstream}</code> : "spare")],
              ["Requests a second", (proxy) => (problem ? "–" : formatRate(proxy))],
              ["Open connections", (proxy) => formatNumber(proxy.stats?.active)],
              [
                "Service not reached",
                (proxy) => (proxy.stats?.upstreamErrors ? formatNumber(proxy.stats.upstreamErrors) : "–"),
              ],
              ...(isAdmin
                ? [["Actions", (proxy) => (proxy.partOf ? `part of ${proxy.partOf}` : renderStopButton(proxy))]]
                : []),
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
        {data?.proxies.flatMap((proxy) =>
          (proxy.problems ?? []).map((problem) => (
            <p role="alert" key={`${proxy.name} ${problem}`}>
              {proxy.name}: {problem}
            </p>
          )),
        )}
        {isAdmin && data && <AddProxy node={data.node} />}
      </Card>
      {data?.operations?.length > 0 && (
        <Operations title={`Commands and queries on ${data.node}, since it started`} rows={data.operations} />
      )}
      {otherNodes.length > 0 && (
        <Card title={data ? "On other nodes" : "On each node"}>
          <Table
            label="Proxies on other nodes"
            rowKey={(node) => node.name}
            rows={otherNodes}
            columns={[
              ["Node", (node) => node.name],
              ["Proxies", (node) => formatNames(node.proxies, 20)],
            ]}
          />
        </Card>
      )}
    </>
  );
}

const formatMilliseconds = (value) => (value == null ? "–" : `${formatNumber(value)}\u00a0ms`);

/** A table of the commands and queries that clients sent to databases and brokers. */
export function Operations({ title, rows }) {
  return (
    <Card title={title}>
      <Table
        label={title}
        rowKey={(operation) => `${operation.proxy} ${operation.name}`}
        rows={rows}
        columns={[
          ["Name", (operation) => <code>{operation.name}</code>],
          ["Proxy", (operation) => operation.proxy],
          ["Sent", (operation) => formatNumber(operation.requests)],
          ["Failed", (operation) => (operation.failed ? formatNumber(operation.failed) : "–")],
          ["p50", (operation) => formatMilliseconds(operation.p50)],
          ["p95", (operation) => formatMilliseconds(operation.p95)],
        ]}
      />
    </Card>
  );
}

/** Return the requests per second of each proxy, from its counters in the last two responses of the same peer. */
function useRequestRates(data) {
  const previous = useRef(null);
  const rates = useRef({});
  if (data && previous.current?.data !== data) {
    const now = Date.now();
    const previousProxies = previous.current?.data.node === data.node ? previous.current.data.proxies : [];
    const previousCounts = Object.fromEntries(previousProxies.map((proxy) => [proxy.name, proxy.stats?.requests]));
    const seconds = (now - previous.current?.atMs) / 1000;
    rates.current = Object.fromEntries(
      data.proxies
        .filter((proxy) => proxy.stats?.requests >= previousCounts[proxy.name])
        .map((proxy) => [proxy.name, (proxy.stats.requests - previousCounts[proxy.name]) / seconds]),
    );
    previous.current = { data, atMs: now };
  }
  return rates.current;
}

const PROXY_FIELDS = [
  { name: "name", label: "Name", placeholder: "payments", required: true },
  { name: "listen", label: "Clients use", initial: "127.0.0.1:0", placeholder: "127.0.0.1:0", required: true },
  { name: "upstream", label: "Service", placeholder: "127.0.0.1:9001", required: true },
  { name: "cluster", label: "Ports for its cluster, if any", placeholder: "127.0.0.1:19093-19100" },
];
// A conflict is about a name that is taken, and an error of the host about a port.
const FIELDS_BY_ERROR_CODE = { conflict: "name", "host-environment": "listen" };

const AddProxy = ({ node }) => (
  <details>
    <summary>Add a proxy on {node}</summary>
    <RequestForm
      fields={PROXY_FIELDS}
      perform={(values) => post(encodePath`/proxies?node=${node}`, values)}
      fieldOf={({ code, details }) => details?.field ?? FIELDS_BY_ERROR_CODE[code]}
    >
      Add
    </RequestForm>
  </details>
);
