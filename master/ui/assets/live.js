// Keeps a page and its log current, and turns to another master when its own is gone. Pages work without it.
"use strict";

const RETRY_MS = 1000;
// A master sends something at least every five seconds.
const SILENCE_MS = 12000;
const PROBE_MS = 3000;
const LOG_CHARACTERS_MAX = 500000;
const MOVED = "#moved";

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
  if (await probe(location.host)) return;
  const others = document.body.dataset.masters.split(" ").filter((host) => host && host !== location.host);
  const other = (await Promise.all(others.map(probe))).find(Boolean);
  // The second look is for a load balancer, which has turned to another master by then.
  await sleep(RETRY_MS);
  if (!other || (await probe(location.host)) || signal.aborted) return;
  // Only once: without a leader the other master takes seconds to answer, and each new attempt would cancel the last.
  session.abort();
  location.replace(`//${other}${location.pathname}${location.search}${MOVED}`);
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

function append(log, text) {
  const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 30;
  log.append(text);
  for (let excess = log.textContent.length - LOG_CHARACTERS_MAX; excess > 0; log.firstChild.remove()) {
    excess -= log.firstChild.length;
    if (log.childNodes.length === 1) break;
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
      const response = await fetch(`${location.origin}${log.dataset.follow}&${from}`, { signal });
      notice.textContent = response.ok ? "" : await response.text();
      if ([400, 401, 403].includes(response.status)) return;
      if (response.ok) {
        let offset = Number(response.headers.get("Mesoraft-Offset"));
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
if (byId("log")?.dataset.follow && !location.search.includes("offset=")) byId("log").scrollTop = byId("log").scrollHeight;
byId("live").addEventListener("click", () => {
  paused = !paused;
  restart();
});
document.addEventListener("visibilitychange", restart);
restart();
