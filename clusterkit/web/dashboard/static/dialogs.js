// A dialog takes one order after another. Each order reports its own outcome under its own title,
// also if the dialog has closed or shows another order by then.

import { Unconfirmed } from "./request.js";

const NOTICE_MS = 8000;
const notices = document.getElementById("done");
const orders = new Map(); // the latest of each dialog

export function show(dialog, order) {
  orders.set(dialog, order);
  dialog.querySelector("[role=alert]").textContent = "";
  dialog.querySelector("[type=submit]").disabled = false;
  dialog.showModal();
  notices.hidePopover?.();
  notices.showPopover?.(); // above the dialog's backdrop
}

// `act` gets the order, and a function that says whether the dialog still shows it. It may return its outcome.
export function onSubmit(dialog, act) {
  const [button, alert] = ["[type=submit]", "[role=alert]"].map((selector) => dialog.querySelector(selector));
  dialog.querySelector("[type=button]").addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => dialog.querySelector("form").reset());
  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    const order = orders.get(dialog);
    const isShown = () => dialog.open && orders.get(dialog) === order;
    const typed = dialog.querySelector("input:enabled:not([type=password])");
    const title = typed ? `${order.title} (${typed.value})` : order.title;
    let waiting = null;
    const showWaiting = () => (waiting = notify(`${title}: waiting for the outcome…`));
    dialog.addEventListener("close", showWaiting, { once: true });
    button.disabled = true;
    alert.textContent = "";
    try {
      const outcome = await act(order, isShown);
      if (outcome) fade(notify(`${title}: ${outcome}`));
      if (isShown()) dialog.close();
    } catch (error) {
      const isOpen = error instanceof Unconfirmed;
      const text = `${isOpen ? "Not confirmed" : "Failed"}: ${error.message}.`;
      if (isShown()) alert.textContent = text;
      else keep(notify(`${title}: ${text}`), isOpen ? "" : "failed");
    } finally {
      dialog.removeEventListener("close", showWaiting);
      waiting?.remove();
      if (orders.get(dialog) === order) button.disabled = false;
    }
  });
}

function notify(textContent) {
  for (const old of notices.querySelectorAll("[hidden]")) old.remove();
  return notices.appendChild(Object.assign(document.createElement("p"), { textContent }));
}

function fade(notice) {
  setTimeout(() => (notice.hidden = true), NOTICE_MS);
}

// The operator has to know of a problem, so it stays until it is dismissed.
function keep(notice, className) {
  notice.className = className;
  notice.prepend(Object.assign(document.createElement("button"), { textContent: "Dismiss", onclick: () => notice.remove() }));
}
