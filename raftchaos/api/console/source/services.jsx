// The services page: which service calls which, as a layered graph and as a table, and the results of experiments.
import { useEffect, useState } from "preact/hooks";
import { request } from "./api.js";
import { ActionButton, Card, Loading, PageTitle, Table } from "./components.jsx";
import { PEER, useQuery } from "./live.js";
import { MatrixResults, summarizeCall } from "./matrix.jsx";
import { useHasRole } from "./session.js";

// The sizes of the graph, in pixels.
const BOX_WIDTH = 190;
const BOX_HEIGHT = 46;
const COLUMN_GAP = 80;
const ROW_GAP = 22;
const MAX_LABEL_LENGTH = 23;
// A larger graph is unreadable. The table has all links.
const MAX_DRAWN_LINKS = 150;

const REMARKS = { external: "outside", unidentified: "unknown program", notListening: "nothing listens" };
const GAPS = {
  hiddenUsers: (details) => `processes of ${details || "other users"} could not be inspected`,
  noTracing: (details) => `short connections may be missing or lack their service: ${details}`,
  truncated: (details) => `there were too many ${details || "connections"} to record them all`,
  unnamedContainers: (details) => `containers are shown by their ID: ${details}`,
};

const clientOf = (link) => link.service ?? "(unknown)";
const locationOf = (link) => REMARKS[link.dependencyKind] ?? link.dependencyNodes.join(", ");
const shorten = (text) => (text.length > MAX_LABEL_LENGTH ? `${text.slice(0, MAX_LABEL_LENGTH - 1)}…` : text);

/** Return a box for each end of the links, with the boxes that it calls. */
function buildGraph(links) {
  const boxes = new Map();
  const boxFor = (name, locations) => {
    if (!boxes.has(name)) boxes.set(name, { name, locations: new Set(), callees: new Set(), column: 0 });
    for (const location of locations) boxes.get(name).locations.add(location);
    return boxes.get(name);
  };
  for (const link of links) {
    const remark = REMARKS[link.dependencyKind];
    const client = boxFor(clientOf(link), link.nodes);
    const server = boxFor(link.dependency, remark ? [remark] : link.dependencyNodes);
    server.isAddress = Boolean(remark);
    client.callees.add(server);
  }
  return [...boxes.values()];
}

/** Place each box to the right of its callers (longest-path layering). A call that closes a cycle points back. */
function placeBoxes(boxes) {
  const visited = new Set();
  const callersFirst = [];
  const visit = (box) => {
    if (visited.has(box)) return;
    visited.add(box);
    box.callees.forEach(visit);
    callersFirst.unshift(box);
  };
  boxes.forEach(visit);
  callersFirst.forEach((box, position) => {
    for (const callee of box.callees)
      if (callersFirst.indexOf(callee) > position) callee.column = Math.max(callee.column, box.column + 1);
  });
  const rowCounts = [];
  for (const box of boxes) {
    const row = rowCounts[box.column] ?? 0;
    rowCounts[box.column] = row + 1;
    box.x = COLUMN_GAP / 2 + box.column * (BOX_WIDTH + COLUMN_GAP);
    box.y = ROW_GAP + row * (BOX_HEIGHT + ROW_GAP);
  }
}

/** Return the SVG path of a call. Unless it leads to the next column, it runs between the rows, past other boxes. */
function arrowPath(from, to) {
  const startX = from.x + BOX_WIDTH;
  const startY = from.y + BOX_HEIGHT / 2;
  const endY = to.y + BOX_HEIGHT / 2;
  const leavingX = startX + COLUMN_GAP / 2;
  const enteringX = to.x - COLUMN_GAP / 2;
  const enterFrom = (y) => `C${enteringX},${y} ${enteringX},${endY} ${to.x},${endY}`;
  if (to.column === from.column + 1) return `M${startX},${startY} ${enterFrom(startY)}`;
  const laneY = from.y - ROW_GAP / 2;
  const inset = to.column > from.column ? COLUMN_GAP : 0;
  const leave = `C${leavingX},${startY} ${leavingX},${laneY} ${startX + inset},${laneY}`;
  return `M${startX},${startY} ${leave} H${to.x - inset} ${enterFrom(laneY)}`;
}

