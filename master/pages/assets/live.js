// Keeps a page and its log current, and turns to another master when its own is gone. Pages work without it.
"use strict";

const RETRY_MS = 1000;
// A master sends something at least every five seconds.
const SILENCE_MS = 12000;
const PROBE_MS = 3000;
const LOG_CHARACTERS_MAX = 500000;
const LOG_NODES_MAX = 20000;
const MOVED = "#moved";
// The path prefix that a reverse proxy has added, or "".
const PREFIX = new URL("..", document.currentScript.src).pathname.slice(0, -1);
// Terminal escape sequences, as in `src/ansi.rs`, and one that the next piece of a log may complete.
const SEQUENCE = /(\x1b(?:\][^\x07\x1b\n]*\x07?|(?:\[[ -?]*|[ -/]*)[0-~]?))/;
const INCOMPLETE = /\x1b(?:\][^\x07\x1b\n]{0,2000}|\[[ -?]{0,100}|[ -/]{0,10})$/;
// Readable on the log's background, which is dark in both themes.
const PALETTE = ["#7b8499", "#f47067", "#57c978", "#e0b341", "#6ca4f8", "#c792ea", "#4cc9d4", "#d5dbe8",
  "#98a2b8", "#ff9b9b", "#8ae8a5", "#f7d774", "#9cc2ff", "#e2b8ff", "#8be9f0", "#ffffff"];
const STYLES = {
  1: { fontWeight: "bold" }, 2: { opacity: "0.7" }, 3: { fontStyle: "italic" }, 4: { textDecoration: "underline" },
  22: { fontWeight: "", opacity: "" }, 23: { fontStyle: "" }, 24: { textDecoration: "" },
  39: { color: "" }, 49: { backgroundColor: "" },
};

const byId = (id) => document.getElementById(id);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
let session = new AbortController();
let paused = false;
let leader = "";
// The last thing that happened to the masters; stays on the screen.
let news = "";

function show(state, tone, notice = news) {
  Object.assign(byId("live"), { hidden: false, textContent: state, className: tone });
  if (byId("notice").textContent !== notice) byId("notice").textContent = notice;
}

