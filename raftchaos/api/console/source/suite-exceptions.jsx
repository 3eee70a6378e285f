// The part of the suite editor with `never`, `skip` and `accepted`.
import { useState } from "preact/hooks";
import { Card, Paged } from "./components.jsx";
import { SUITE_EVENTS } from "./matrix.jsx";
import { asList, asText, problemsAt, rulesOf, specOf, withList, withRule, withValue } from "./suite-document.js";
import { FieldProblems, UnknownNames, ValueInput } from "./suite-field.jsx";

const ENTRIES_PER_PAGE = 20;

/** The card. `services` is the result of `listParts`, whose names the inputs offer. */
export function Exceptions({ document, plan, services, problems, onEdit }) {
  const serviceNames = services.map(({ service }) => service);
  const dependencyNames = services.flatMap(({ links }) => links.map((link) => link.dependency));
  const shared = { document, plan, problems, onEdit };
  return (
    <Card title="Exceptions">
      <h3>Never touch</h3>
      <p class="soft">These are not tested, restarted or cut off, not even as a dependency or by a DNS fault.</p>
      <Never {...shared} />
      <h3>Skip</h3>
      <p class="soft">These cells do not run.</p>
      <Rules {...shared} field="skip" addLabel="Skip these" />
      <h3>Accepted failures</h3>
      <p class="soft">These cells still run, but their failures raise no alert and fail no run.</p>
      <Rules {...shared} field="accepted" addLabel="Accept these" needsReason />
      <Suggestions id="suite-services" names={serviceNames} />
      <Suggestions id="suite-dependencies" names={dependencyNames} />
      <Suggestions id="suite-names" names={[...serviceNames, ...dependencyNames]} />
    </Card>
  );
}

const Suggestions = ({ id, names }) => (
  <datalist id={id}>
    {[...new Set(names)].map((name) => (
      <option key={name} value={name} />
    ))}
  </datalist>
);

/** The entries of a list in the spec, each with its problems and a button that removes it. */
function Entries({ field, labels, problems, onEdit, renderInput }) {
  const remove = (index) =>
    onEdit((document) => withList(document, ["spec", field], (list) => list.toSpliced(index, 1)));
  const renderEntry = (label, index) => (
    <li key={index}>
      <div class="row">
        <span>{label}</span>
        {renderInput?.(index)}
        <button type="button" class="plain" aria-label={`Remove from ${field}: ${label}`} onClick={() => remove(index)}>
          Remove
        </button>
      </div>
      <FieldProblems problems={problemsAt(problems, "spec", field, index)} />
    </li>
  );
  return (
    <Paged items={labels} pageSize={ENTRIES_PER_PAGE}>
      {(shown) => <ul class="rules">{shown.map(renderEntry)}</ul>}
    </Paged>
  );
}

function Never({ document, plan, problems, onEdit }) {
  const add = (event) => {
    event.preventDefault();
    const name = event.target.elements.never.value.trim();
    onEdit((latest) => withList(latest, ["spec", "never"], (names) => [...new Set([...names, name])]));
    event.target.reset();
  };
  return (
    <>
      <Entries field="never" labels={asList(specOf(document).never).map(asText)} problems={problems} onEdit={onEdit} />
      <UnknownNames plan={plan} fields={["never"]} />
      <form class="inline narrow" onSubmit={add}>
        <label>
          Service or host
          <input name="never" list="suite-names" required pattern=".*\S.*" autocomplete="off" />
        </label>
        <button>Never touch it</button>
      </form>
    </>
  );
}

function describeRule({ service, dependency, event }) {
  const part = `${asText(service) || "any service"}${dependency ? ` → ${asText(dependency)}` : ""}`;
  return `${part}, ${asText(event) || "all events"}`;
}

/** The entries of `skip` or `accepted`, and a form that adds one. */
function Rules({ document, plan, problems, onEdit, field, addLabel, needsReason = false }) {
  const [isEmptyRule, setEmptyRule] = useState(false);
  const rules = rulesOf(document, field);
  const setReason = (index, reason) =>
    onEdit((latest) =>
      withList(latest, ["spec", field], (list) => list.with(index, withValue(list[index], ["reason"], reason))),
    );
  const renderReason = (index) => (
    <ValueInput
      aria-label={`Reason in ${field}: ${describeRule(rules[index])}`}
      aria-invalid={problemsAt(problems, "spec", field, index).length > 0}
      placeholder="Reason"
      value={rules[index].reason}
      parse={(text) => (text.trim() ? text : undefined)}
      onChange={(reason) => setReason(index, reason)}
    />
  );
  const add = (event) => {
    event.preventDefault();
    const entries = [...new FormData(event.target)].map(([name, value]) => [name, value.trim()]);
    const rule = Object.fromEntries(entries.filter(([, value]) => value));
    const selectsCells = Boolean(rule.service || rule.dependency || rule.event);
    setEmptyRule(!selectsCells);
    if (!selectsCells) return;
    onEdit((latest) => withRule(latest, field, rule));
    event.target.reset();
  };
  return (
    <>
      <Entries
        field={field}
        labels={rules.map(describeRule)}
        problems={problems}
        onEdit={onEdit}
        renderInput={renderReason}
      />
      <UnknownNames plan={plan} fields={[field]} />
      <form class="inline narrow" name={field} onSubmit={add}>
        <label>
          Service
          <input name="service" list="suite-services" placeholder="any" autocomplete="off" />
        </label>
        <label>
          Dependency
          <input name="dependency" list="suite-dependencies" placeholder="any" autocomplete="off" />
        </label>
        <label>
          Event
          <select name="event">
            <option value="">any</option>
            {SUITE_EVENTS.map((event) => (
              <option key={event}>{event}</option>
            ))}
          </select>
        </label>
        <label>
          {needsReason ? "Reason" : "Reason, if any"}
          <input name="reason" required={needsReason} autocomplete="off" />
        </label>
        <button>{addLabel}</button>
      </form>
      <FieldProblems problems={isEmptyRule ? [{ message: "choose a service, a dependency or an event" }] : []} />
    </>
  );
}
