// Questions to the API of whichever peer serves this page.
import { caller } from "./session.js";

/** Why the API did not do something, in its own words. `status` is 0 if no peer has answered. */
export class Problem extends Error {
  constructor(status, { detail, title, hint = "", code = "", definite = false } = {}) {
    super(detail || title || `the peer answered ${status}`);
    Object.assign(this, { status, hint, code, definite });
  }
}

const PATIENCE = 20_000; // ms
const SOON = 8_000; // ms for what needs no other peer: `raftchaos console` leaves a frozen one earlier
const QUICK = ["/status", "/halt"];

const AGAIN = "The page tries again by itself.";
const ENDED = { detail: "your session has ended", hint: "Your actions since then were not carried out." };
const UNKNOWN = [401, 429]; // the second after many of the first from this address

let signedOut = () => {};
/** Call `listener` with a Problem whenever the API does not know any more who asks. */
export const onSignedOut = (listener) => (signedOut = listener);

/** What the API answers: JSON, or the text of a page. Throws Problem. */
export async function ask(path, { method = "GET", body, page = false } = {}) {
  const headers = caller();
  if (body !== undefined) headers["Content-Type"] = "application/json";
  let answer, data;
  try {
    const signal = AbortSignal.timeout(QUICK.includes(path) ? SOON : PATIENCE);
    answer = await fetch(`/api/v1${path}`, { method, headers, signal, body: JSON.stringify(body) });
    data = await (page && answer.ok ? answer.text() : answer.json());
  } catch (error) {
    if (answer && !answer.ok) throw new Problem(answer.status);
    const detail = error.name === "TimeoutError" ? "the peer did not respond in time" : "no peer responds";
    throw new Problem(0, {
      detail,
      hint: method === "GET" ? AGAIN : "The action may or may not have succeeded: check, or try again.",
    });
  }
  if (data?.code === "unreachable") throw new Problem(0, { detail: "no peer responds", hint: AGAIN }); // from `raftchaos console`
  if (UNKNOWN.includes(answer.status) && path !== "/session") signedOut(new Problem(401, ENDED));
  if (!answer.ok) throw new Problem(answer.status, data);
  return data;
}

/** Do something: as `ask`, with POST. */
export const tell = (path, body = {}) => ask(path, { method: "POST", body });

/** Go to a page of the API, with a way back. No link leads there: it would not say who asks. */
export async function go(path) {
  const back = `<p><a href="${location.href}">Back to the console</a></p>`;
  const page = new Blob([(await ask(path, { page: true })).replace("<main>", (main) => main + back)], {
    type: "text/html",
  });
  location.assign(URL.createObjectURL(page));
}

/** A path in which strangers' names are only ever names. */
export const path = (parts, ...names) =>
  parts.reduce((whole, part, place) => whole + encodeURIComponent(names[place - 1]) + part);

/** An id that this page chooses, so that a repeated request is the same one. */
export const newId = (name) => `${name}-${crypto.getRandomValues(new Uint32Array(1))[0].toString(16).padStart(8, "0")}`;

const WITHOUT_PAGE =
  "Where a peer runs, `raftchaos halt` does the same; `raftchaos fault revert --all` reverts the faults of one machine.";

/**
 * Stop everything. It is tried again for some seconds: a peer may have died a moment ago, and another take over.
 * Throws Problem then, or when it is refused.
 */
export async function halt(reason) {
  const body = { id: newId("console"), reason };
  const end = Date.now() + SOON;
  for (;;) {
    try {
      return await tell("/halt", body);
    } catch (problem) {
      if (problem.status && problem.status < 500) throw problem;
      if (Date.now() > end) throw Object.assign(problem, { hint: WITHOUT_PAGE });
      await new Promise((done) => setTimeout(done, 500));
    }
  }
}
