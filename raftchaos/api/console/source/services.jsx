// The services page: the suites, which service calls which, and the results of experiments.
import { useEffect, useState } from "preact/hooks";
import { encodePath, request } from "./api.js";
import { ActionButton, Card, Loading, PageTitle, Table } from "./components.jsx";
import { PEER, useQuery } from "./live.js";
import { MatrixResults, describePart, resultsOutsideSuites } from "./matrix.jsx";
import { CallTest } from "./call-test.jsx";
import { suiteAddress } from "./route.js";
import { SavedSuite } from "./saved-suite.jsx";
import { LinkBadge, REMARKS, ServiceGraph, clientOf } from "./service-graph.jsx";
import { useHasRole } from "./session.js";
import { SuiteEditor } from "./suite-editor.jsx";
import { SuiteRun } from "./suite-run.jsx";
import { Suites } from "./suites.jsx";

// A larger graph is unreadable. The table has all links.
const MAX_DRAWN_LINKS = 150;

const GAPS = {
  hiddenUsers: (details) => `processes of ${details || "other users"} could not be inspected`,
  noTracing: (details) => `short connections may be missing or lack their service: ${details}`,
  truncated: (details) => `there were too many ${details || "connections"} to record them all`,
  unnamedContainers: (details) => `containers are shown by their ID: ${details}`,
};

const locationOf = (link) => REMARKS[link.dependencyKind] ?? link.dependencyNodes?.join(", ") ?? "–";

function renderTestLink({ service, dependency, proxy, isUnseen }, systemPrograms, suites) {
  // The calls that pass a proxy of raftchaos get their faults there.
  if (proxy) return <a href="#/faults">Add a fault to the proxy {proxy}</a>;
  if (!service || systemPrograms.includes(service)) return "–";
  // A test of its own would lack the suite's settings, and replace its results.
  const suite = suites.find(({ services }) => services.includes(service));
  if (suite) return <a href={suiteAddress(suite.name)}>In the suite {suite.name}</a>;
  if (isUnseen) return "–";
  return (
    <a
      class="short"
      href={encodePath`#/services/test/${service}/${dependency}`}
      aria-label={`Test this call: ${service} to ${dependency}`}
    >
      Test this call
    </a>
  );
}

/** Return the calls of a map with their results, followed by the tested ones that no node has seen this time. */
function withResults(seenLinks, results) {
  const resultsByName = new Map(results.map((result) => [describePart(result), result]));
  const seenNames = new Set(seenLinks.map(describePart));
  // A broken service may have stopped calling.
  const unseen = results.filter((result) => result.dependency && !seenNames.has(describePart(result)));
  return [
    ...seenLinks.map((link) => ({ ...link, result: resultsByName.get(describePart(link)) })),
    ...unseen.map((result) => ({ service: result.service, dependency: result.dependency, result, isUnseen: true })),
  ];
}

function ServiceMap({ map, cells, watchButton }) {
  const { data, problem } = useQuery("/suites");
  if (!data) return <Loading problem={problem} />;
  const { suites, links: suiteLinks = [] } = data;
  const links = withResults(map.links, [...suiteLinks, ...resultsOutsideSuites(cells, suiteLinks)]);
  const hasFailed = (link) => link.result?.status === "failed";
  const drawnLinks = links.toSorted((a, b) => hasFailed(b) - hasFailed(a)).slice(0, MAX_DRAWN_LINKS);
  const omissions = [
    ...map.missingNodes.map((node) => `Could not see the node ${node.name}: ${node.reason}.`),
    ...map.nodes.flatMap((node) =>
      node.gaps.map((gap) => `On ${node.name}, ${GAPS[gap.kind](gap.details.join(", "))}.`),
    ),
  ];
  return (
    <>
      <Card title="Map" aside={watchButton}>
        {links.length > 0 && <ServiceGraph links={drawnLinks} />}
        {links.length > MAX_DRAWN_LINKS && <p>The map shows only {MAX_DRAWN_LINKS} of the calls.</p>}
        <p>
          Watched TCP for {map.watchedSeconds} s. To find rarer calls, run <code>raftchaos discover --seconds 60</code>.
        </p>
        {omissions.map((text) => (
          <p key={text}>{text}</p>
        ))}
      </Card>
      <Card title="Calls">
        <Table
          label="Calls between services"
          rows={links}
          pageSize={MAX_DRAWN_LINKS}
          rowKey={(link) => `${link.service} ${link.dependency} ${link.dependencyKind} ${link.port}`}
          emptyMessage="No connections were seen."
          columns={[
            ["Service", clientOf],
            ["On", (link) => link.nodes?.join(", ") ?? "not seen now"],
            ["Calls", (link) => link.dependency],
            ["At", locationOf],
            ["Tests", ({ result }) => (result ? <LinkBadge result={result} /> : "–")],
            ["Port", (link) => link.port ?? "–"],
            ["Likely protocol", (link) => link.protocol ?? "–"],
            ["Open connections", (link) => link.openConnections ?? "–"],
            ["New connections", (link) => link.newConnections ?? "–"],
            ["Actions", (link) => renderTestLink(link, map.systemPrograms ?? [], suites)],
          ]}
        />
      </Card>
    </>
  );
}

/** The pages below `#/services`: `new`, `suites/NAME`, `suites/NAME/edit`, `runs/ID` and `test/SERVICE/DEPENDENCY`. */
export function ServicesDetail({ segments: [kind, name, detail], status }) {
  if (kind === "runs" && name) return <SuiteRun id={name} status={status} />;
  if (kind === "test" && detail) return <CallTest call={{ service: name, dependency: detail }} />;
  if (kind === "suites" && name)
    return detail === "edit" ? <SuiteEditor name={name} status={status} /> : <SavedSuite name={name} status={status} />;
  return kind === "new" ? <SuiteEditor name={null} status={status} /> : <Services />;
}

export function Services() {
  const isOperator = useHasRole("operator");
  const [map, setMap] = useState(null);
  const [problem, setProblem] = useState(null);
  const cells = useQuery("/matrix").data?.cells ?? [];
  // Every node works for a map, so this page does not refresh itself.
  const watch = () => request("/discovery").then(setMap);
  useEffect(() => {
    if (isOperator) watch().catch(setProblem);
  }, [isOperator]);
  const watchButton = (
    <ActionButton perform={watch} needs={PEER} busyLabel="Watching…">
      Watch again
    </ActionButton>
  );
  return (
    <>
      <PageTitle
        subtitle="Who calls whom, and what happens when a call fails."
        actions={
          isOperator && (
            <a class="button primary" href="#/services/new">
              New suite
            </a>
          )
        }
      >
        Services
      </PageTitle>
      <Suites />
      {!isOperator && <p class="none">Discovering services requires the role operator.</p>}
      {isOperator && map && <ServiceMap map={map} cells={cells} watchButton={watchButton} />}
      {isOperator && !map && (
        <Card title="Map" aside={problem && watchButton}>
          <Loading problem={problem} />
        </Card>
      )}
      {cells.length > 0 && <MatrixResults cells={cells} />}
    </>
  );
}
