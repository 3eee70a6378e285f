// The map of services as a layered graph, which fits the width of its card.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { describePart } from "./matrix.jsx";

// The sizes of the graph, in pixels. A column is a box and the gap beside it.
const MAX_COLUMN_WIDTH = 270;
const MIN_COLUMN_WIDTH = 150;
const GAP_SHARE = 0.25;
const BOX_HEIGHT = 46;
const ROW_GAP = 22;
const CHARACTER_WIDTH = 8.3;

// The tone and the words of each `status` of a link.
const LINK_STATUSES = {
  failed: ["bad", "failed"],
  weaker: ["doubt", "became weaker"],
  accepted: ["live accepted", "failed as accepted"],
  partlyTested: ["doubt partly", "partly tested"],
  untested: ["calm untested", "not tested"],
  gone: ["calm untested", "gone"],
  passed: ["good", "passed"],
};
const styleOf = (result) => LINK_STATUSES[result?.status] ?? LINK_STATUSES.untested;

function describeResult(result) {
  const [, words] = styleOf(result);
  return ["failed", "passed"].includes(result?.status) ? `${result[result.status]} of ${result.total} ${words}` : words;
}

/** The result of a link, which is one of the API's `links`. */
export const LinkBadge = ({ result }) => <span class={`state ${styleOf(result)[0]}`}>{describeResult(result)}</span>;

export const REMARKS = { external: "outside", unidentified: "unknown program", notListening: "nothing listens" };
export const clientOf = (link) => link.service ?? "(unknown)";

/** Shorten a text in the middle, because the names of related services often differ only at their end. */
function shorten(text, width) {
  const length = Math.floor(width / CHARACTER_WIDTH);
  if (text.length <= length) return text;
  const half = Math.floor((length - 1) / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`;
}

/** Return a ref for an element, and the element's current width in pixels. */
function useWidth() {
  const ref = useRef(null);
  const [width, setWidth] = useState(Infinity);
  useLayoutEffect(() => {
    // The width changes the height of the graph, which must not happen while the observers are being notified.
    const observer = new ResizeObserver(([entry]) => requestAnimationFrame(() => setWidth(entry.contentRect.width)));
    observer.observe(ref.current);
    return () => observer.disconnect();
  }, []);
  return [ref, width];
}

/** Return a box for each end of the links, with the boxes that it calls. */
function buildGraph(links) {
  const boxes = new Map();
  const boxFor = (name, locations = []) => {
    if (!boxes.has(name))
      boxes.set(name, { name, locations: new Set(), callees: new Set(), results: new Map(), column: 0 });
    for (const location of locations) boxes.get(name).locations.add(location);
    return boxes.get(name);
  };
  for (const link of links) {
    const remark = REMARKS[link.dependencyKind];
    const client = boxFor(clientOf(link), link.nodes);
    const server = boxFor(link.dependency, remark ? [remark] : link.dependencyNodes);
    server.isAddress = Boolean(remark);
    client.callees.add(server);
    client.results.set(server, link.result);
  }
  return [...boxes.values()];
}

/**
 * Place each box to the right of its callers (longest-path layering). A call that closes a cycle points back.
 * Returns the widths of a box and a gap, which shrink towards `availableWidth` as long as names stay readable.
 */
function placeBoxes(boxes, availableWidth) {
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
  const columnCount = Math.max(...boxes.map((box) => box.column)) + 1;
  const columnWidth = Math.min(Math.max(availableWidth / columnCount, MIN_COLUMN_WIDTH), MAX_COLUMN_WIDTH);
  const columnGap = GAP_SHARE * columnWidth;
  const boxWidth = columnWidth - columnGap;
  const rowCounts = [];
  for (const box of boxes) {
    const row = rowCounts[box.column] ?? 0;
    rowCounts[box.column] = row + 1;
    box.x = columnGap / 2 + box.column * (boxWidth + columnGap);
    box.y = ROW_GAP + row * (BOX_HEIGHT + ROW_GAP);
  }
  return { boxWidth, columnGap };
}

/** Return the SVG path of a call. Unless it leads to the next column, it runs between the rows, past other boxes. */
function arrowPath(from, to, { boxWidth, columnGap }) {
  const startX = from.x + boxWidth;
  const startY = from.y + BOX_HEIGHT / 2;
  const endY = to.y + BOX_HEIGHT / 2;
  const leavingX = startX + columnGap / 2;
  const enteringX = to.x - columnGap / 2;
  const enterFrom = (y) => `C${enteringX},${y} ${enteringX},${endY} ${to.x},${endY}`;
  if (to.column === from.column + 1) return `M${startX},${startY} ${enterFrom(startY)}`;
  const laneY = from.y - ROW_GAP / 2;
  const inset = to.column > from.column ? columnGap : 0;
  const leave = `C${leavingX},${startY} ${leavingX},${laneY} ${startX + inset},${laneY}`;
  return `M${startX},${startY} ${leave} H${to.x - inset} ${enterFrom(laneY)}`;
}

/** The map and its legend. Each of the `links` may have a `result`, and what discovery says about it. */
export function ServiceGraph({ links }) {
  const styles = Object.values(LINK_STATUSES).filter((style) => links.some((link) => styleOf(link.result) === style));
  return (
    <>
      <Graph links={links} />
      <ul class="link-legend" aria-label="What the arrows mean">
        {styles.map(([tone, words]) => (
          <li key={words}>
            <svg width="28" height="8" aria-hidden="true">
              <path d="M0,4 H28" class={tone} />
            </svg>{" "}
            {words}
          </li>
        ))}
      </ul>
    </>
  );
}

function Graph({ links }) {
  const boxes = buildGraph(links);
  const [containerRef, availableWidth] = useWidth();
  const { boxWidth, columnGap } = placeBoxes(boxes, availableWidth);
  const width = Math.max(...boxes.map((box) => box.x)) + boxWidth + columnGap / 2;
  const height = Math.max(...boxes.map((box) => box.y)) + BOX_HEIGHT + ROW_GAP;
  return (
    <div
      ref={containerRef}
      class="service-graph"
      role="img"
      aria-label="A map of the calls that the table on this page lists"
      tabIndex={0}
    >
      <svg width={width} viewBox={`0 0 ${width} ${height}`}>
        <marker
          id="arrowhead"
          markerUnits="userSpaceOnUse"
          markerWidth="9"
          markerHeight="9"
          refX="9"
          refY="4.5"
          orient="auto"
        >
          <polygon points="0,0 9,4.5 0,9" />
        </marker>
        {boxes.map((box) => (
          <g key={box.name} class={box.isAddress ? "address" : ""}>
            <title>{box.name}</title>
            {[...box.callees].map((callee) => (
              <path
                key={callee.name}
                d={arrowPath(box, callee, { boxWidth, columnGap })}
                class={styleOf(box.results.get(callee))[0]}
                marker-end="url(#arrowhead)"
              >
                <title>{`${describePart({ service: box.name, dependency: callee.name })}: ${describeResult(box.results.get(callee))}`}</title>
              </path>
            ))}
            <rect x={box.x} y={box.y} width={boxWidth} height={BOX_HEIGHT} rx="6" />
            <text x={box.x + boxWidth / 2} y={box.y + BOX_HEIGHT / 2} dy={box.locations.size ? "-0.2em" : "0.35em"}>
              {shorten(box.name, boxWidth)}
            </text>
            <text x={box.x + boxWidth / 2} y={box.y + BOX_HEIGHT / 2} dy="1.1em" class="location">
              {shorten([...box.locations].sort().join(", "), boxWidth)}
            </text>
          </g>
        ))}
      </svg>
    </div>
  );
}
