// Keeps the picture current and says how current it is. What the user has chosen is in the
// address, so it can be shared and survives a reload.

import { Feed } from "./feed.js";
import { morph } from "./morph.js";
import { lock, offerActions, secret, whyLocked } from "./operator.js";
import { WrongSecret, request } from "./request.js";

const $ = (id) => document.getElementById(id);
const REFUSED = "This page has locked itself, because the node no longer accepts your secret. Unlock it with the new one.";
const isPrivate = $("locked") !== null; // every picture needs the secret
const isLocked = () => isPrivate && secret === null;
const feed = new Feed(() => (feed.mode === "full" ? showStatus() : refresh()), !isPrivate);
let updated = Date.now();
let failure = "";
let isFrozen = false;
let isFetching = false;
let isWanted = false;
let fetchedSearch = location.search;
let soughtKey = null;
let soughtList = null;
let typing;

// One request at a time: a slow browser skips pictures, and nothing piles up.
async function refresh() {
  if (isLocked()) return;
  isWanted = true;
  if (isFetching) return;
  isFetching = true;
  while (isWanted) {
    isWanted = false;
    try {
      await fetchPicture();
      failure = "";
    } catch (error) {
      if (error instanceof WrongSecret) lock(secret === null ? "" : REFUSED);
      failure = error.message;
    }
    showStatus();
  }
  isFetching = false;
}

async function fetchPicture() {
  fetchedSearch = location.search;
  const html = await request(`ui/picture${fetchedSearch}`, { secret, timeoutMs: 15000 });
  const picture = new DOMParser().parseFromString(html, "text/html");
  if (!picture.getElementById("summary")) throw new Error("the answer is another page; reload this one to log in again");
  feed.setInterval(1000 * picture.getElementById("summary").dataset.interval);
  document.title = picture.title;
  if (picture.getElementById("main").dataset.page !== $("main").dataset.page) {
    const hadFocus = $("main").contains(document.activeElement);
    $("main").replaceWith(picture.getElementById("main"));
    if (hadFocus) $("main").focus();
    scrollTo(0, 0);
  }
  for (const part of [...picture.body.children]) morph($(part.id), part);
  updated = Date.now();
  if (soughtKey && $("entity")?.dataset.key === soughtKey) {
    $("entity").scrollIntoView({ block: "nearest" }); // on a narrow page it is below the keys
    soughtKey = null;
  }
  if (soughtList && fetchedSearch === location.search) {
    ($(soughtList) ?? $("keys"))?.scrollIntoView({ block: "nearest" }); // `keys` says who sees lists
    soughtList = null;
  }
}

function status() {
  const from = `This picture is from ${new Date(updated).toLocaleString()}`;
  if (isLocked()) return ["Locked", ""];
  if (isFrozen) return ["Frozen", ""];
  if (feed.mode === "full") {
    return ["Stale", `${from}: this node has too many open pages. Close one, or open the page of another node.`];
  }
  if (failure || Date.now() - updated > feed.patienceMs) {
    return ["Stale", `${from}: ${failure || "no newer one has arrived"}. Trying again.`];
  }
  if (feed.mode === "buffered") {
    return ["Polling", "Server-sent events do not arrive, so this page polls. A proxy probably buffers them."];
  }
  return [{ live: "Live", lost: "Polling", taken: "Polling", private: "Polling", connecting: "Connecting" }[feed.mode], ""];
}

function showStatus() {
  const [word, problem] = status();
  const notice = problem || whyLocked;
  document.body.dataset.status = word;
  // Only if it differs: a screen reader reads out each change.
  if ($("status").textContent !== word) $("status").textContent = word;
  if ($("notice").textContent !== notice) $("notice").textContent = notice;
}

function follow() {
  if (isFrozen || document.hidden) feed.stop();
  else feed.start();
}

function choose(choices) {
  const url = new URL(location);
  for (const [name, value] of choices) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  history.replaceState(null, "", url.pathname + url.search + url.hash); // a login may be in the rest
  refresh();
}

// Opens another page in this document, since a new document would forget the secret.
function visit(query) {
  const isSameKey = query.get("key") === new URLSearchParams(location.search).get("key");
  soughtKey = isSameKey ? null : query.get("key");
  history.pushState(null, "", location.pathname + (query.get("entities") ? `?${query}` : ""));
  showAddress();
}

function showAddress() {
  clearTimeout(typing);
  const query = new URLSearchParams(location.search);
  for (const input of $("choices").elements) {
    if (input.name && input.type !== "hidden") input.value = query.get(input.name) ?? "";
  }
  refresh();
}

// A link to a section causes this event too, and must leave a frozen picture as it is.
addEventListener("popstate", () => location.search !== fetchedSearch && showAddress());
document.addEventListener("input", ({ target }) => {
  if (target.form !== $("choices")) return;
  clearTimeout(typing);
  typing = setTimeout(() => choose(new FormData($("choices"))), 150);
});
$("choices").addEventListener("submit", (event) => event.preventDefault());
document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href^='?']");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  const query = new URLSearchParams(link.search);
  soughtList = link.hash.slice(1);
  if (query.has("entities")) visit(query);
  else choose(query);
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.closest("input, select, dialog")) return;
  event.preventDefault();
  (document.querySelector("#prefix:enabled, #where") ?? $("filter")).focus();
});
$("freeze").addEventListener("click", () => {
  isFrozen = !isFrozen;
  $("freeze").setAttribute("aria-pressed", isFrozen);
  follow();
  if (isFrozen) showStatus();
});
document.addEventListener("visibilitychange", follow);
setInterval(showStatus, 1000);
setInterval(() => failure && !isFrozen && !document.hidden && refresh(), 3000);
offerActions(() => {
  if ($("locked")) updated = Date.now(); // there is no old picture
  refresh();
});
follow();
showStatus();
