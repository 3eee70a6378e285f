// Stores the user's credential, shares it between tabs, and checks the user's role.
import { createContext } from "preact";
import { useContext } from "preact/hooks";

const STORAGE_KEY = "raftchaos-session";
const TOKEN_PREFIX = "rct_";
const loadCredential = () => sessionStorage.getItem(STORAGE_KEY) ?? "";

/** Store the credential for later requests: an API token, or the session secret from `raftchaos console`. */
export const saveCredential = (secret) => sessionStorage.setItem(STORAGE_KEY, secret.replace(/@.*|[^!-~]/g, ""));

// The credential is not a cookie, because browsers send cookies to every port of a host. Both sessionStorage and this
// channel are limited to the page's origin, which includes the port. An empty secret means that the user has signed
// out.
const tabChannel = new BroadcastChannel(STORAGE_KEY);
let signedInListener = () => {};
tabChannel.onmessage = ({ data: { asks: isRequest, secret } }) => {
  if (isRequest && loadCredential()) tabChannel.postMessage({ secret: loadCredential() });
  else if (secret === "") saveCredential("");
  else if (secret && !loadCredential()) {
    saveCredential(secret);
    signedInListener();
  }
};

/**
 * Ask the other tabs for the credential, which a newly opened tab lacks. `listener` is called if one of them has it.
 */
export function requestCredentialFromTabs(listener) {
  signedInListener = listener;
  if (!loadCredential()) tabChannel.postMessage({ asks: true });
}

/** Return whether the credential is a session of `raftchaos console`. A token is its owner's, and outlives the page. */
export const hasConsoleSession = () => loadCredential() !== "" && !loadCredential().startsWith(TOKEN_PREFIX);

/** Forget the credential in all tabs. */
export function clearCredential() {
  saveCredential("");
  tabChannel.postMessage({ secret: "" });
}

/** Return the headers that authenticate a request. */
export const authHeaders = () => (loadCredential() ? { Authorization: `Bearer ${loadCredential()}` } : {});

const ROLES = ["viewer", "operator", "admin"];

/** The user who is signed in, with a `name` and a `role`. */
export const Session = createContext(null);

/** Return whether the user has this role or a higher one. */
export const useHasRole = (role) => ROLES.indexOf(useContext(Session).role) >= ROLES.indexOf(role);
