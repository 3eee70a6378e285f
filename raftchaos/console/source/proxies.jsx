import { useRef, useState } from "preact/hooks";
import { ask, path, tell } from "./api.js";
import { useAnswer } from "./live.js";
import { Action, Card, Table, Title, Waiting } from "./parts.jsx";
import { useMay } from "./session.js";
import { few, many } from "./words.js";

/** The proxies of the peer that answers, with what flows through them, and the names of the others. */
export function Proxies() {
  const { data, problem } = useAnswer("/proxies", { seconds: 2 });
  const { data: all } = useAnswer("/nodes", { seconds: 10 });
  const admin = useMay("admin");
  const rates = useRates(data);
  const rate = ({ name }) => (rates[name] == null ? "…" : many(rates[name]));
  const others = all?.nodes.filter((node) => node.name !== data?.node && node.proxies.length) ?? [];
  const drop = (proxy) => (
    <Action
      does={() => ask(path`/proxies/${proxy.name}?node=${proxy.node}`, { method: "DELETE" })}
      sure={{ title: `Stop the proxy ${proxy.name}?`, text: "Its clients lose their connections.", yes: "Stop it" }}
    >
      Stop…
    </Action>
  );
  return (
    <>
      <Title about="Clients use a proxy in place of the service behind it, so that faults can be put between them.">
        Proxies
      </Title>
      <Card title={data ? `On ${data.node}` : "Here"}>
        {data ? (
          <Table
            label={`Proxies on ${data.node}`}
            keyOf={(proxy) => `${proxy.node} ${proxy.name}`} // a question about one is not about its namesake
            rows={data.proxies}
            none="This node has no proxies."
            columns={[
              ["Proxy", (proxy) => proxy.name],
              ["Clients use", (proxy) => <code>{proxy.listen}</code>],
              ["Service", (proxy) => (proxy.upstream ? <code>{proxy.upstream}</code> : "spare")],
              ["Requests a second", (proxy) => (problem ? "–" : rate(proxy))],
              ["Open connections", (proxy) => many(proxy.stats?.active)],
              [
                "Service not reached",
                (proxy) => (proxy.stats?.upstreamErrors ? many(proxy.stats.upstreamErrors) : "–"),
              ],
              ...(admin ? [["Actions", (proxy) => (proxy.partOf ? `part of ${proxy.partOf}` : drop(proxy))]] : []),
            ]}
          />
        ) : (
          <Waiting problem={problem} />
        )}
        {data?.proxies.flatMap((proxy) =>
          (proxy.problems ?? []).map((problem) => (
            <p role="alert" key={`${proxy.name} ${problem}`}>
              {proxy.name}: {problem}
            </p>
          )),
        )}
        {admin && data && <AddProxy node={data.node} />}
      </Card>
      {data?.operations?.length > 0 && (
        <Operations title={`Commands and queries on ${data.node}, since it started`} rows={data.operations} />
      )}
      {others.length > 0 && (
        <Card title={data ? "On other nodes" : "On each node"}>
          <Table
            label="Proxies on other nodes"
            keyOf={(node) => node.name}
            rows={others}
            columns={[
              ["Node", (node) => node.name],
              ["Proxies", (node) => few(node.proxies, 20)],
            ]}
          />
        </Card>
      )}
    </>
  );
}

const milliseconds = (value) => (value == null ? "–" : `${many(value)}\u00a0ms`);

/** What clients of databases and brokers sent, by name. */
export function Operations({ title, rows }) {
  return (
    <Card title={title}>
      <Table
        label={title}
        keyOf={(one) => `${one.proxy} ${one.name}`}
        rows={rows}
        columns={[
          ["Name", (one) => <code>{one.name}</code>],
          ["Proxy", (one) => one.proxy],
          ["Sent", (one) => many(one.requests)],
          ["Failed", (one) => (one.failed ? many(one.failed) : "–")],
          ["p50", (one) => milliseconds(one.p50)],
          ["p95", (one) => milliseconds(one.p95)],
        ]}
      />
    </Card>
  );
}

/** Requests a second of each proxy, from its counters in the last two answers of the same peer. */
function useRates(data) {
  const last = useRef(null);
  const rates = useRef({});
  if (data && last.current?.data !== data) {
    const now = Date.now();
    const known = last.current?.data.node === data.node ? last.current.data.proxies : [];
    const before = Object.fromEntries(known.map((one) => [one.name, one.stats?.requests]));
    const seconds = (now - last.current?.now) / 1000;
    rates.current = Object.fromEntries(
      data.proxies
        .filter((one) => one.stats?.requests >= before[one.name])
        .map((one) => [one.name, (one.stats.requests - before[one.name]) / seconds]),
    );
    last.current = { data, now };
  }
  return rates.current;
}

function AddProxy({ node }) {
  const [wanted, setWanted] = useState({ name: "", listen: "127.0.0.1:0", upstream: "", cluster: "" });
  const field = (name, words, example) => (
    <label>
      {words}
      <input
        name={name}
        required={name !== "cluster"}
        placeholder={example}
        value={wanted[name]}
        onInput={(event) => setWanted({ ...wanted, [name]: event.target.value })}
      />
    </label>
  );
  return (
    <details>
      <summary>Add a proxy on {node}</summary>
      <form class="inline" onSubmit={(event) => event.preventDefault()}>
        {field("name", "Name", "payments")}
        {field("listen", "Clients use", "127.0.0.1:0")}
        {field("upstream", "Service", "127.0.0.1:9001")}
        {field("cluster", "Ports for its cluster, if any", "127.0.0.1:19093-19100")}
        <Action
          class="primary"
          disabled={!(wanted.name && wanted.listen && wanted.upstream)}
          does={() => tell(path`/proxies?node=${node}`, wanted)}
        >
          Add
        </Action>
      </form>
    </details>
  );
}
