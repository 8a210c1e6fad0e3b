// Requests to the node, which may be behind a login proxy.

// Not relative to the document: `fetch` refuses its address if that has a password in it.
export const addressOf = (path) => new URL(path, location.origin + location.pathname).href;

export class WrongSecret extends Error {}
export class Unconfirmed extends Error {} // no failure: the request may have acted, or may still act

// A browser opens six connections to a host, and the stream and the pictures need two.
// So a further action ends the wait for the oldest, instead of being sent only after it.
const MAX_ACTIONS = 4;
const actions = new Set(); // the `AbortController` of each, oldest first
const DISPLACED = `the page waits only for the latest ${MAX_ACTIONS} actions`;

function makeRoomFor(action) {
  actions.add(action);
  if (actions.size <= MAX_ACTIONS) return;
  const [oldest] = actions;
  actions.delete(oldest);
  oldest.abort(DISPLACED);
}

// Returns the text of the answer. The message of an error is a clause for the user.
export async function request(path, { secret, timeoutMs, body }) {
  // Not `Authorization`, which belongs to the proxy. A header has bytes, not characters.
  const headers = secret === null ? {} : { "Clusterkit-Operator-Secret": String.fromCharCode(...new TextEncoder().encode(secret)) };
  const wait = new AbortController();
  const timer = setTimeout(() => wait.abort(), timeoutMs);
  if (body) makeRoomFor(wait);
  const options = { method: body ? "POST" : "GET", headers, body, signal: wait.signal };
  const unanswered = (why) => (body ? new Unconfirmed(`${why}; it may have acted all the same`) : new Error(why));
  let response, text;
  try {
    response = await fetch(addressOf(path), { ...options, redirect: "manual" }); // the secret follows no redirect
    text = await response.text();
  } catch {
    throw unanswered(wait.signal.reason === DISPLACED ? DISPLACED : "the node does not answer");
  } finally {
    clearTimeout(timer);
    actions.delete(wait);
  }
  if (response.ok) return text;
  const { error, is_open: isOpen } = problemIn(text);
  if (response.status === 403 && error === "unauthorized") throw new WrongSecret("that is not the operators' secret");
  if (response.type === "opaqueredirect" || [401, 403].includes(response.status)) {
    throw new Error("a proxy refuses the request; reload the page to log in again");
  }
  if (error) throw isOpen ? new Unconfirmed(error) : new Error(error);
  const why = `the answer has status ${response.status}`;
  throw response.status >= 500 ? unanswered(why) : new Error(why); // a proxy may have given up waiting
}

function problemIn(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {}; // the page of a proxy
  }
}
