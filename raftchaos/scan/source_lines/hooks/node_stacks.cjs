// Reports where the pending promises of a Node.js process were created. It is loaded with `--require`.
// They are tracked only while the scan takes snapshots, during which no trial runs.
"use strict";

const { promiseHooks } = require("v8");
if (!promiseHooks) return; // Node.js before 16.14 also lacks some of the modules below.

const { AsyncLocalStorage } = require("async_hooks");
const { channel } = require("diagnostics_channel");
const fs = require("fs");
const path = require("path");
const { SourceMap } = require("module");
const { fileURLToPath } = require("url");
const { isDeepStrictEqual } = require("util");
const { isMainThread } = require("worker_threads");

const EXCHANGE_FOLDER = path.join(__dirname, "private");
const IDLE_POLL_MS = 100;
const ACTIVE_POLL_MS = 5;
const MAX_FRAMES = 40;
const MAX_PROMISES = 20000;
const MAX_PROMISES_WITH_BACKGROUND = 2000; // Busy background work must not crowd out the promises of a request.
const MINIFIED_LINE_LENGTH = 200; // The average in a file. Code that people write stays far below it.
const FRAME = /^\s+at (?:async )?(?:(.*?) \()?((?:file:\/\/)?\/.*|node:.*undici):(\d+):(\d+)\)?$/;
const PACKAGE = /.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/;
const SCRIPT = process.argv[1]; // The program may change its arguments.
const NativeError = Error; // It may also replace this class, or its method.
const { captureStackTrace } = Error;

const requestStarts = channel("http.server.request.start");
const isInRequest = new AsyncLocalStorage();
const enterRequest = () => isInRequest.enterWith(true);
const pending = new Map();
const sourceMaps = new Map();
const minifiedFiles = new Map();
let stopTracking = null;
let tracksBackground = true;
let answered = 0;

function track(promise, parent) {
  if (tracksBackground && pending.size >= MAX_PROMISES_WITH_BACKGROUND) {
    tracksBackground = false;
    pending.forEach((creation, key) => creation.isBackground && pending.delete(key));
  }
  const isBackground = !isInRequest.getStore();
  if ((isBackground && !tracksBackground) || pending.size >= MAX_PROMISES) return;
  const creation = { createdAt: Date.now() / 1000, isBackground, parent: pending.get(parent) };
  try {
    const limit = NativeError.stackTraceLimit;
    Reflect.set(NativeError, "stackTraceLimit", MAX_FRAMES); // Unlike an assignment, this works if it is frozen.
    captureStackTrace(creation, track);
    Reflect.set(NativeError, "stackTraceLimit", limit);
    pending.set(promise, creation);
  } catch {
    // An exception in a promise hook would end the program. The stack may be nearly full, so this promise is left out.
  }
}

function readSourceMap(file) {
  try {
    const url = /\/\/# sourceMappingURL=(\S+)\s*$/.exec(fs.readFileSync(file, "utf8"));
    if (url === null) return null;
    const isInline = url[1].startsWith("data:");
    const mapFile = isInline ? file : path.resolve(path.dirname(file), url[1]);
    const payload = JSON.parse(isInline ? Buffer.from(url[1].split(",")[1], "base64") : fs.readFileSync(mapFile));
    return { map: new SourceMap(payload), folder: path.resolve(path.dirname(mapFile), payload.sourceRoot || "") };
  } catch {
    return null; // Many packages refer to maps that they do not ship. The generated file is shown then.
  }
}

