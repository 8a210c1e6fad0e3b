// Says when to fetch the next picture: at each server-sent event, or by a timer while no
// events arrive.
//
// A browser opens six connections to a host, and a stream keeps one. So all pages of an
// origin have one stream: the page that opened it last passes its events on. Web Locks
// could choose that page, but they need HTTPS.

import { addressOf } from "./request.js";

const STREAM = addressOf("ui/events");
const FIRST_EVENT_MS = 4000; // the server sends one at once, unless a proxy holds it back
const RETRY_MS = { lost: 2000, full: 20000, buffered: 60000, taken: 60000, left: 200 };

export class Feed {
  // Then "live", or why it polls: "buffered", "full", "lost", or "taken" if the stream is
  // that of another node behind the same proxy, or "private" if the stream needs the secret,
  // which `EventSource` cannot send.
  mode = "connecting";
  intervalMs = 1000;
  #pages = new BroadcastChannel("clusterkit-feed");
  #hasStream;
  #isOn = false;
  #source = null;
  #opened;
  #awaitsPicture = false;
  #deadline;
  #poll;

  constructor(onTick, hasStream) {
    this.#hasStream = hasStream;
    this.onTick = onTick;
    this.#pages.addEventListener("message", ({ data }) => this.#isOn && this.#hear(data));
  }

  start() {
    if (!this.#hasStream) return this.#pollAs("private");
    this.#close();
    this.#isOn = true;
    this.#opened = Date.now() + Math.random(); // the fraction breaks a tie
    this.#source = new EventSource(STREAM);
    this.#source.addEventListener("again", () => this.start());
    for (const event of ["picture", "full", "error"]) this.#source.addEventListener(event, () => this.#share(event));
    this.#share("opening");
  }

  stop() {
    if (this.#source) this.#tell("left");
    this.#isOn = false;
    this.#close();
    this.#after(null);
    clearTimeout(this.#poll);
  }

  setInterval(ms) {
    if (ms === this.intervalMs) return;
    this.intervalMs = ms;
    if (this.#awaitsPicture) this.#awaitPicture();
  }

  // How long the next picture may take: its interval, and the wait for silent nodes.
  get patienceMs() {
    return 2 * this.intervalMs + 6000;
  }

  #tell(event) {
    this.#pages.postMessage({ event, stream: STREAM, opened: this.#opened });
  }

  #share(event) {
    this.#tell(event);
    this.#handle(event);
  }

  #hear({ event, stream, opened }) {
    if (this.#source && opened < this.#opened) return;
    this.#close();
    if (event === "left") this.#retry("left");
    else if (stream === STREAM) this.#handle(event);
    else if (this.mode === "taken") this.#retry("taken");
    else this.#fallBack("taken");
  }

  #handle(event) {
    if (event === "opening") {
      this.#after(FIRST_EVENT_MS, () => this.#fallBack("buffered"));
    } else if (event === "picture") {
      this.mode = "live";
      clearTimeout(this.#poll);
      this.#awaitPicture();
      this.onTick();
    } else {
      this.#fallBack(event === "full" ? "full" : "lost");
    }
  }

  #close() {
    this.#source?.close();
    this.#source = null;
  }

  // There is one deadline; null clears it.
  #after(ms, action) {
    clearTimeout(this.#deadline);
    this.#awaitsPicture = false;
    if (ms !== null) this.#deadline = setTimeout(action, ms);
  }

  #awaitPicture() {
    this.#after(this.patienceMs, () => this.#fallBack("lost"));
    this.#awaitsPicture = true;
  }

  // At random, so that the pages of a restarted node do not all come back at once.
  #retry(why) {
    this.#after(RETRY_MS[why] * (0.75 + Math.random() / 2), () => this.start());
  }

  #fallBack(mode) {
    this.#close();
    this.#retry(mode);
    this.#pollAs(mode);
  }

  #pollAs(mode) {
    clearTimeout(this.#poll);
    this.mode = mode;
    const poll = () => {
      if (mode !== "full") this.#poll = setTimeout(poll, Math.max(2000, this.intervalMs));
      this.onTick();
    };
    poll();
  }
}
