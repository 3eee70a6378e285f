// The page of a saved suite: its standing matrix, the links that it gives faults to, and its schedule.
import { downloadPage, encodePath } from "./api.js";
import { ActionButton, Card, Loading, PageTitle, Table, TextWithCode } from "./components.jsx";
import { formatDuration } from "./format.js";
import { PEER } from "./live.js";
import { Problems } from "./problems.jsx";
import { suiteRunAddress } from "./route.js";
import { renderSkips } from "./schedules.jsx";
import { useHasRole } from "./session.js";
import { belongsToResource } from "./suite-document.js";
import { Counts, Results, Trend, describeProgress, isWeaker, useCellsQuery } from "./suite-results.jsx";
import { SuiteActions, renderLastRun, renderSchedule } from "./suites.jsx";

export function SavedSuite({ name, status }) {
  const path = encodePath`/suites/${name}`;
  const { data: suite, problem } = useCellsQuery(path, (data) => data.experiments);
  const { data: standing, problem: matrixProblem } = useCellsQuery(
    `${path}/matrix`,
    (data) => data.matrix?.cells ?? [],
  );
  const isOperator = useHasRole("operator");
  if (!suite || problem?.status === 404)
    return (
      <>
        <PageTitle>Suite {name}</PageTitle>
        <Loading problem={problem} />
      </>
    );
  const matrix = standing?.matrix;
  const concernsSuite = ({ facts }) =>
    facts.kind === "brokenService"
      ? suite.links.some(({ service, dependency }) => [service, dependency].includes(facts.name))
      : facts.name === name && (facts.work ?? "suite") === "suite";
  const actions = (
    <>
      {isOperator && <SuiteActions suite={suite} />}
      {matrix && (
        <ActionButton needs={PEER} perform={() => downloadPage(`${path}/report`, name)}>
          Download the report
        </ActionButton>
      )}
    </>
  );
  return (
    <>
      <PageTitle subtitle={suite.description} actions={actions}>
        Suite {name}
      </PageTitle>
      <Problems problems={(status?.problems ?? []).filter(concernsSuite)} />
      {standing ? <Standing suite={suite} matrix={matrix} /> : <Loading problem={matrixProblem} />}
      <Facts suite={suite} />
      {matrix && <Results run={matrix} isEditable={isOperator} />}
      <Links links={suite.links} />
      {matrix && <Trend trend={matrix.summary.trend} />}
    </>
  );
}

function toneOfMatrix(counts, cells) {
  if (counts.failed) return "bad";
  const hasGaps = counts.couldNotTell || counts.notRun || counts.outdated || counts.gone || counts.untested;
  return hasGaps || !counts.passed || cells.some(isWeaker) ? "doubt" : "good";
}

/** The headline and the counts of the latest results, whichever runs gave them. `matrix` is null before the first run. */
function Standing({ suite, matrix }) {
  const { counts, cells, summary, progress } = matrix ?? { counts: suite.counts, cells: [] };
  let headline = "The suite has not run yet";
  if (matrix) headline = progress ? "The suite is running" : summary.headline;
  return (
    <div class={`verdict ${toneOfMatrix(counts, cells)}`}>
      <p role="status">
        <strong>
          <TextWithCode text={headline} />
        </strong>
        {progress && <a href={suiteRunAddress(matrix.id)}>{describeProgress(progress)}</a>}
      </p>
      <Counts counts={counts} cells={cells} />
    </div>
  );
}

function Facts({ suite }) {
  const facts = [
    ["Schedule", renderSchedule(suite)],
    ["Window", suite.windowSeconds ? formatDuration(suite.windowSeconds) : "–"],
    ["Skipped runs", renderSkips(suite.schedule?.firings ?? [])],
    ["Last run", renderLastRun(suite)],
    ["Edited in", belongsToResource(suite.name) ? "its ChaosSuite in Kubernetes" : "–"],
    ["Saved by", suite.savedBy || "–"],
  ];
  return (
    <Card>
      <dl class="facts">
        {facts
          .filter(([, value]) => value !== "–")
          .map(([label, value]) => (
            <div key={label}>
              <dt>{label}</dt>
              <dd>{value}</dd>
            </div>
          ))}
      </dl>
    </Card>
  );
}

const Links = ({ links }) => (
  <Card title="What gets faults">
    <Table
      label="Links that get faults"
      rows={[...Map.groupBy(links, (link) => link.service)]}
      pageSize={25}
      rowKey={([service]) => service}
      emptyMessage="Its experiments name no service."
      columns={[
        ["Service", ([service]) => service],
        ["Its calls to", ([, group]) => group.flatMap((link) => link.dependency ?? []).join(", ") || "–"],
        ["One instance", ([, group]) => (group.some((link) => !link.dependency) ? "is cut off" : "–")],
      ]}
    />
  </Card>
);
