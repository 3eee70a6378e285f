// The address of the page, which is the only record of what the console shows.
import { useLayoutEffect, useState } from "preact/hooks";
import { encodePath } from "./api.js";

const REPLACE_EVENT = "addressreplace";

/** Return the segments of the address after "#/". A malformed address leads to the overview. */
function currentSegments() {
  try {
    return location.hash
      .replace(/^#\/?|\?.*$/g, "")
      .split("/")
      .map(decodeURIComponent);
  } catch {
    return [""];
  }
}

/** Return the `segments` of the address, and the number of the `visit`, which rises whenever the user opens a page. */
export function useRoute() {
  const [route, setRoute] = useState(() => ({ segments: currentSegments(), visit: 0 }));
  // An ordinary effect runs after the first paint, and would miss a change before that.
  useLayoutEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const onNavigate = () => setRoute(({ visit }) => ({ segments: currentSegments(), visit: visit + 1 }));
    const onReplace = () => setRoute(({ visit }) => ({ segments: currentSegments(), visit }));
    addEventListener("hashchange", onNavigate, { signal });
    addEventListener(REPLACE_EVENT, onReplace, { signal });
    return () => controller.abort();
  }, []);
  return route;
}

/** Put a choice within a page into the address. The page keeps its focus and its scroll position. */
export function replaceAddress(address) {
  history.replaceState(null, "", address);
  dispatchEvent(new Event(REPLACE_EVENT));
}

/** Return the words of the page's search, and a function that sets them. They outlast Back and a reload. */
export function useSearch() {
  const [search, setSearch] = useState(() => new URLSearchParams(location.hash.split("?")[1]).get("search") ?? "");
  const changeSearch = (text) => {
    history.replaceState(null, "", location.hash.split("?")[0] + (text && encodePath`?search=${text}`));
    setSearch(text);
  };
  return [search, changeSearch];
}

export const suiteAddress = (name) => encodePath`#/services/suites/${name}`;
export const suiteEditorAddress = (name) => `${suiteAddress(name)}/edit`;
export const suiteRunAddress = (id) => encodePath`#/services/runs/${id}`;
