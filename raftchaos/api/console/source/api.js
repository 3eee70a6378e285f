// The client for the API of the peer that serves this page.
import { useRef } from "preact/hooks";
import { authHeaders } from "./session.js";

/** A failed API request, with the API's own message and hint. `status` is 0 if no peer responded. */
export class ApiError extends Error {
  constructor(status, { detail, title, hint = "", code = "", details, hadNoEffect = false } = {}) {
    super(detail || title || `the peer responded with ${status}`);
    Object.assign(this, { status, code, details, hadNoEffect });
    // That hint is about a file, and the console has none.
    this.hint = code === "invalid-document" ? "" : hint;
  }
}

const TIMEOUT_MS = 20_000;
// These requests need no other peer, so they can time out sooner. `raftchaos console` gives up on a frozen peer before
// that.
const SHORT_TIMEOUT_MS = 8_000;
const SHORT_TIMEOUT_PATHS = ["/status?otherNodes=false", "/halt"];

const RETRY_HINT = "The page tries again by itself.";
const SESSION_ENDED = { detail: "your session has ended", hint: "Your actions since then were not carried out." };
// A peer responds with 429 after many 401s to the same address.
const SIGNED_OUT_STATUSES = [401, 429];

let signedOutListener = () => {};
/** Register the function that is called with an ApiError whenever the API no longer accepts the credential. */
export const onSignedOut = (listener) => (signedOutListener = listener);

/** Send a request, and return the parsed JSON of the response, or its text with `asText`. Throws ApiError. */
export async function request(path, { method = "GET", body, asText = false, timeoutMs = TIMEOUT_MS } = {}) {
  const headers = authHeaders();
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const lostHint = method === "GET" ? RETRY_HINT : "The action may or may not have succeeded: check, or try again.";
  let response, data;
  try {
    const signal = AbortSignal.timeout(SHORT_TIMEOUT_PATHS.includes(path) ? SHORT_TIMEOUT_MS : timeoutMs);
    response = await fetch(`/api/v1${path}`, { method, headers, signal, body: JSON.stringify(body) });
    data = await (asText && response.ok ? response.text() : response.json());
  } catch (error) {
    if (response && !response.ok) throw new ApiError(response.status);
    const detail = error.name === "TimeoutError" ? "the peer did not respond in time" : "no peer responds";
    throw new ApiError(0, { detail, hint: lostHint });
  }
  // `raftchaos console` lists the peers that it has tried. Without them, a peer says that another node does not answer.
  if (data?.code === "unreachable" && data.details?.peers)
    throw new ApiError(0, { detail: "no peer responds", hint: lostHint });
  const isCurrentSession = headers.Authorization === authHeaders().Authorization;
  if (SIGNED_OUT_STATUSES.includes(response.status) && path !== "/session" && isCurrentSession)
    signedOutListener(new ApiError(401, SESSION_ENDED));
  if (!response.ok) throw new ApiError(response.status, data);
  return data;
}

/** Send a POST request. See `request`. */
export const post = (path, body = {}) => request(path, { method: "POST", body });

// The browser may ask where to save a file before it reads the data.
const DOWNLOAD_LIFETIME_MS = 600_000;

/** Have the browser save a text as a file. */
export function downloadText(text, fileName, type) {
  const href = URL.createObjectURL(new Blob([text], { type }));
  Object.assign(document.createElement("a"), { href, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_LIFETIME_MS);
}

/**
 * Fetch an HTML page from the API, and save it as `name`.html. An ordinary link would not work, because it cannot send
 * the Authorization header.
 */
export async function downloadPage(path, name) {
  downloadText(await request(path, { asText: true }), `${name.replaceAll("/", "-")}.html`, "text/html");
}

/** A template tag that URL-encodes each interpolated value, so that an untrusted name cannot alter the path. */
export const encodePath = (literals, ...values) =>
  literals.reduce((result, literal, index) => result + encodeURIComponent(values[index - 1]) + literal);

/** Return a random ID to use as an idempotency key, so that retrying a request does not repeat its effect. */
export const newId = (prefix) =>
  `${prefix}-${crypto.getRandomValues(new Uint32Array(1))[0].toString(16).padStart(8, "0")}`;

// The maximum length of a task's ID leaves this much for the name in it.
const MAX_ID_PREFIX_LENGTH = 60;
// The suite of a Kubernetes resource is named NAMESPACE/NAME, but an ID has no slash.
const idPrefix = (name) => name.replaceAll("/", "-").slice(0, MAX_ID_PREFIX_LENGTH);

/**
 * Return a function `(path, name, body)` that posts a request which creates something, with an ID made from `name`.
 * Until the cluster has answered, repeating the request reuses the ID, so that it takes effect only once.
 */
export function usePostOnce() {
  const unansweredIds = useRef(new Map()).current;
  return async (path, name, body = {}) => {
    const key = JSON.stringify([path, body]);
    if (!unansweredIds.has(key)) unansweredIds.set(key, newId(idPrefix(name)));
    try {
      const response = await post(path, { ...body, id: unansweredIds.get(key) });
      unansweredIds.delete(key);
      return response;
    } catch (problem) {
      // The cluster would refuse this ID again. Other failures say nothing about an earlier attempt.
      if (problem.status === 409) unansweredIds.delete(key);
      throw problem;
    }
  };
}

const COMMAND_LINE_HINT =
  "Where a peer runs, `raftchaos halt` does the same; `raftchaos fault revert --all` reverts the faults of one machine.";

/**
 * Halt all experiments. The request is retried for a few seconds, because the peer may have just died and another may
 * take over. Throws ApiError if the halt is refused or the time runs out.
 */
export async function halt(reason) {
  // The banner of the halt asks for the nodes' confirmations, and keeps them up to date.
  const body = { id: newId("console"), reason, confirm: false };
  const deadlineMs = Date.now() + SHORT_TIMEOUT_MS;
  for (;;) {
    try {
      return await post("/halt", body);
    } catch (problem) {
      if (problem.status && problem.status < 500) throw problem;
      if (Date.now() > deadlineMs) throw Object.assign(problem, { hint: COMMAND_LINE_HINT });
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
  }
}
