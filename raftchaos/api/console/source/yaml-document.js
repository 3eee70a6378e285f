// Converts between a document and its YAML, so that a form and a text editor can work on the same text.
import { Document, LineCounter, isMap, isNode, isScalar, isSeq, parseDocument, visit } from "yaml";

// Words such as `no` get quotes, since some readers take them for booleans.
const DOCUMENT_OPTIONS = { compat: "yaml-1.1", aliasDuplicateObjects: false, logLevel: "error" };
const TEXT_OPTIONS = { lineWidth: 110, flowCollectionPadding: false };
// A key whose list has its dashes right below it.
const UNINDENTED_LIST = /^( *)\w+:\n\1- /m;

const isObject = (value) => value !== null && typeof value === "object" && !Array.isArray(value);

/** Return the node for a new value. A list of words, and an entry of a list that has only words, take one line. */
function createNode(document, value, { isEntry = false } = {}) {
  const root = document.createNode(value, DOCUMENT_OPTIONS);
  visit(root, {
    Seq(_, node) {
      node.flow = node.items.every(isScalar);
    },
    Map(key, node) {
      const isInList = typeof key === "number" || (node === root && isEntry);
      node.flow = isInList && node.items.every((pair) => isScalar(pair.value));
    },
  });
  return root;
}

/** Return a document as YAML. */
export function toYaml(value) {
  const document = new Document(null, DOCUMENT_OPTIONS);
  document.contents = createNode(document, value);
  return document.toString(TEXT_OPTIONS);
}

/**
 * Parse a text that holds one mapping.
 *
 * The result has the list `problems`, each with a `line` and a `message`. Without any, it also has the `value`, and a
 * function `lineOf` that returns the line for a list of keys, or for the nearest ancestor that exists.
 */
export function readYaml(text) {
  const lineCounter = new LineCounter();
  const document = parseDocument(text, { ...DOCUMENT_OPTIONS, lineCounter, prettyErrors: false });
  const lineAt = (offset) => lineCounter.linePos(offset).line;
  const problems = document.errors.slice(0, 1).map(({ code, pos, message }) => ({
    line: lineAt(pos[0]),
    message:
      code === "MULTIPLE_DOCS"
        ? "found a second document; handwritten experiments belong in `spec.experiments`"
        : `this is not valid YAML: ${message}`,
  }));
  visit(document, {
    Alias(_, node) {
      problems.push({ line: lineAt(node.range[0]), message: "found an alias; write the value out" });
    },
  });
  if (!problems.length && !isMap(document.contents))
    problems.push({ line: 1, message: "expected a mapping with `apiVersion`, `kind`, `metadata` and `spec`" });
  if (problems.length) return { problems };
  const lineOf = (keys) => {
    const node = document.getIn(keys, true);
    return isNode(node) ? lineAt(node.range[0]) : lineOf(keys.slice(0, -1));
  };
  return { problems, value: document.toJS(), lineOf };
}

/** Return a valid text changed to hold `value`. What stays the same keeps its comments, order and style. */
export function rewriteYaml(text, value) {
  const document = parseDocument(text, DOCUMENT_OPTIONS);
  document.contents = reconcile(document, document.contents, value);
  return document.toString({ ...TEXT_OPTIONS, indentSeq: !UNINDENTED_LIST.test(text) });
}

/** Return a node for `value`, which reuses as much of `node` as it can. */
function reconcile(document, node, value) {
  if (JSON.stringify(node?.toJSON() ?? null) === JSON.stringify(value)) return node;
  if (isMap(node) && node.items.length && isObject(value)) {
    const pairs = new Map(node.items.map((pair) => [String(pair.key), pair]));
    node.items = node.items.filter((pair) => Object.hasOwn(value, String(pair.key)));
    for (const [key, member] of Object.entries(value)) {
      const pair = pairs.get(key);
      if (pair) pair.value = reconcile(document, pair.value, member);
      else node.add(document.createPair(key, createNode(document, member)));
    }
    return node;
  }
  if (isSeq(node) && node.items.length && Array.isArray(value)) {
    node.items = reconcileEntries(document, node.items, value);
    return node;
  }
  return Object.assign(createNode(document, value), { comment: node?.comment, commentBefore: node?.commentBefore });
}

/** Return the nodes of a list in which some entries were edited, or else some were added or removed. */
function reconcileEntries(document, nodes, values) {
  if (nodes.length === values.length) return values.map((value, index) => reconcile(document, nodes[index], value));
  const unused = Map.groupBy(nodes, (node) => JSON.stringify(node));
  return values.map(
    (value) => unused.get(JSON.stringify(value))?.shift() ?? createNode(document, value, { isEntry: true }),
  );
}
