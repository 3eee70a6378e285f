// Reads and edits a ChaosSuite. An edit returns a new document, and leaves every field that it is not about as it is.
// The document may be anything that a user has typed, so no function here relies on its shape.

export const newSuite = (name, spec = {}) => ({
  apiVersion: "raftchaos.io/v1",
  kind: "ChaosSuite",
  metadata: { name },
  spec,
});

/** Return whether a saved suite is that of a Kubernetes resource. Only a change of that resource can edit it. */
export const belongsToResource = (name) => name.includes("/");

export const asMap = (value) => (value && typeof value === "object" && !Array.isArray(value) ? value : {});
/** Return the entries of a field, which may hold a single one without a list. */
export const asList = (value) => (Array.isArray(value) ? value : value == null ? [] : [value]);
export const asText = (value) => (typeof value === "string" ? value : value == null ? "" : JSON.stringify(value));
export const specOf = (document) => asMap(document.spec);

/** Return the value at a path of keys, or undefined. */
export const valueAt = (value, keys) =>
  keys.reduce((parent, key) => (Object.hasOwn(asMap(parent), key) ? parent[key] : undefined), value);

/** Return a copy with a value at a path of keys. Undefined removes the field. */
export function withValue(parent, [key, ...keys], value) {
  const member = keys.length ? withValue(valueAt(parent, [key]), keys, value) : value;
  const copy = { ...asMap(parent), [key]: member };
  if (member === undefined) delete copy[key];
  return copy;
}

/** Return a copy in which `change` has replaced the list at a path. An empty list is removed. */
export function withList(document, keys, change) {
  const list = change(asList(valueAt(document, keys)));
  return withValue(document, keys, list.length ? list : undefined);
}

export const toggled = (names, name) =>
  names.includes(name) ? names.filter((other) => other !== name) : [...names, name];

/** Return the entries of `skip` or `accepted`. */
export const rulesOf = (document, field) => asList(specOf(document)[field]).map(asMap);
export const withRule = (document, field, rule) => withList(document, ["spec", field], (rules) => [...rules, rule]);

/** Return the side effects that the suite, or any of its services, allows. */
export function consentsOf(document) {
  const holders = [specOf(document), ...Object.values(asMap(specOf(document).services))];
  return [...new Set(holders.flatMap((holder) => asList(asMap(holder).allow)).map(asText))];
}

/** Return a copy whose `services` has a service with these dependencies, besides those that it had. */
export function withListed(document, service, dependencies) {
  const keys = ["spec", "services", service, "dependencies"];
  return withList(document, keys, (listed) => [...new Set([...listed, ...dependencies])]);
}

/** Return the schedule as a mapping. A text is short for its `cron`. */
export function scheduleOf(document) {
  const { schedule } = specOf(document);
  return typeof schedule === "string" ? { cron: schedule } : asMap(schedule);
}

/** Split a path of the API, such as `spec.services["a.b"].optional[0]`, into its keys. */
export const splitPath = (path) =>
  [...path.matchAll(/\[(\d+)\]|\["((?:[^"\\]|\\.)*)"\]|([^.[\]]+)/g)].map(([, index, quoted, word]) =>
    index ? Number(index) : (word ?? quoted.replace(/\\(.)/g, "$1")),
  );

/** Return the problems at a path of keys, and within it. Each problem has its own `keys`. */
export const problemsAt = (problems, ...keys) =>
  problems.filter((problem) => keys.every((key, index) => problem.keys?.[index] === key));