// Changes only what differs, so that focus, selection and scroll positions survive.
function patch(parent, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (!old.cloneNode().isEqualNode(node.cloneNode())) old.replaceWith(node);
    else if (!old.hasAttribute?.("data-keep")) patch(old, node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

// Resolves with `host` if a master answers there, else with nothing.
function probe(host) {
  const options = { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) };
  return fetch(`//${host}/health`, options).then(() => host, () => undefined);
}

async function leaveIfGone(signal) {
  if (await probe(location.host + PREFIX)) return;
  const others = document.body.dataset.masters.split(" ").filter((host) => host && host !== location.host);
  const other = (await Promise.all(others.map(probe))).find(Boolean);
  // The second look is for a load balancer, which has turned to another master by then.
  await sleep(RETRY_MS);
  if (!other || (await probe(location.host + PREFIX)) || signal.aborted) return;
  // Only once: without a leader the other master takes seconds to answer, and each new attempt would cancel the last.
  session.abort();
  location.replace(`//${other}${location.pathname.slice(PREFIX.length)}${location.search}${MOVED}`);
}

// Applies the updates of one stream; resolves when that has ended.
function receive(signal) {
  return new Promise((resolve) => {
    const source = new EventSource(location.pathname + location.search);
    let watchdog = setTimeout(end, SILENCE_MS);
    function end() {
      clearTimeout(watchdog);
      signal.removeEventListener("abort", end);
      source.close();
      resolve();
    }
    signal.addEventListener("abort", end);
    source.addEventListener("error", end);
    source.addEventListener("leader", ({ data }) => {
      clearTimeout(watchdog);
      watchdog = setTimeout(end, SILENCE_MS);
      if (data && leader && data !== leader) {
        news = `The leader changed at ${new Date().toLocaleTimeString()}: master ${data} leads now.`;
      }
      leader = data || leader;
      show("Live", "good");
    });
    source.addEventListener("page", ({ data }) => {
      const log = byId("log");
      patch(byId("main"), new DOMParser().parseFromString(JSON.parse(data), "text/html").body);
      if (byId("log") !== log) followLog(signal);
    });
  });
}

async function followPage(signal) {
  while (!signal.aborted) {
    await receive(signal);
    if (signal.aborted) return;
    show("Reconnecting", "warn", "Lost contact with the leader. This page may be out of date; reconnecting…");
    await Promise.all([leaveIfGone(signal), sleep(RETRY_MS)]);
  }
}

// One of a terminal's 256 colors: 16 named ones, a 6×6×6 cube, and grays.
function color(index) {
  if (index < 16) return PALETTE[index];
  const cube = (step) => [0, 95, 135, 175, 215, 255][Math.floor((index - 16) / step) % 6];
  return `rgb(${[36, 6, 1].map((step) => (index < 232 ? cube(step) : (index - 232) * 10 + 8))})`;
}

// The style after an escape sequence. Only numbers are taken from the log.
function restyle(style, sequence) {
  if (!/^\x1b\[[0-9;:]*m$/.test(sequence)) return style;
  const codes = sequence.slice(2, -1).split(/;|:+/).map(Number);
  while (codes.length) {
    const code = codes.shift();
    const [tens, digit] = [Math.floor(code / 10), code % 10];
    if (code === 0) style = {};
    else if (code in STYLES) Object.assign(style, STYLES[code]);
    else if ([3, 4, 9, 10].includes(tens)) {
      let value = color(tens > 4 ? digit + 8 : digit);
      if (digit === 8) value = codes.shift() === 5 ? color(codes.shift()) : `rgb(${codes.splice(0, 3)})`;
      if (tens % 2) style.color = value;
      // Translucent, so that text of any color stays readable.
      else style.backgroundColor = `color-mix(in srgb, ${value} 35%, transparent)`;
    }
  }
  return style;
}

function append(log, piece) {
  const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 30;
  const terminal = (log.terminal ??= { style: {}, held: "" });
  const text = terminal.held + piece;
  terminal.held = text.match(INCOMPLETE)?.[0] ?? "";
  text.slice(0, text.length - terminal.held.length).split(SEQUENCE).forEach((part, index) => {
    if (index % 2) terminal.style = restyle(terminal.style, part);
    else if (part) {
      const span = log.appendChild(document.createElement("span"));
      span.textContent = part;
      Object.assign(span.style, terminal.style);
    }
  });
  let excess = log.textContent.length - LOG_CHARACTERS_MAX;
  for (let nodes = log.childNodes.length; nodes > LOG_NODES_MAX || (excess > 0 && nodes > 1); nodes--) {
    excess -= log.removeChild(log.firstChild).textContent.length;
  }
  if (atEnd) log.scrollTop = log.scrollHeight;
}

// Goes on at the byte it has reached, so that a failover neither drops nor repeats a line.
async function followLog(signal) {
  const log = byId("log");
  const notice = byId("log-notice");
  const decoder = new TextDecoder();
  while (log?.isConnected && log.dataset.follow && !signal.aborted) {
    try {
      const from = log.dataset.offset ? `offset=${log.dataset.offset}` : "tail=65536";
      // Not relative to the document's URL: `fetch` rejects one that contains credentials.
      const source = new URL(`${log.dataset.follow}&${from}`, location.origin + location.pathname);
      const response = await fetch(source, { signal });
      notice.textContent = response.ok ? "" : await response.text();
      if ([400, 401, 403].includes(response.status)) return;
      if (response.ok) {
        let offset = Number(response.headers.get("Mesoraft-Offset"));
        const skipped = offset - Number(log.dataset.offset ?? offset);
        if (skipped > 0) notice.textContent = `Skipped ${skipped} bytes that the agent no longer has.`;
        const reader = response.body.getReader();
        for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
          if (!log.isConnected) return reader.cancel();
          log.dataset.offset = offset += piece.value.length;
          append(log, decoder.decode(piece.value, { stream: true }));
        }
        return;
      }
    } catch {
      if (signal.aborted) return;
      notice.textContent = "The log was interrupted; reconnecting…";
      await leaveIfGone(signal);
    }
    await sleep(RETRY_MS);
  }
}

// A hidden tab holds no connection: browsers allow only six to one host.
function restart() {
  session.abort();
  session = new AbortController();
  if (paused) show("Paused", "plain");
  if (paused || document.hidden) return;
  if ("live" in document.body.dataset) followPage(session.signal);
  followLog(session.signal);
}

if (location.hash === MOVED) {
  news = `The master that served this page stopped responding. You are now on ${location.host}.`;
  byId("notice").textContent = news;
  history.replaceState(null, "", location.pathname + location.search);
}
if (byId("log")) {
  const log = byId("log");
  const text = log.textContent;
  log.replaceChildren();
  append(log, text);
  if (!log.dataset.follow || location.search.includes("offset=")) log.scrollTop = 0;
}
byId("live").addEventListener("click", () => {
  paused = !paused;
  restart();
});
document.addEventListener("visibilitychange", restart);
restart();
