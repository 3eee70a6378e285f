// Runs panels through Grafana's own packages: node grafana_panels.mjs NODE_MODULES PROMETHEUS_PACKAGE < requests.json
//
// Each request has a panel, the address of a Prometheus, the dashboard's time range in seconds, and the values of the
// variables. The output has the time range of each panel, and the fields that Grafana would hand to its visualization.
// Two steps are imitated, because no package has them: the server's conversion of a result into data frames, and the
// order in which the application evaluates a panel's time range. Nothing is drawn.

import { createRequire, registerHooks } from "node:module";
import { json } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

const [nodeModules, prometheusPackage] = process.argv.slice(2);
const require = createRequire(`${nodeModules}/`);
const POINTS = 300;
const STANDARD_OPTIONS = ["unit", "decimals", "min", "max", "noValue", "thresholds", "mappings", "color"];

globalThis.console = new console.Console(process.stderr); // Some libraries print a greeting.
const { window } = new (require("jsdom").JSDOM)("", { url: "http://127.0.0.1/" });
Object.assign(globalThis, { window, document: window.document });
const grafana = require("@grafana/data");
const { lastValueFrom, of } = require("rxjs");
const { transformV2 } = await importResultTransformer();

/** Imports the module that turns Prometheus' frames into tables and heatmaps, without the editors of its package. */
function importResultTransformer() {
  const url = pathToFileURL(`${prometheusPackage}/dist/esm/result_transformer.mjs`).href;
  // The runtime is needed only for links from exemplars, which the dashboards do not have.
  globalThis.imports = { "@grafana/data": grafana, lodash: require("lodash"), "@grafana/runtime": { getDataSourceSrv: null } };
  registerHooks({
    resolve(specifier, context, next) {
      if (context.parentURL !== url) return next(specifier, context);
      const source = `export const { ${Object.keys(imports[specifier])} } = imports["${specifier}"];`;
      return { url: `data:text/javascript,${encodeURIComponent(source)}`, shortCircuit: true };
    },
  });
  return import(url);
}

/** Returns a panel's time range in milliseconds, evaluated step by step, and as the one expression of Grafana 12.4. */
function timeRanges({ timeFrom, timeShift = "0m" }, start, end) {
  if (!timeFrom) return { stepwise: [1000 * start, 1000 * end], joined: [1000 * start, 1000 * end] };
  const { dateMath, rangeUtil } = grafana;
  const relative = rangeUtil.describeTextRange(timeFrom);
  if (relative.invalid || rangeUtil.describeTextRange(timeShift).invalid) throw new Error("invalid time override");
  const realNow = Date.now;
  Date.now = () => 1000 * end;
  const ends = [relative.from, relative.to];
  const stepwise = ends.map((text) => dateMath.parseDateMath(`-${timeShift}`, dateMath.parse(text))?.valueOf());
  const joined = ends.map((text) => dateMath.parse(`${text}-${timeShift}`)?.valueOf());
  Date.now = realNow;
  return { stepwise, joined };
}

async function queryFrames(url, target, [from, to], variables) {
  const seconds = Math.round((to - from) / 1000);
  const step = Math.max(1, Math.round(seconds / POINTS));
  const values = Object.entries({ ...variables, $__range: `${seconds}s` });
  const query = values.reduce((text, [name, value]) => text.replaceAll(name, value), target.expr);
  const times = target.instant ? { time: to / 1000 } : { start: from / 1000, end: to / 1000, step };
  const path = target.instant ? "query" : "query_range";
  const response = await fetch(`${url}/api/v1/${path}`, { method: "POST", body: new URLSearchParams({ query, ...times }) });
  const { data, error } = await response.json();
  if (error) throw new Error(error);
  return data.result.map(({ metric, value, values: samples = [value] }) => {
    const legend = target.legendFormat.replace(/\{\{\s*(.+?)\s*\}\}/g, (_, label) => metric[label] ?? "");
    return grafana.createDataFrame({
      refId: target.refId,
      meta: { type: target.instant ? "numeric-multi" : "timeseries-multi", custom: { resultType: data.resultType } },
      fields: [
        { name: "Time", type: "time", config: { interval: 1000 * step }, values: samples.map(([time]) => 1000 * time) },
        {
          name: metric.__name__ ?? "Value",
          type: "number",
          labels: metric,
          config: legend && legend !== "__auto" ? { displayNameFromDS: legend } : {},
          values: samples.map(([, text]) => Number(text.replace("Inf", "Infinity"))),
        },
      ],
    });
  });
}

function transform(frames, transformations = []) {
  const operators = transformations.map(({ id, options }) => {
    const transformer = Object.values(grafana.standardTransformers).find((candidate) => candidate.id === id);
    return transformer.operator({ ...transformer.defaultOptions, ...options }, { interpolate: (text) => text });
  });
  return lastValueFrom(of(frames).pipe(...operators));
}

function applyOverrides(frames, fieldConfig) {
  const option = (id) => ({ id, path: id, name: id, process: grafana.identityOverrideProcessor, shouldApply: () => true });
  const overridden = fieldConfig.overrides.flatMap(({ properties }) => properties.map(({ id }) => id));
  const custom = [...new Set(overridden)].filter((id) => id.startsWith("custom."));
  const options = [
    ...STANDARD_OPTIONS.map(option),
    ...custom.map((id) => ({ ...option(id), path: id.slice("custom.".length), isCustom: true })),
  ];
  return grafana.applyFieldOverrides({
    data: frames,
    fieldConfig,
    fieldConfigRegistry: new grafana.FieldConfigOptionsRegistry(() => options),
    replaceVariables: (text) => text,
    theme: grafana.createTheme(),
    timeZone: "utc",
  });
}

async function run({ panel, url, start, end, variables }) {
  const ranges = timeRanges(panel, start, end);
  const results = await Promise.all(panel.targets.map((target) => queryFrames(url, target, ranges.stepwise, variables)));
  const { data } = transformV2({ data: results.flat() }, { targets: panel.targets, app: "dashboard" }, {});
  const frames = applyOverrides(await transform(data, panel.transformations), { overrides: [], ...panel.fieldConfig });
  const fields = frames.flatMap((frame) => {
    const times = frame.fields.find(({ type }) => type === "time")?.values;
    return frame.fields
      .filter(({ type }) => type !== "time")
      .map((field) => ({
        name: grafana.getFieldDisplayName(field, frame, frames),
        isNumber: field.type === "number",
        times: times ? [times[0], times.at(-1)] : null,
        texts: [...new Set(field.values.map((value) => grafana.formattedValueToString(field.display(value))))],
        config: field.config,
      }));
  });
  return { ranges, frameTypes: frames.map((frame) => frame.meta?.type ?? null), fields };
}

const outputs = [];
for (const request of await json(process.stdin)) {
  outputs.push(await run(request).catch((error) => ({ error: error.stack })));
}
process.stdout.write(JSON.stringify(outputs));
