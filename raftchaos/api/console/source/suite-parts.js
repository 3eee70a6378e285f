// The services and links that the suite editor has boxes for, and the edits that those boxes make.
//
// Clearing a box adds an entry to `skip`, and removes nothing. The part keeps its settings and is not reported as
// untested, and its handwritten experiments are spared too.
import { compareNames } from "./format.js";
import { asList, asMap, asText, rulesOf, specOf, withList, withListed, withRule } from "./suite-document.js";

/** The services that discovery has seen. A suite may call one by an alias, but a plan uses only full names. */
export class SeenSystem {
  constructor(services) {
    this.services = new Map(services.map((service) => [service.name, service]));
    const aliases = services.flatMap(({ name, aliases = [] }) => aliases.map((alias) => ({ alias, name })));
    this.byAlias = Map.groupBy(aliases, ({ alias }) => alias);
  }

  fullName(name) {
    const matches = this.services.has(name) ? undefined : this.byAlias.get(name);
    return matches?.length === 1 ? matches[0].name : name;
  }

  /** Return the names of what a service calls, without what is gone. */
  dependenciesOf(name) {
    const links = this.services.get(name)?.links ?? [];
    return links.map((link) => link.dependency).filter((dependency) => !this.services.get(dependency)?.isGone);
  }
}

const keyOf = (service, dependency) => JSON.stringify([service ?? null, dependency ?? null]);

/** Return the key of the service or link that an entry of `skip` selects as a whole, or null if it names an event. */
function keyOfRule({ service, dependency, event }, system) {
  const [fullService, fullDependency] = [service, dependency].map((name) => name && system.fullName(asText(name)));
  return event == null ? keyOf(fullService, fullDependency) : null;
}

/**
 * Return the services of a suite, sorted by name, each with its `links`.
 *
 * A service and a link both have `service` and `dependency` (full names), `listedName` (the name in `services`, if it
 * is there), `cells`, and a `state`: tested, untested, skipped, skippedByRule or never. `planned` is the result of
 * `usePlan`, which lags behind the document.
 */
export function listParts(document, { plan, plannedDocument }, system) {
  const services = new Map();
  const find = (service, dependency) => {
    if (!services.has(service)) services.set(service, { service, cells: [], links: new Map() });
    const { links } = services.get(service);
    if (dependency && !links.has(dependency)) links.set(dependency, { service, dependency, cells: [] });
    return dependency ? links.get(dependency) : services.get(service);
  };
  for (const [name, value] of Object.entries(asMap(specOf(document).services))) {
    const settings = asMap(value);
    const service = system.fullName(name);
    find(service).listedName = name;
    for (const listedName of asList(settings.dependencies).map(asText))
      if (listedName)
        Object.assign(find(service, system.fullName(listedName)), {
          listedName,
          isOptional: asList(settings.optional).includes(listedName),
        });
  }
  for (const cell of plan?.cells ?? [])
    if (cell.position)
      find(system.fullName(cell.position.service), system.fullName(cell.position.dependency)).cells.push(cell);
  for (const { service, dependency } of plan?.untested ?? []) find(service, dependency);
  for (const { service, dependency, event } of [document, plannedDocument ?? {}].flatMap((each) =>
    rulesOf(each, "skip"),
  ))
    if (service && event == null) find(system.fullName(asText(service)), system.fullName(asText(dependency)));

  const never = new Set(asList(specOf(document).never).map((name) => system.fullName(asText(name))));
  const skipped = new Set(rulesOf(document, "skip").map((rule) => keyOfRule(rule, system)));
  // Only the cluster knows which dependencies belong to a host in `never`.
  const protectedLinks = (plan?.leftOutEvents ?? []).filter(({ reason, event }) => reason === "never" && !event);
  const protectedKeys = new Set(protectedLinks.map(({ service, dependency }) => keyOf(service, dependency)));
  const untestedServices = new Set(plan?.untested.filter((part) => !part.dependency).map((part) => part.service));
  const stateOf = ({ service, dependency, listedName }, isCovered) => {
    if (never.has(dependency ?? service) || protectedKeys.has(keyOf(service, dependency))) return "never";
    if (dependency && skipped.has(keyOf(null, dependency))) return "skippedByRule";
    if (skipped.has(keyOf(service, dependency))) return "skipped";
    return listedName !== undefined || isCovered ? "tested" : "untested";
  };
  return [...services.values()]
    .map((part) => {
      const links = [...part.links.values()].map((link) => ({ ...link, state: stateOf(link, link.cells.length > 0) }));
      // A service whose handwritten cells are all skipped has no cells left, but is still part of the suite.
      const isCovered = part.cells.length > 0 || (links.length > 0 && !untestedServices.has(part.service));
      links.sort((a, b) => compareNames(a.dependency, b.dependency));
      return { ...part, links, state: stateOf(part, isCovered) };
    })
    .sort((a, b) => compareNames(a.service, b.service));
}

/** Return the document in which a service, or its `link`, gets no faults. */
export function withSkipped(document, service, link) {
  const dependency = link && { dependency: link.listedName ?? link.dependency };
  return withRule(document, "skip", { service: service.listedName ?? service.service, ...dependency });
}

/** Return the document in which a service, or its `link`, gets faults. */
export function withTested(document, service, link, system) {
  const part = link ?? service;
  const key = keyOf(part.service, part.dependency);
  const isOtherRule = (rule) => keyOfRule(asMap(rule), system) !== key;
  const unskipped = withList(document, ["spec", "skip"], (rules) => rules.filter(isOtherRule));
  const { experiments, savedExperiments } = specOf(document);
  // Handwritten experiments may cover the part. If they do not, the next plan reports it as untested.
  const mayBeHandwritten = part.state === "skipped" && asList(experiments).length + asList(savedExperiments).length > 0;
  if (part.listedName !== undefined || mayBeHandwritten) return unskipped;
  const dependencies = link ? [link.dependency] : system.dependenciesOf(service.service);
  return withListed(unskipped, service.listedName ?? service.service, dependencies);
}
