// The entry point of the console: signing in, routing, and the header, banners and footer that surround every page.
import { render } from "preact";
import { useContext, useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Analytics } from "./analytics.jsx";
import { Objectives } from "./objectives.jsx";
import { Audit } from "./audit.jsx";
import { ApiError, encodePath, halt, onSignedOut, post, request } from "./api.js";
import { Fault, Faults } from "./faults.jsx";
import { Connectivity, MAJORITY, PEER, subscribeToEvents, useQuery } from "./live.js";
import { NewExperiment } from "./new-experiment.jsx";
import { Nodes } from "./nodes.jsx";
import { Overview } from "./overview.jsx";
import { ActionButton, ApiMessage, ProblemAlert, RelativeTime } from "./components.jsx";
import { Proxies } from "./proxies.jsx";
import { describeSettled, LeftBehindBanner, UnconfirmedReverts, useReverts } from "./reverts.jsx";
import { useRoute } from "./route.js";
import { Schedules } from "./schedules.jsx";
import { Services, ServicesDetail } from "./services.jsx";
import {
  Session,
  clearCredential,
  hasConsoleSession,
  requestCredentialFromTabs,
  saveCredential,
  useHasRole,
} from "./session.js";
import { SignIn } from "./signin.jsx";
import { Task } from "./task.jsx";
import { Tasks } from "./tasks.jsx";
import { capitalize, formatTime, hasEnded } from "./format.js";

/** The pages by the first segment of their route, as `[navigation label, main page, optional detail page]`. */
const PAGES = {
  "": ["Overview", Overview],
  tasks: ["Experiments", Tasks, Task],
  new: ["New experiment", NewExperiment],
  faults: ["Faults", Faults, Fault],
  nodes: ["Nodes", Nodes],
  services: ["Services", Services, ServicesDetail],
  proxies: ["Proxies", Proxies],
  analytics: ["Analytics", Analytics],
  objectives: ["Objectives", Objectives],
  schedules: ["Schedules", Schedules],
  audit: ["Audit", Audit],
};

/** The pages that have nothing of a single namespace. */
const CLUSTER_PAGES = ["proxies", "analytics", "objectives", "audit"];

const SESSION_RETRY_MS = 3000;

const SIGN_IN_LINK = /^#link=(.+)$/;
const [, linkCode] = location.hash.match(SIGN_IN_LINK) ?? [];
// The link works only once, so it need not stay in the history.
if (linkCode) history.replaceState(null, "", "/");
// A sign-in link that is pasted into an open tab changes only the hash, which does not reload the page.
addEventListener("hashchange", () => SIGN_IN_LINK.test(location.hash) && location.reload());

/** Return the current session. If `raftchaos console` opened the page with a sign-in link, redeem that first. */
async function loadSession() {
  let linkProblem;
  if (linkCode)
    await post("/session", { link: linkCode }).then(
      ({ secret }) => saveCredential(secret),
      (problem) => (linkProblem = problem),
    );
  return request("/session").catch((problem) => Promise.reject(linkProblem ?? problem));
}

/** The root component, which shows the sign-in page until there is a session. */
function Console() {
  const [session, setSession] = useState(null);
  // This is the reason why there is no session.
  const [problem, setProblem] = useState(null);
  const showSignIn = (reason) => {
    setSession(null);
    setProblem(reason);
    if (!reason.status || reason.status >= 500)
      setTimeout(() => loadSession().then(setSession, showSignIn), SESSION_RETRY_MS);
  };
  useEffect(() => {
    onSignedOut(showSignIn);
    initialSession.then(setSession, showSignIn);
    requestCredentialFromTabs(() => loadSession().then(setSession, showSignIn));
  }, []);
  if (!session) return problem && <SignIn onSignedIn={setSession} problem={problem} />;
  const signOut = async () => {
    if (hasConsoleSession())
      await request("/session", { method: "DELETE" }).catch((failure) => {
        // A session ends with the `raftchaos console` that holds it.
        if (failure.status) throw failure;
      });
    clearCredential();
    showSignIn(new ApiError(401, { detail: "you have signed out", code: "left" }));
  };
  return (
    <Session.Provider value={session}>
      <Shell onSignOut={signOut} />
    </Session.Provider>
  );
}

