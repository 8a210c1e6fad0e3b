// Requests to the node, which may be behind a login proxy.

// Not relative to the document: `fetch` refuses its address if that has a password in it.
export const addressOf = (path) => new URL(path, location.origin + location.pathname).href;

export class WrongSecret extends Error {}
export class NoAnswer extends Error {}

// Returns the text of the answer. The message of an error is a clause for the user.
export async function request(path, { secret, timeoutMs, body }) {
  // Not `Authorization`, which belongs to the proxy. A header has bytes, not characters.
  const headers = secret === null ? {} : { "Clusterkit-Operator-Secret": String.fromCharCode(...new TextEncoder().encode(secret)) };
  const options = { method: body ? "POST" : "GET", headers, body, signal: AbortSignal.timeout(timeoutMs) };
  let response, text;
  try {
    response = await fetch(addressOf(path), { ...options, redirect: "manual" }); // the secret follows no redirect
    text = await response.text();
  } catch {
    throw new NoAnswer("the node does not answer");
  }
  if (response.ok) return text;
  const error = errorIn(text);
  if (response.status === 403 && error === "unauthorized") throw new WrongSecret("that is not the operators' secret");
  if (response.type === "opaqueredirect" || [401, 403].includes(response.status)) {
    throw new Error("a proxy refuses the request; reload the page to log in again");
  }
  throw new Error(error ?? `the answer has status ${response.status}`);
}

function errorIn(text) {
  try {
    return JSON.parse(text).error;
  } catch {
    return undefined; // the page of a proxy
  }
}
