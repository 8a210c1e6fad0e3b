// The operators' secret, and the actions that need it. The secret is only in memory:
// no cookie and no storage has it, so no other page can use it.

import { NoAnswer, request } from "./request.js";

const $ = (id) => document.getElementById(id);
const TIMEOUT_MS = 30000;
export let secret = null;
let order = null;

// Loading the page again forgets the secret and all that it has shown. Only the reason stays.
export function lock(reason = "") {
  history.replaceState({ reason }, "");
  location.reload();
}

export let whyLocked = history.state?.reason ?? "";
history.replaceState(null, "");

export function offerActions(onChange) {
  $("unlock")?.addEventListener("click", () => (secret === null ? show($("sign-in")) : lock()));
  onSubmit($("sign-in"), async () => {
    const given = $("secret").value.trim();
    await request("ui/operator", { secret: given, timeoutMs: TIMEOUT_MS });
    [secret, whyLocked] = [given, ""];
    $("unlock").textContent = "Lock";
    onChange();
  });
  onSubmit($("confirm"), async () => {
    const { title } = order;
    const act = "limit" in order ? changeLimit : order.group ? repairGroup : order.task ? repairTask : actOnNode;
    const result = await act(order);
    $("done").replaceChildren(Object.assign(document.createElement("p"), { textContent: `${title}: ${result}` }));
    onChange();
  });
  document.addEventListener("click", ({ target }) => {
    const button = target.closest("[data-action]");
    if (!button) return;
    const { action, explanation = action } = button.dataset;
    order = { ...button.dataset, title: button.getAttribute("aria-label") };
    $("progress").hidden = true;
    $("limit-name").hidden = $("limit-name").disabled = order.limit !== "";
    $("limit-key").hidden = $("limit-key").disabled = !order.limit || "limitKey" in order;
    $("question").textContent = `${order.title}?`;
    $("yes").textContent = button.textContent;
    for (const text of $("confirm").querySelectorAll("[data-for]")) text.hidden = text.dataset.for !== explanation;
    show($("confirm"));
  });
}

async function post(path, body) {
  try {
    return JSON.parse(await request(path, { secret, timeoutMs: TIMEOUT_MS, body: JSON.stringify(body) }));
  } catch (error) {
    throw error instanceof NoAnswer ? new Error(`${error.message}; it may have acted all the same`) : error;
  }
}

async function actOnNode({ action, node, actor }) {
  await post("ui/action", { action, node, actor });
  return "done";
}

async function changeLimit({ action, limit, limitKey }) {
  const key = limitKey === undefined ? $("limit-key").value : decodeURIComponent(limitKey);
  const name = decodeURIComponent(limit) || $("limit-name").value;
  const done = await post("ui/limits", { action, name, key });
  if (!done.changed) throw new Error(action === "pause" ? "it was paused already" : "it was not paused");
  return "done";
}

async function repairTask({ action, kind, entityKey, task }) {
  const done = await post("ui/tasks", { action, kind, key: decodeURIComponent(entityKey), id: Number(task) });
  if (!done.changed) throw new Error(`the task has moved on, so there is nothing to ${action}`);
  return "done";
}

// Lists a group, and changes the listed tasks in batches until its dialog closes. Returns what it has done.
async function repairGroup(own) {
  const { action, kind, group } = own;
  const [bar, text] = $("progress").children;
  const [batches, failures] = [[], []];
  let [after, changed] = [null, 0];
  const result = () => `${changed} ${action === "retry" ? "retried" : "cancelled"}`;
  const isClosed = () => order !== own || !$("confirm").open;
  const stopped = () => `stopped, ${result()}, ${failures.length} failed`;
  $("progress").hidden = false;
  bar.removeAttribute("value");
  text.textContent = "Listing the tasks…";
  do {
    const page = await post("ui/tasks", { action: "list", kind, group, after });
    if (isClosed()) return stopped();
    batches.push(page.rows.map(({ key, id }) => [key, id]));
    after = page.after;
  } while (after);
  const count = batches.flat().length;
  if (action === "cancel" && count > own.count) {
    own.count = count;
    $("progress").hidden = true;
    throw new Error(`the group now has ${count} tasks; confirm again to cancel them all`);
  }
  const shown = Number(own.count);
  for (const tasks of batches) {
    Object.assign(bar, { max: count, value: changed + failures.length });
    text.textContent = `${result()}. Closing this dialog stops it.`;
    const done = await post("ui/tasks", { action, kind, group, tasks });
    changed += done.changed;
    own.count -= done.changed;
    failures.push(...done.failures);
    if (isClosed()) return stopped();
  }
  bar.value = count;
  text.textContent = `${result()}.`;
  if (failures.length) throw new Error(`${failures.length} of them, first ${failures[0].key}: ${failures[0].error}`);
  return shown > changed ? `${result()}; ${shown - changed} had moved on meanwhile` : result();
}

function show(dialog) {
  dialog.querySelector("[role=alert]").textContent = "";
  dialog.showModal();
}

function onSubmit(dialog, act) {
  dialog.querySelector("[type=button]").addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => dialog.querySelector("form").reset());
  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    const button = dialog.querySelector("[type=submit]");
    button.disabled = true;
    try {
      await act();
      dialog.close();
    } catch (error) {
      dialog.querySelector("[role=alert]").textContent = `Failed: ${error.message}.`;
    } finally {
      button.disabled = false;
    }
  });
}
