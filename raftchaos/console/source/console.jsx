// The console: who is signed in, which page is shown, and what is on every page.
import { render } from "preact";
import { useContext, useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Analytics } from "./analytics.jsx";
import { Audit } from "./audit.jsx";
import { Problem, ask, halt, onSignedOut, path, tell } from "./api.js";
import { Composer } from "./composer.jsx";
import { Fault, Faults } from "./faults.jsx";
import { MAJORITY, PEER, Reach, follow, useAnswer } from "./live.js";
import { Nodes } from "./nodes.jsx";
import { Overview } from "./overview.jsx";
import { Action, Moment, Told, Trouble } from "./parts.jsx";
import { Proxies } from "./proxies.jsx";
import { Schedules } from "./schedules.jsx";
import { Session, askTabs, forget, keep, useMay } from "./session.js";
import { SignIn } from "./signin.jsx";
import { Task } from "./task.jsx";
import { Tasks } from "./tasks.jsx";
import { few, hasEnded, sentence, timeOf } from "./words.js";

/** The pages by the first part of their address, with their name in the navigation. */
const PAGES = {
  "": ["Overview", Overview],
  tasks: ["Experiments", Tasks, Task],
  compose: ["Compose", Composer],
  faults: ["Faults", Faults, Fault],
  nodes: ["Nodes", Nodes],
  proxies: ["Proxies", Proxies],
  analytics: ["Analytics", Analytics],
  schedules: ["Schedules", Schedules],
  audit: ["Audit", Audit],
};

const AGAIN = 3000; // ms until a peer is asked again who has signed in

const LINK = /^#link=(.+)$/;
const [, link] = location.hash.match(LINK) ?? [];
if (link) history.replaceState(null, "", "/"); // it is good once, and need not stay in the history
addEventListener("hashchange", () => LINK.test(location.hash) && location.reload()); // put into a page that is open

/** Who has signed in: by the link with which `raftchaos console` opens the page, or before. */
async function enter() {
  let why;
  if (link)
    await tell("/session", { link }).then(
      ({ secret }) => keep(secret),
      (problem) => (why = problem),
    );
  return ask("/session").catch((problem) => Promise.reject(why ?? problem));
}