/** The layout around the current page. It also provides the Connectivity context. */
function Shell({ onSignOut }) {
  const session = useContext(Session);
  const { segments, visit } = useRoute();
  const [pageKey, ...detailSegments] = segments;
  const [isStreamOpen, setStreamOpen] = useState(true);
  const headerRef = useRef(null);
  useLayoutEffect(() => publishHeight(headerRef.current), []);
  const { data: status, problem, atMs } = useQuery("/status?otherNodes=false", { seconds: 3 });
  useEffect(() => subscribeToEvents(setStreamOpen), []);
  const [title, MainPage, DetailPage] = PAGES[Object.hasOwn(PAGES, pageKey) ? pageKey : ""];
  const Page = detailSegments.length && DetailPage ? DetailPage : MainPage;
  useLayoutEffect(() => {
    document.title = `${detailSegments.join("/") || title} · raftchaos`;
  }, [segments]);
  useLayoutEffect(() => {
    // The first page leaves the focus alone, so that screen readers start at the top.
    if (visit > 0) document.querySelector("main h1")?.focus();
    scrollTo(0, 0);
    document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  }, [visit]);
  const reach = problem ? 0 : status?.stale ? PEER : MAJORITY;
  // Without a quorum, every fault is reverted when its lease expires.
  const lacksQuorum = status?.stale && !status.quorum.hasQuorum;
  const staleSinceMs = status?.stale ? status.lastQuorumContactMs : problem ? atMs : 0;
  // `raftchaos console` tries all peers, but the page of a peer can ask only that one.
  const silentPeer = problem && !hasConsoleSession() ? status?.name : undefined;
  const { data: cluster } = useQuery(!hasConsoleSession() && "/nodes", { seconds: 60, events: false });
  const pages = Object.entries(PAGES).filter(([key]) => !(session.namespace && CLUSTER_PAGES.includes(key)));
  const isLive = isStreamOpen && reach === MAJORITY;
  return (
    <Connectivity.Provider value={{ reach, staleSinceMs, lacksQuorum, silentPeer }}>
      <a class="skip" href="#main" onClick={skipToMain}>
        Skip to the page
      </a>
      <header class="top" ref={headerRef}>
        <HaltButton userName={session.name} halted={status?.halted} />
        <a class="brand" href="#/">
          <img src="/console/icon.svg" alt="" width="22" height="22" />
          raftchaos
        </a>
        <nav aria-label="Pages">
          {pages.map(([key, [label]]) => (
            <a key={key} href={`#/${key}`} aria-current={key === pageKey ? "page" : undefined}>
              {label}
            </a>
          ))}
        </nav>
        <span class={`link ${isLive ? "good" : "doubt"}`} role="status">
          {isLive ? (status ? `Live from ${status.name}` : "") : reach === PEER ? "Not live" : "Reconnecting…"}
        </span>
      </header>
      {status?.halted && <HaltBanner status={status} />}
      {status && <LeftBehindBanner status={status} />}
      {reach < MAJORITY && (
        <StaleDataBanner
          status={status}
          connectionProblem={problem}
          silentPeer={silentPeer}
          nodes={cluster?.nodes}
          lacksQuorum={lacksQuorum && !problem}
          staleSinceMs={staleSinceMs}
        />
      )}
      {status?.tasksUnfinished > 0 && Page !== Overview && (
        <BrokenServicesBanner exceptTaskId={Page === Task && detailSegments.join("/")} />
      )}
      <main id="main" tabIndex={-1} class={reach < MAJORITY ? "past" : ""}>
        <ErrorBoundary key={visit}>
          <Page name={detailSegments.join("/")} segments={detailSegments} status={status} connectionProblem={problem} />
        </ErrorBoundary>
      </main>
      <footer>
        <span>
          {session.name} ({session.role})
        </span>
        {session.namespace && <span>namespace {session.namespace}</span>}
        {status && <span>raftchaos {status.version}</span>}
        {status && <span>cluster {status.cluster.slice(0, 8)}</span>}
        {status?.insecure && <span class="state doubt">insecure: anyone who can reach it controls it</span>}
        <ActionButton class="plain" needs={0} perform={onSignOut}>
          Sign out
        </ActionButton>
      </footer>
    </Connectivity.Provider>
  );
}

/** Keep the CSS variable `--header-height` up to date, until the returned function is called. */
function publishHeight(header) {
  const { style } = document.documentElement;
  const observer = new ResizeObserver(() => style.setProperty("--header-height", `${header.offsetHeight}px`));
  observer.observe(header);
  return () => observer.disconnect();
}

/** Show the error of a page that has crashed. The rest of the console keeps working, above all the halt button. */
function ErrorBoundary({ children }) {
  const [error] = useErrorBoundary((caught) => console.error(caught));
  return error ? (
    <ProblemAlert
      problem={{
        message: `This page has a bug: ${error.message}`,
        hint: "The other pages work. `raftchaos` on the command line does all that they do.",
      }}
    />
  ) : (
    children
  );
}

function skipToMain(event) {
  // Changing the hash would navigate away from the current page.
  event.preventDefault();
  document.getElementById("main").focus();
}

