// The part of the suite editor that has a box for each service and for each of its dependencies.
import { useState } from "preact/hooks";
import { ActionButton, Card, Paged, SearchInput, StateBadge, matchesSearch } from "./components.jsx";
import { formatEstimate, formatNames } from "./format.js";
import { compareEvents, describePart, eventLabel, eventOf } from "./matrix.jsx";
import { problemsAt, toggled, withList } from "./suite-document.js";
import { FieldProblems, UnknownNames } from "./suite-field.jsx";
import { withSkipped, withTested } from "./suite-parts.js";
import { LeftOut, WatchForm } from "./suite-plan.jsx";

const SERVICES_PER_PAGE = 20;
const MAX_SERVICES_WITHOUT_SEARCH = 8;
const STATE_LABELS = {
  untested: "untested",
  skipped: "skipped",
  skippedByRule: "skipped for all services",
  never: "never touched",
};

/** The card. `services` is the result of `listParts`, and `onWatch` receives a number of seconds. */
export function ServiceBoxes({ services, plan, system, problems, onEdit, onWatch, onAddUntested }) {
  const [search, setSearch] = useState("");
  const matching = services.filter(({ service, links }) =>
    matchesSearch(search, [service, ...links.map((link) => link.dependency)]),
  );
  const hitLinks = services.flatMap(({ links }) => links).filter((link) => link.cells.length);
  const linksByDependency = Map.groupBy(hitLinks, (link) => link.dependency);
  const renderService = (service) => (
    <Service
      key={service.service}
      service={service}
      callers={(linksByDependency.get(service.service) ?? []).map((link) => link.service)}
      system={system}
      problems={problemsAt(problems, "spec", "services", service.listedName ?? service.service)}
      onEdit={onEdit}
    />
  );
  return (
    <Card title="What gets faults">
      <p class="soft">
        System programs are known only by their names, so check that everything with a tick may get faults.
      </p>
      {plan?.untested.length > 0 && (
        <div class="notice actions untested">
          <p class="grow">
            <strong>Untested:</strong> {formatNames(plan.untested.map(describePart), 8)}. A run is incomplete until you
            add or skip {plan.untested.length > 1 ? "them" : "it"}.
          </p>
          <ActionButton perform={onAddUntested} busyLabel="Adding…">
            Add all
          </ActionButton>
        </div>
      )}
      <UnknownNames plan={plan} fields={["services", "dependencies"]} />
      {(services.length > MAX_SERVICES_WITHOUT_SEARCH || search) && (
        <div class="more">
          <SearchInput label="Find a service or a dependency" value={search} onChange={setSearch} />
        </div>
      )}
      <Paged items={matching} pageSize={SERVICES_PER_PAGE}>
        {(shown) => <ul class="services">{shown.map(renderService)}</ul>}
      </Paged>
      {plan && !matching.length && (
        <p class="none more">
          {search ? "Nothing matches." : "Nothing can be tested. Send requests to your service, and watch for longer."}
        </p>
      )}
      {plan && <LeftOut plan={plan} isOpen={!services.length} />}
      <WatchForm perform={onWatch}>Watch again</WatchForm>
    </Card>
  );
}

/** One service with its links. `callers` are the services whose experiments cut them off from it. */
function Service({ service, callers, system, problems, onEdit }) {
  const name = service.listedName ?? service.service;
  const isTested = service.state === "tested";
  const cells = [service, ...service.links].flatMap((part) => part.cells);
  const seconds = cells.reduce((sum, cell) => sum + cell.estimatedSeconds, 0);
  const protect = () => onEdit((document) => withList(document, ["spec", "never"], (names) => [...names, name]));
  const toggleOptional = (link) => () =>
    onEdit((document) =>
      withList(document, ["spec", "services", name, "optional"], (names) => toggled(names, link.listedName)),
    );
  return (
    <li>
      <div class="row">
        <PartBox service={service} system={system} onEdit={onEdit} />
        {isTested && seconds > 0 && <span class="option">{formatEstimate(seconds)}</span>}
      </div>
      <FieldProblems problems={problems} />
      {isTested && service.cells.length > 0 && <p class="about">One instance: {listEvents(service.cells)}</p>}
      {service.state === "skipped" && callers.length > 0 && (
        <p class="about">
          It still gets faults as a dependency of {formatNames(callers)}.{" "}
          <button type="button" class="plain" onClick={protect}>
            Never touch {name}
          </button>
        </p>
      )}
      {isTested && (
        <ul>
          {service.links.map((link) => (
            <li key={link.dependency}>
              <div class="row">
                <PartBox service={service} link={link} system={system} onEdit={onEdit} />
                {link.state === "tested" && link.listedName !== undefined && (
                  <label class="choice option" title={`${name} must keep working without it`}>
                    <input
                      type="checkbox"
                      aria-label={`${describePart(link)} is optional`}
                      checked={link.isOptional}
                      onChange={toggleOptional(link)}
                    />
                    optional
                  </label>
                )}
              </div>
              {link.state === "tested" && link.cells.length > 0 && <p class="about">{listEvents(link.cells)}</p>}
            </li>
          ))}
        </ul>
      )}
    </li>
  );
}

/** The box of a service, or of its `link`, and the reason why that gets no faults. */
function PartBox({ service, link, system, onEdit }) {
  const part = link ?? service;
  const isTested = part.state === "tested";
  const skip = () => onEdit((document) => withSkipped(document, service, link));
  const test = () => onEdit((document) => withTested(document, service, link, system));
  return (
    <>
      <label class="choice">
        <input
          type="checkbox"
          aria-label={describePart(part)}
          checked={isTested}
          disabled={["never", "skippedByRule"].includes(part.state)}
          onChange={isTested ? skip : test}
        />
        {link ? link.dependency : <strong>{service.service}</strong>}
      </label>
      {!isTested && (
        <StateBadge state={part.state === "untested" ? "inconclusive" : "skipped"}>
          {STATE_LABELS[part.state]}
        </StateBadge>
      )}
      {part.state === "untested" && (
        <button type="button" class="plain" aria-label={`Skip ${describePart(part)}`} onClick={skip}>
          Skip
        </button>
      )}
    </>
  );
}

/** Return the events of some cells, in the order of the matrix. */
export function listEvents(cells) {
  const describe = ({ position, acceptance, isHandwritten }) => {
    const remarks = [isHandwritten && "handwritten", acceptance && "accepted"].filter(Boolean).join(", ");
    return eventLabel(eventOf(position)) + (remarks && ` (${remarks})`);
  };
  const sorted = cells.toSorted((a, b) => compareEvents(eventOf(a.position), eventOf(b.position)));
  return sorted.map(describe).join(", ");
}
