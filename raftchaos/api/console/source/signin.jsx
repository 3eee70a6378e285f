// The sign-in page, which is also shown while no peer responds to confirm the session.
import { useState } from "preact/hooks";
import { ApiError, request } from "./api.js";
import { ProblemAlert } from "./components.jsx";
import { saveCredential } from "./session.js";
import { capitalize } from "./format.js";

const NOT_ACCEPTED = { detail: "token not accepted: unknown, expired or revoked" };

/** `problem` is the reason why there is no session. `onSignedIn` receives the new session. */
export function SignIn({ onSignedIn, problem }) {
  const [token, setToken] = useState("");
  const [tokenProblem, setTokenProblem] = useState(null);
  // `raftchaos console` serves plain HTTP and accepts only its own sign-in links.
  const acceptsTokens = location.protocol === "https:" && problem.status === 401;
  // The console retries automatically in this case.
  const isUnreachable = !problem.status || problem.status >= 500;
  // The user has simply not signed in yet, which needs no message.
  const formIsSelfExplanatory = acceptsTokens && problem.code;
  const submit = (event) => {
    event.preventDefault();
    setTokenProblem(null);
    saveCredential(token);
    request("/session").then(onSignedIn, (error) =>
      setTokenProblem(error.status === 401 ? new ApiError(401, NOT_ACCEPTED) : error),
    );
  };
  return (
    <main class="signin">
      <img src="/console/icon.svg" alt="" width="44" height="44" />
      <h1>{isUnreachable ? "No peer responds" : "Sign in to raftchaos"}</h1>
      {problem.code === "left" && !tokenProblem ? (
        <p>{capitalize(problem.message)}.</p>
      ) : (
        <ProblemAlert
          problem={tokenProblem ?? (formIsSelfExplanatory || !problem.status ? null : problem)}
          variant={tokenProblem ? "trouble" : "notice"}
        />
      )}
      {acceptsTokens && (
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
        {isUnreachable ? (
          <>
            On a machine of the cluster, <code>raftchaos peer</code> starts one. This page continues by itself then.
          </>
        ) : (
          <>
            On a machine with a peer, <code>raftchaos console</code> opens this page signed in.
          </>
        )}
      </p>
      {acceptsTokens && (
        <p class="soft">
          For any other machine, <code>raftchaos token create NAME --role operator</code> prints a token.
        </p>
      )}
    </main>
  );
}