function HaltButton({ userName, halted }) {
  const isOperator = useHasRole("operator");
  if (!isOperator) return null;
  return (
    <ActionButton
      class="halt"
      needs={0}
      disabled={halted}
      busyLabel="Halting…"
      perform={() => halt(`by ${userName}, in the console`)}
      title="Revert all faults everywhere, now"
    >
      {halted ? "Halted" : "Halt all"}
    </ActionButton>
  );
}

/** A banner for data that may be out of date. It says since when, and what happens to the faults meanwhile. */
function StaleDataBanner({ status, connectionProblem, silentPeer, nodes = [], lacksQuorum, staleSinceMs }) {
  let headline;
  if (silentPeer) headline = `the peer ${silentPeer} does not respond`;
  else if (connectionProblem) headline = "no peer responds";
  else if (lacksQuorum) headline = `this peer, ${status.name}, cannot reach a majority`;
  else headline = status.staleReason;
  const otherNodes = nodes.filter(({ name, role }) => silentPeer && name !== silentPeer && role === "voter");
  const localFaults = status?.activeFaults.length ? "some are still active" : "none is active";
  return (
    <aside class="notice" aria-label="Connection">
      <p role="alert">
        <strong>
          {capitalize(headline)}
          {staleSinceMs > 0 && `; what you see is from ${formatTime(staleSinceMs)}`}.
        </strong>{" "}
        {connectionProblem && (
          <ApiMessage text="This page reconnects automatically. To revert all faults, run `raftchaos halt` on the machine of a peer." />
        )}
        {lacksQuorum &&
          `Nothing can start here, and this peer reverts its faults: ${localFaults} at ${status.name}. Peers that have a majority continue.`}
      </p>
      {otherNodes.length > 0 && (
        <p>
          The other voters serve this page too:{" "}
          {otherNodes.map(({ name, apiAddress }, index) => (
            <span key={name}>
              {index > 0 && ", "}
              <a href={`${location.protocol}//${apiAddress}${location.pathname}${location.hash}`}>
                {name} at {apiAddress}
              </a>
            </span>
          ))}
        </p>
      )}
      {lacksQuorum && <p class="soft">{capitalize(status.staleReason)}.</p>}
    </aside>
  );
}

/** A banner that lists the running experiments whose service broke, except the one that the page already shows. */
function BrokenServicesBanner({ exceptTaskId }) {
  // The API lists unfinished tasks first.
  const { data } = useQuery("/tasks?limit=12");
  const brokenTasks = data?.tasks.filter((task) => task.breach && !hasEnded(task) && task.id !== exceptTaskId) ?? [];
  if (!brokenTasks.length) return null;
  return (
    <aside class="notice broken" aria-label="Broken services">
      {brokenTasks.map((task) => (
        <p role="alert" key={task.id}>
          <strong>A service broke</strong> in the experiment <a href={encodePath`#/tasks/${task.id}`}>{task.name}</a>.
        </p>
      ))}
    </aside>
  );
}

/** A banner that says that the cluster is halted and why, and lets an admin resume. */
function HaltBanner({ status: { name, quorum, halts } }) {
  const isAdmin = useHasRole("admin");
  const { reverts, problem } = useReverts();
  const confirmation = {
    title: "Resume experiments?",
    text: "New experiments may start again, and schedules continue. Those that were halted stay ended.",
    confirmLabel: "Resume",
    cancelLabel: "Stay halted",
  };
  return (
    <aside class="halted" aria-label="Halt">
      <div>
        <p role="alert">
          {reverts?.settled ? (
            <>
              <strong>Everything is halted.</strong> No experiment can start, and {describeSettled(reverts)}.
            </>
          ) : quorum.hasQuorum ? (
            <>
              <strong>Halted, but not every revert is confirmed.</strong>{" "}
              {!reverts && (problem ? "The nodes cannot be asked." : "Asking the nodes…")}
            </>
          ) : (
            <>
              <strong>Only {name} and the peers that it reaches are halted.</strong> There is no quorum: others may not
              know of it yet.
            </>
          )}
        </p>
        {reverts && <UnconfirmedReverts reverts={reverts} />}
        <ul>
          {halts.map((activeHalt) => (
            <li key={activeHalt.id}>
              {activeHalt.reason || "no reason given"} · <RelativeTime ms={activeHalt.wallMs} />
            </li>
          ))}
        </ul>
      </div>
      {isAdmin ? (
        <ActionButton confirmation={confirmation} perform={() => post("/resume")}>
          Resume…
        </ActionButton>
      ) : (
        <span>An admin can resume.</span>
      )}
    </aside>
  );
}

// Start this request before rendering, because everything else waits for it.
const initialSession = loadSession();
render(<Console />, document.body);