function originalPosition(file, line, column) {
  if (!sourceMaps.has(file)) sourceMaps.set(file, readSourceMap(file));
  const sourceMap = sourceMaps.get(file);
  const entry = sourceMap ? sourceMap.map.findEntry(line - 1, column - 1) : {};
  if (!entry.originalSource) return { file, line };
  const source = entry.originalSource.replace(/^webpack:\/\/[^/]*\//, `${process.cwd()}/`);
  const original = path.resolve(sourceMap.folder, source);
  const isBundledLibrary = original.includes("/node_modules/") && !file.includes("/node_modules/");
  return isBundledLibrary || fs.existsSync(original) ? { file: original, line: entry.originalLine + 1 } : { file, line };
}

// A source map may be in the last line, which says nothing about the code.
function isMinified(file) {
  if (!minifiedFiles.has(file)) {
    const code = fs.existsSync(file) ? fs.readFileSync(file, "utf8").split("//# sourceMappingURL=data:")[0] : "";
    minifiedFiles.set(file, code.length / code.split("\n").length > MINIFIED_LINE_LENGTH);
  }
  return minifiedFiles.get(file);
}

function describe([, name, location, line, column]) {
  if (location.startsWith("node:")) return { file: location, line: +line, module: "fetch", origin: "runtime" };
  const position = originalPosition(location.startsWith("file:") ? fileURLToPath(location) : location, +line, +column);
  const library = PACKAGE.exec(position.file);
  if (library) return { ...position, function: name || "", module: library[1], origin: "library" };
  return { ...position, function: name || "", origin: isMinified(position.file) ? "generated" : "project" };
}

// Every link of `query().then(...).catch(...)` gets the line of `query()`, because that is what it waits for.
function framesOf({ stack, parent }) {
  const lines = String(stack).split("\n");
  const frames = lines.map((text) => FRAME.exec(text)).filter(Boolean).map(describe);
  const builtins = lines.slice(0, lines.findIndex((text) => FRAME.test(text)));
  const isLink = builtins.some((text) => text.includes("Promise.then"));
  if (!isLink || !parent || !parent.frames || frames.length < 2) return frames;
  const [own, caller] = frames;
  const chainStart = parent.frames.find(
    (frame, index) =>
      frame.file === own.file && frame.function === own.function && isDeepStrictEqual(parent.frames[index + 1], caller),
  );
  return [chainStart || own, ...frames.slice(1)];
}

// An application that is installed as a package is known by the main module, whichever script or link has started it.
function findMainPackage() {
  try {
    // An ES module is not listed as the main module. A process manager lists the one that it has loaded.
    const library = PACKAGE.exec(process.mainModule ? process.mainModule.filename : require.resolve(SCRIPT));
    return library && library[1];
  } catch {
    return null; // There is no script, as with `node --eval`.
  }
}

function snapshot() {
  try {
    const mainPackage = findMainPackage();
    const stacks = [...pending.values()].map((creation) => {
      creation.frames = framesOf(creation); // A parent is older, so it has its frames by now.
      return { frames: creation.frames, createdAt: creation.createdAt, isBackground: creation.isBackground, mainPackage };
    });
    return pending.size < MAX_PROMISES ? { stacks } : { error: "too many promises" };
  } catch (error) {
    return { error: error.name }; // The service may format stack traces with code of its own.
  }
}

function setTracking(isOn) {
  if (isOn && stopTracking === null) {
    requestStarts.subscribe(enterRequest);
    stopTracking = promiseHooks.createHook({ init: track, settled: (promise) => pending.delete(promise) });
  } else if (!isOn && stopTracking !== null) {
    requestStarts.unsubscribe(enterRequest);
    isInRequest.disable();
    stopTracking();
    stopTracking = null;
    tracksBackground = true;
    pending.clear();
  }
}

function poll() {
  try {
    const number = Number(fs.readlinkSync(path.join(EXCHANGE_FOLDER, "request")));
    setTracking(number > 0);
    if (number > 0 && number !== answered) {
      const file = path.join(EXCHANGE_FOLDER, `${process.pid}.json`);
      fs.writeFileSync(`${file}.new`, JSON.stringify({ number, ...snapshot() }));
      fs.renameSync(`${file}.new`, file);
    }
    answered = number;
    setTimeout(poll, number > 0 ? ACTIVE_POLL_MS : IDLE_POLL_MS).unref();
  } catch {
    setTracking(false); // The scan has ended, or this process belongs to another user.
  }
}

if (isMainThread) poll();
