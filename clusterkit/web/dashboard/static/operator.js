// The operators' secret, and the actions that need it. The secret is only in memory:
// no cookie and no storage has it, so no other page can use it.

import { NoAnswer, request } from "./request.js";

const $ = (id) => document.getElementById(id);
const TIMEOUT_MS = 30000;
export let secret = null;
let order = null;

// Loading the page again forgets the secret and all that it has shown.
export const lock = () => location.reload();

export function offerActions(onChange) {
  $("unlock")?.addEventListener("click", () => (secret === null ? show($("sign-in")) : lock()));
  onSubmit($("sign-in"), async () => {
    const given = $("secret").value.trim();
    await request("ui/operator", { secret: given, timeoutMs: TIMEOUT_MS });
    secret = given;
    $("unlock").textContent = "Lock";
    onChange();
  });
  onSubmit($("confirm"), async () => {
    const { title, ...body } = order;
    await request("ui/action", { secret, timeoutMs: TIMEOUT_MS, body: JSON.stringify(body) }).catch((error) => {
      throw error instanceof NoAnswer ? new Error(`${error.message}; it may have acted all the same`) : error;
    });
    $("done").replaceChildren(Object.assign(document.createElement("p"), { textContent: `${title}: done` }));
    onChange();
  });
  document.addEventListener("click", ({ target }) => {
    const button = target.closest("[data-action]");
    if (!button) return;
    const { action, node, actor } = button.dataset;
    order = { action, node, actor, title: button.getAttribute("aria-label") };
    $("question").textContent = `${order.title}?`;
    $("yes").textContent = button.textContent;
    for (const text of $("confirm").querySelectorAll("[data-for]")) text.hidden = text.dataset.for !== action;
    show($("confirm"));
  });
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