function ServiceGraph({ links, cells }) {
  const boxes = buildGraph(links);
  placeBoxes(boxes);
  const width = Math.max(...boxes.map((box) => box.x)) + BOX_WIDTH + COLUMN_GAP / 2;
  const height = Math.max(...boxes.map((box) => box.y)) + BOX_HEIGHT + ROW_GAP;
  return (
    <div class="service-graph" role="img" aria-label="A map of the calls in the table below" tabIndex={0}>
      <svg width={width} height={height}>
        <marker id="arrowhead" markerWidth="6" markerHeight="6" refX="6" refY="3" orient="auto">
          <polygon points="0,0 6,3 0,6" />
        </marker>
        {boxes.map((box) => (
          <g key={box.name} class={box.isAddress ? "address" : ""}>
            <title>{box.name}</title>
            {[...box.callees].map((callee) => (
              <path
                key={callee.name}
                d={arrowPath(box, callee)}
                class={summarizeCall(cells, box.name, callee.name)?.tone}
                marker-end="url(#arrowhead)"
              />
            ))}
            <rect x={box.x} y={box.y} width={BOX_WIDTH} height={BOX_HEIGHT} rx="6" />
            <text x={box.x + BOX_WIDTH / 2} y={box.y + BOX_HEIGHT / 2} dy="-0.2em">
              {shorten(box.name)}
            </text>
            <text x={box.x + BOX_WIDTH / 2} y={box.y + BOX_HEIGHT / 2} dy="1.1em" class="location">
              {shorten([...box.locations].sort().join(", "))}
            </text>
          </g>
        ))}
      </svg>
    </div>
  );
}

function ServiceMap({ map, cells }) {
  const renderSummary = (link) => {
    const summary = summarizeCall(cells, link.service, link.dependency);
    return summary ? <span class={`state ${summary.tone}`}>{summary.text}</span> : "–";
  };
  const omissions = [
    ...map.missingNodes.map((node) => `Could not see the node ${node.name}: ${node.reason}.`),
    ...map.nodes.flatMap((node) =>
      node.gaps.map((gap) => `On ${node.name}, ${GAPS[gap.kind](gap.details.join(", "))}.`),
    ),
  ];
  return (
    <>
      <Card title="Map">
        {map.links.length > 0 && <ServiceGraph links={map.links.slice(0, MAX_DRAWN_LINKS)} cells={cells} />}
        {cells.length > 0 && <p>A thick red arrow has a failing experiment, and a green one has passed all.</p>}
        {map.links.length > MAX_DRAWN_LINKS && <p>The map shows only the first {MAX_DRAWN_LINKS} calls.</p>}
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
          rows={map.links}
          rowKey={(link) => `${link.service} ${link.dependency} ${link.dependencyKind} ${link.port}`}
          emptyMessage="No connections were seen."
          columns={[
            ["Service", clientOf],
            ["On", (link) => link.nodes.join(", ")],
            ["Calls", (link) => link.dependency],
            ["At", locationOf],
            ["Experiments", renderSummary],
            ["Port", (link) => link.port],
            ["Likely protocol", (link) => link.protocol ?? "–"],
            ["Open connections", (link) => link.openConnections],
            ["New connections", (link) => link.newConnections],
          ]}
        />
      </Card>
    </>
  );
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
  const watchButton = (map || problem) && (
    <ActionButton perform={watch} needs={PEER} busyLabel="Watching…">
      Watch again
    </ActionButton>
  );
  return (
    <>
      <PageTitle subtitle="Who calls whom, as the nodes see it within a few seconds." actions={watchButton}>
        Services
      </PageTitle>
      {!isOperator && <p class="none">Discovering services requires the role operator.</p>}
      {isOperator && (map ? <ServiceMap map={map} cells={cells} /> : <Loading problem={problem} />)}
      {cells.length > 0 && <MatrixResults cells={cells} />}
    </>
  );
}