/** The parts of the address after #/; none for an address that nobody has made here. */
function place() {
  try {
    return location.hash.replace(/^#\/?/, "").split("/").map(decodeURIComponent);
  } catch {
    return [""];
  }
}

function usePlace() {
  const [parts, setParts] = useState(place);
  useEffect(() => {
    const moved = () => setParts(place());
    addEventListener("hashchange", moved);
    return () => removeEventListener("hashchange", moved);
  }, []);
  return parts;
}

function Console() {
  const [session, setSession] = useState(null);
  const [problem, setProblem] = useState(null); // why there is none
  const outside = (why) => {
    setSession(null);
    setProblem(why);
    if (!why.status || why.status >= 500) setTimeout(() => enter().then(setSession, outside), AGAIN);
  };
  useEffect(() => {
    onSignedOut(outside);
    entering.then(setSession, outside);
    askTabs(() => enter().then(setSession, outside));
  }, []);
  if (!session) return problem && <SignIn onDone={setSession} problem={problem} />;
  const leave = () => {
    forget();
    outside(new Problem(401, { detail: "you have signed out", code: "left" }));
  };
  return (
    <Session.Provider value={session}>
      <Shell leave={leave} />
    </Session.Provider>
  );
}

function Shell({ leave }) {
  const session = useContext(Session);
  const [name, ...rest] = usePlace();
  const [live, setLive] = useState(true);
  const moved = useRef(false);
  const { data: status, problem, atMs } = useAnswer("/status", { seconds: 3 });
  useEffect(() => follow(setLive), []);
  const [title, List, One] = PAGES[Object.hasOwn(PAGES, name) ? name : ""];
  const Page = rest.length && One ? One : List;
  useLayoutEffect(() => {
    document.title = `${rest.join("/") || title} · raftchaos`;
    if (moved.current) document.querySelector("main h1")?.focus(); // the first page is read from its top
    moved.current = true;
    scrollTo(0, 0);
    document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  }, [name, rest.join("/")]);
  const reach = problem ? 0 : status?.stale ? PEER : MAJORITY;
  const alone = status?.stale && !status.quorum.hasQuorum; // then every fault ends by itself
  const pastMs = status?.stale ? status.confirmedMs : problem ? atMs : 0;
  const reached = live && reach === MAJORITY;
  return (
    <Reach.Provider value={{ reach, pastMs, alone }}>
      <a class="skip" href="#main" onClick={skip}>
        Skip to the page
      </a>
      <header class="top">
        <HaltButton name={session.name} halted={status?.halted} />
        <a class="brand" href="#/">
          <img src="/console/icon.svg" alt="" width="22" height="22" />
          raftchaos
        </a>
        <nav aria-label="Pages">
          {Object.entries(PAGES).map(([key, [words]]) => (
            <a key={key} href={`#/${key}`} aria-current={key === name ? "page" : undefined}>
              {words}
            </a>
          ))}
        </nav>
        <span class={`link ${reached ? "good" : "doubt"}`} role="status">
          {reached ? (status ? `Live from ${status.name}` : "") : reach === PEER ? "Not live" : "Reconnecting…"}
        </span>
      </header>
      {status?.halted && <Halted status={status} />}
      {reach < MAJORITY && <Past status={status} away={problem} alone={alone && !problem} ms={pastMs} />}
      {status?.tasksUnfinished > 0 && Page !== Overview && <Broken but={Page === Task && rest.join("/")} />}
      <main id="main" tabIndex={-1} class={reach < MAJORITY ? "past" : ""}>
        <Guarded key={location.hash}>
          <Page name={rest.join("/")} status={status} away={problem} />
        </Guarded>
      </main>
      <footer>
        <span>
          {session.name} ({session.role})
        </span>
        {status && <span>raftchaos {status.version}</span>}
        {status && <span>cluster {status.cluster.slice(0, 8)}</span>}
        {status?.insecure && <span class="state doubt">insecure: anyone who can reach it controls it</span>}
        <Action class="plain" needs={0} does={leave}>
          Sign out
        </Action>
      </footer>
    </Reach.Provider>
  );
}

/** A page with a defect says so; what is around it, above all the button that halts, goes on. */
function Guarded({ children }) {
  const [error] = useErrorBoundary((found) => console.error(found));
  return error ? (
    <Trouble
      problem={{
        message: `This page has a bug: ${error.message}`,
        hint: "The other pages work. `raftchaos` on the command line does all that they do.",
      }}
    />
  ) : (
    children
  );
}

function skip(event) {
  event.preventDefault(); // the address stays that of the page
  document.getElementById("main").focus();
}

function HaltButton({ name, halted }) {
  const may = useMay("operator");
  if (!may) return null;
  return (
    <Action
      class="halt"
      needs={0}
      disabled={halted}
      doing="Halting…"
      does={() => halt(`by ${name}, in the console`)}
      title="Revert all faults everywhere, now"
    >
      {halted ? "Halted" : "Halt all"}
    </Action>
  );
}

/** Above every page that may not be true any more: since when, and what happens meanwhile. */
function Past({ status, away, alone, ms }) {
  const head = away
    ? "no peer responds"
    : alone
      ? `this peer, ${status.name}, cannot reach a majority`
      : status.staleReason;
  const here = status?.activeFaults.length ? "some are still active" : "none is active";
  return (
    <aside class="notice" aria-label="Connection">
      <p role="alert">
        <strong>
          {sentence(head)}
          {ms > 0 && `; what you see is from ${timeOf(ms)}`}.
        </strong>{" "}
        {away && (
          <Told text="This page reconnects automatically. To revert all faults, run `raftchaos halt` on the machine of a peer." />
        )}
        {alone && `Nothing can start, and every fault ends by itself within seconds: ${here} at ${status.name}.`}
      </p>
      {alone && <p class="soft">{sentence(status.staleReason)}.</p>}
    </aside>
  );
}

/** Above every page that does not say it itself: the experiments under way whose service broke, `but` the one shown. */
function Broken({ but }) {
  const { data } = useAnswer("/tasks?limit=12"); // those under way come first
  const broken = data?.tasks.filter((task) => task.brokeIn && !hasEnded(task) && task.id !== but) ?? [];
  if (!broken.length) return null;
  return (
    <aside class="notice broken" aria-label="Broken services">
      {broken.map((task) => (
        <p role="alert" key={task.id}>
          <strong>A service broke</strong> in the experiment <a href={path`#/tasks/${task.id}`}>{task.name}</a>.
        </p>
      ))}
    </aside>
  );
}

function Halted({ status: { name, quorum, halts, faulty } }) {
  const may = useMay("admin");
  const sure = {
    title: "Resume experiments?",
    text: "New experiments may start again, and schedules continue. Those that were halted stay ended.",
    yes: "Resume",
    no: "Stay halted",
  };
  return (
    <aside class="halted" aria-label="Halt">
      <div>
        <p role="alert">
          {quorum.hasQuorum ? (
            <>
              <strong>Everything is halted.</strong> No experiment can start, and{" "}
              {faulty.length ? `faults are still active at ${few(faulty)}.` : "all faults are reverted."}
            </>
          ) : (
            <>
              <strong>Only {name} and the peers that it reaches are halted.</strong> There is no quorum: others may not
              know of it yet.
            </>
          )}
        </p>
        <ul>
          {halts.map((one) => (
            <li key={one.id}>
              {one.reason || "no reason given"} · <Moment ms={one.wallMs} />
            </li>
          ))}
        </ul>
      </div>
      {may ? (
        <Action sure={sure} does={() => tell("/resume")}>
          Resume…
        </Action>
      ) : (
        <span>An admin can resume.</span>
      )}
    </aside>
  );
}

const entering = enter(); // at once: everything else waits for it
render(<Console />, document.body);
