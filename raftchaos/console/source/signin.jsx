import { useState } from "preact/hooks";
import { Problem, ask } from "./api.js";
import { Trouble } from "./parts.jsx";
import { keep } from "./session.js";
import { sentence } from "./words.js";

const NOT_ACCEPTED = { detail: "token not accepted: unknown, expired or revoked" };

/** The page for somebody whom the cluster does not know, or while no peer can tell; `problem` says why. */
export function SignIn({ onDone, problem }) {
  const [token, setToken] = useState("");
  const [refused, setRefused] = useState(null);
  const tokens = location.protocol === "https:" && problem.status === 401; // `raftchaos console` takes its links only
  const away = !problem.status || problem.status >= 500; // the page asks again by itself
  const first = tokens && problem.code; // nobody has signed in yet, as the form says itself
  const submit = (event) => {
    event.preventDefault();
    setRefused(null);
    keep(token);
    ask("/session").then(onDone, (why) => setRefused(why.status === 401 ? new Problem(401, NOT_ACCEPTED) : why));
  };
  return (
    <main class="signin">
      <img src="/console/icon.svg" alt="" width="44" height="44" />
      <h1>{away ? "No peer responds" : "Sign in to raftchaos"}</h1>
      {problem.code === "left" && !refused ? (
        <p>{sentence(problem.message)}.</p>
      ) : (
        <Trouble problem={refused ?? (first || !problem.status ? null : problem)} as={refused ? "trouble" : "notice"} />
      )}
      {tokens && (
        <form onSubmit={submit}>
          <input type="text" name="username" autocomplete="username" value="raftchaos" hidden readOnly />
          <label>
            API token
            <input
              type="password"
              name="token"
              autocomplete="current-password"
              required
              value={token}
              onInput={(event) => setToken(event.target.value)}
            />
          </label>
          <button class="primary">Sign in</button>
        </form>
      )}
      <p class="soft">
        {away ? (
          <>
            On a machine of the cluster, <code>raftchaos peer</code> starts one. This page continues by itself then.
          </>
        ) : (
          <>
            On a machine with a peer, <code>raftchaos console</code> opens this page signed in.
          </>
        )}
      </p>
      {tokens && (
        <p class="soft">
          For any other machine, <code>raftchaos token create NAME --role operator</code> prints a token.
        </p>
      )}
    </main>
  );
}
