// The operators' secret, and the actions that need it. The secret is only in memory:
// no cookie and no storage has it, so no other page can use it.

import { onSubmit, show } from "./dialogs.js";
import { request } from "./request.js";

const $ = (id) => document.getElementById(id);
const TIMEOUT_MS = 30000;
export let secret = null;

// Loading the page again forgets the secret and all that it has shown. Only the reason stays.
export function lock(reason = "") {
  history.replaceState({ reason }, "");
  location.reload();
}

export let whyLocked = history.state?.reason ?? "";
history.replaceState(null, "");

export function offerActions(onChange) {
  $("unlock")?.addEventListener("click", () => (secret === null ? show($("sign-in"), { title: "Unlock" }) : lock()));
  onSubmit($("sign-in"), async () => {
    const given = $("secret").value.trim();
    await request("ui/operator", { secret: given, timeoutMs: TIMEOUT_MS });
    [secret, whyLocked] = [given, ""];
    $("unlock").textContent = "Lock";
    onChange();
  });
  onSubmit($("confirm"), async (order, isShown) => {
    const act = "limit" in order ? changeLimit : order.group ? repairGroup : order.task ? repairTask : actOnNode;
    return act(order, isShown).finally(onChange);
  });
  document.addEventListener("click", ({ target }) => {
    const button = target.closest("[data-action]");
    if (!button) return;
    const { action, explanation = action } = button.dataset;
    const order = { ...button.dataset, title: button.getAttribute("aria-label") };
    $("progress").hidden = true;
    $("limit-name").hidden = $("limit-name").disabled = order.limit !== "";
    $("limit-key").hidden = $("limit-key").disabled = !order.limit || "limitKey" in order;
    $("question").textContent = `${order.title}?`;
    $("yes").textContent = button.textContent;
    for (const text of $("confirm").querySelectorAll("[data-for]")) text.hidden = text.dataset.for !== explanation;
    show($("confirm"), order);
  });
}

async function post(path, body) {
  return JSON.parse(await request(path, { secret, timeoutMs: TIMEOUT_MS, body: JSON.stringify(body) }));
}

const unchanged = (action) => `nothing has changed, since it was ${action === "pause" ? "paused already" : "not paused"}`;

async function actOnNode({ action, node, actor }) {
  const { changed, state, handlers } = await post("ui/action", { action, node, actor });
  if (action === "drain") return "begun; its row shows when the node has ended";
  if (changed === false) return unchanged(action);
  if (action === "pause") return handlers ? `paused; ${handlers} of its handlers still running` : "done";
  return state && state !== "running" ? `done; it is ${state}` : "done";
}

async function changeLimit({ action, limit, limitKey }) {
  const key = limitKey === undefined ? $("limit-key").value : decodeURIComponent(limitKey);
  const name = decodeURIComponent(limit) || $("limit-name").value;
  const { changed } = await post("ui/limits", { action, name, key });
  return changed ? "done" : unchanged(action);
}

async function repairTask({ action, kind, entityKey, task }) {
  const done = await post("ui/tasks", { action, kind, key: decodeURIComponent(entityKey), id: Number(task) });
  if (!done.changed) throw new Error(`the task has moved on, so there is nothing to ${action}`);
  return "accepted; its timeline shows what follows";
}

// Lists a group, and changes the listed tasks in batches until its dialog closes. Returns what it has done.
async function repairGroup(order, isShown) {
  const { action, kind, group } = order;
  const [bar, text] = $("progress").children;
  const [batches, failures] = [[], []];
  let [after, changed] = [null, 0];
  const result = () => `${changed} ${action === "retry" ? "retried" : "cancelled"}`;
  const stopped = () => `stopped, ${result()}, ${failures.length} failed`;
  $("progress").hidden = false;
  bar.removeAttribute("value");
  text.textContent = "Listing the tasks…";
  do {
    const page = await post("ui/tasks", { action: "list", kind, group, after });
    if (!isShown()) return stopped();
    batches.push(page.rows.map(({ key, id }) => [key, id]));
    after = page.after;
  } while (after);
  const count = batches.flat().length;
  if (action === "cancel" && count > order.count) {
    order.count = count;
    $("progress").hidden = true;
    throw new Error(`the group now has ${count} tasks; confirm again to cancel them all`);
  }
  const shown = Number(order.count);
  for (const tasks of batches.filter((batch) => batch.length)) {
    if (!isShown()) return stopped();
    Object.assign(bar, { max: count, value: changed + failures.length });
    text.textContent = `${result()}. Closing this dialog stops it.`;
    const done = await post("ui/tasks", { action, kind, group, tasks }).catch((error) => {
      throw Object.assign(error, { message: `${error.message}; ${result()} before that` });
    });
    changed += done.changed;
    order.count -= done.changed;
    failures.push(...done.failures);
  }
  if (isShown()) $("progress").hidden = true;
  if (failures.length) throw new Error(`${failures.length} of them, first ${failures[0].key}: ${failures[0].error}; ${result()}`);
  return shown > changed ? `${result()}; ${shown - changed} had moved on meanwhile` : result();
}
