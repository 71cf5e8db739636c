// A framework on mesos-framework (npm) that keeps long tasks running and a stream of short ones going, and writes down
// everything it sees: the counterpart of durable.py.
//
// Usage: durable.js --masters H:P,H:P --events FILE --pids DIR [--name NAME] [--long N] [--shorts]
//
// The library does all the work, unmodified, with its own handlers: it subscribes, chooses offers, launches, acknowledges,
// reconciles, and starts tasks again that were lost. This program only hands it tasks, watches, and does what the library
// leaves to its user. After a leader was killed or stands still the library stays silent for ever; it also gives up when the
// master that it was connected to is gone. So the masters are asked who leads, and the library is told to subscribe there:
// event `helped`. Where the old leader lives and ends the stream in order, the library finds the next one by itself.
//
// Events are lines of JSON as in durable.py: `subscribed`, `disconnected`, `launch`, `launched`, `update`, `ack`, `error`,
// `call_failed`, `shorts`; besides them `request` (one to a master) and `helped`. Task ids are written without the framework's name.
// Each task, when it starts, creates the file DIR/<task id>.<pid>.
//
// Commands on standard input, one per line: `launch N` (long tasks), `shorts on|off`, `stop` (tears the framework down).

"use strict";

const fs = require("fs");
const http = require("http");
const os = require("os");
const path = require("path");
const readline = require("readline");
const { parseArgs } = require("util");

const CALLS = "/api/v1/scheduler";
const SHORTS_AT_ONCE = 6; // short tasks under way at the same time
const LOOK_INTERVAL = 100; // milliseconds between two looks at who leads
const LOOK_TIMEOUT = 500; // milliseconds a master may take to say who leads
const SILENT_LEADER = 2000; // milliseconds for which a connection to somebody who no longer leads is left alone
const SILENCE = 4000; // milliseconds without news of a task, after which it is asked for
const TERMINAL = ["TASK_FINISHED", "TASK_FAILED", "TASK_KILLED", "TASK_ERROR", "TASK_LOST"];
// What the library says when it met something on the wire that it cannot live with.
const BROKEN = /^(Couldn't parse as JSON|Other linebreak count|Mesos-Stream-Id header|Error received from Mesos master)/;

const { values: options } = parseArgs({
  options: {
    masters: { type: "string" },
    events: { type: "string" },
    pids: { type: "string" },
    name: { type: "string", default: "durable" },
    long: { type: "string", default: "0" },
    shorts: { type: "boolean", default: false },
  },
});
const masters = options.masters.split(",");

function journal(event, fields) {
  fs.appendFileSync(options.events, JSON.stringify({ event, time: Date.now() / 1000, ...fields }) + "\n");
}

process.on("uncaughtException", (error) => {
  journal("error", { message: `the library threw: ${error.stack}` });
  process.exit(1);
});

// Every request of the library passes here.
const request = http.request;
http.request = function (template, ...rest) {
  if (template.path === CALLS) {
    journal("request", { master: `${template.host}:${template.port}` });
  }
  return request.call(this, template, ...rest).prependListener("response", splitRecords);
};

/**
 * Node.js 26 joins the HTTP chunks that arrive together, but the library needs one record in each `data` event.
 * @param {http.IncomingMessage} response
 */
function splitRecords(response) {
  if (!response.headers["mesos-stream-id"]) {
    return;
  }
  const emit = response.emit.bind(response);
  let pending = Buffer.alloc(0);
  response.emit = (event, ...values) => {
    if (event !== "data") {
      return emit(event, ...values);
    }
    pending = Buffer.concat([pending, Buffer.from(values[0])]);
    for (let newline; (newline = pending.indexOf("\n")) >= 0; ) {
      const end = newline + 1 + Number(pending.subarray(0, newline));
      if (end > pending.length) {
        break;
      }
      emit("data", pending.toString("utf8", 0, end));
      pending = pending.subarray(end);
    }
    return true;
  };
}

const { Scheduler, Mesos, helpers } = require("mesos-framework");
const { CommandInfo } = Mesos.getMesos();

// Every call but SUBSCRIBE passes here, with its answer.
const doRequest = helpers.doRequest;
helpers.doRequest = function (message, done) {
  const call = JSON.parse(JSON.stringify(message));
  const finish = sent(call);
  doRequest.call(this, message, (error, answer) => {
    if (error) {
      journal("call_failed", { call: call.type, error: error.message });
    }
    finish(!error);
    done(error, answer);
  });
};

const scheduler = new Scheduler({
  masterUrl: masters[0].split(":")[0],
  port: masters[0].split(":")[1],
  frameworkName: options.name,
  user: os.userInfo().username,
  frameworkFailoverTimeout: 600,
  // The default is shorter than the time between two heartbeats.
  masterConnectionTimeout: 60,
  exponentialBackoffMinimum: 0.2,
  logging: { path: path.dirname(options.events), fileName: `${options.name}.library.log` },
});

const states = new Map(); // of updates that are to be acknowledged, by their uuid
const unsure = new Map(); // ended tasks whose acknowledgement may not have arrived: task id to agent id
const heard = new Map(); // when something was last heard of a task, or its launch was answered, by task id
let counter = 0;
let shorts = options.shorts;
let framework = null;

const shortened = (taskId) => taskId.slice(options.name.length + 1);

// Writes down what a call is about; returns what is to be done with its answer.
function sent(call) {
  if (call.type === "ACCEPT") {
    const tasks = [call.accept.operations].flat().flatMap((operation) => operation.launch.task_infos);
    const taskIds = tasks.map((task) => task.task_id.value);
    // Before it is sent: whatever becomes of the call, these ids are used.
    journal("launch", { task_ids: taskIds.map(shortened), agent_id: tasks[0].agent_id.value });
    return (accepted) => {
      taskIds.forEach((taskId) => heard.set(taskId, Date.now()));
      journal("launched", { task_ids: taskIds.map(shortened), accepted });
    };
  }
  if (call.type === "ACKNOWLEDGE") {
    const { task_id: task, agent_id: agent, uuid } = call.acknowledge;
    return (accepted) => {
      const state = states.get(uuid);
      journal("ack", { task_id: shortened(task.value), state, uuid, accepted });
      if (TERMINAL.includes(state)) {
        if (accepted) {
          unsure.delete(task.value);
        } else {
          unsure.set(task.value, agent.value);
        }
      }
    };
  }
  return () => {};
}

function want(kind, count) {
  for (let i = 0; i < count; i++) {
    const started = `touch "${options.pids}/\${MESOS_TASK_ID#${options.name}.}.$$"`;
    const command = kind === "long" ? `${started}; exec sleep 100000` : `${started}; sleep 0.2`;
    scheduler.pendingTasks.push({
      name: `${kind}-${counter++}`,
      isSubmitted: false,
      commandInfo: new CommandInfo(null, null, true, command, null, null),
      resources: { cpus: 0.1, mem: 32, ports: 0, disk: 0 },
    });
  }
}

scheduler.on("ready", () => {
  want("long", Number(options.long));
  want("short", shorts ? SHORTS_AT_ONCE : 0);
  scheduler.subscribe();
  setInterval(look, LOOK_INTERVAL);
  setInterval(askAfterTheSilent, 1000);
});

scheduler.on("subscribed", ({ frameworkId }) => {
  const master = `${scheduler.options.masterUrl}:${scheduler.options.port}`;
  journal("subscribed", { framework_id: frameworkId, master, first: framework === null });
  framework = frameworkId;
  scheduler.httpRequest.once("close", () => journal("disconnected", { master }));
});

scheduler.on("update", ({ status }) => {
  const taskId = status.task_id.value;
  const { state, reason, source, message, uuid = null } = status;
  journal("update", { task_id: shortened(taskId), state, reason, source, message, uuid });
  heard.set(taskId, Date.now());
  if (uuid !== null) {
    states.set(uuid, state);
  }
  if (TERMINAL.includes(state)) {
    heard.delete(taskId);
    if (uuid === null && state === "TASK_LOST") {
      // Nobody knows it any more: its acknowledgement had arrived.
      unsure.delete(taskId);
    }
    if (state === "TASK_FINISHED" && uuid !== null && shorts) {
      want("short", SHORTS_AT_ONCE - underWay());
    }
    forgetUnwanted();
  }
});

// The library keeps tasks for the next offer, and adds those that were lost.
function forgetUnwanted() {
  if (!shorts) {
    scheduler.pendingTasks = scheduler.pendingTasks.filter((task) => !task.name.startsWith("short-"));
  }
}

function underWay() {
  return [...scheduler.pendingTasks, ...scheduler.launchedTasks].filter((task) => task.name.startsWith("short-")).length;
}

scheduler.on("error", (error) => {
  const message = String(error.message || error);
  journal(BROKEN.test(message) ? "error" : "trouble", { message, stack: error.stack });
});

// The library declines offers that it has no use for, for five seconds each; what is wanted since is not to wait for that.
setInterval(() => {
  if (framework !== null && scheduler.pendingTasks.length > 0) {
    scheduler.revive();
  }
}, 500);

// The library asks for its tasks whenever it subscribes, but not when a launch or an acknowledgement is lost later.
function askAfterTheSilent() {
  const silent = scheduler.launchedTasks.filter(
    (task) =>
      heard.has(task.taskId) &&
      Date.now() - heard.get(task.taskId) > SILENCE &&
      (task.name.startsWith("short-") || task.runtimeInfo.state === "TASK_STAGING"),
  );
  for (const [taskId, agentId] of [...silent.map((task) => [task.taskId, task.runtimeInfo.agentId]), ...unsure]) {
    heard.set(taskId, Date.now());
    scheduler.reconcile(taskId, agentId);
  }
}

let looking = false;
let deposedSince = null;

// Subscribes anew where the library would not.
async function look() {
  if (looking) {
    return;
  }
  looking = true;
  const leader = await whoLeads();
  looking = false;
  const connection = scheduler.httpRequest;
  const isOpen = !connection.destroyed;
  const follows = leader === `${scheduler.options.masterUrl}:${scheduler.options.port}`;
  if (leader === null || (isOpen && follows)) {
    deposedSince = null;
    return;
  }
  deposedSince ??= Date.now();
  if (isOpen && Date.now() - deposedSince < SILENT_LEADER) {
    return;
  }
  deposedSince = null;
  journal("helped", { master: leader, was_connected: isOpen });
  connection.destroy();
  [scheduler.options.masterUrl, scheduler.options.port] = leader.split(":");
  scheduler.mesosStreamId = undefined;
  scheduler.generateRequestTemplate();
  scheduler.subscribeBackoffTime = 0;
  scheduler.subscribe();
}

// The master that a majority names, or null.
async function whoLeads() {
  const named = await Promise.all(masters.map(leaderAccordingTo));
  return named.find((leader) => leader && named.filter((other) => other === leader).length * 2 > masters.length) ?? null;
}

function leaderAccordingTo(master) {
  const [host, port] = master.split(":");
  return new Promise((resolve) => {
    const asked = request({ host, port, path: "/redirect", agent: false, timeout: LOOK_TIMEOUT }, (answer) => {
      answer.resume();
      resolve(answer.statusCode === 307 ? new URL(answer.headers.location, "http://any").host : null);
    });
    asked.on("timeout", () => asked.destroy());
    asked.on("error", () => resolve(null));
    asked.end();
  });
}

readline.createInterface({ input: process.stdin }).on("line", (line) => {
  const [verb, word] = line.trim().split(" ");
  if (verb === "launch") {
    want("long", Number(word));
  } else if (verb === "shorts") {
    shorts = word === "on";
    want("short", shorts ? SHORTS_AT_ONCE - underWay() : 0);
    forgetUnwanted();
    journal("shorts", { on: shorts });
  } else if (verb === "stop") {
    scheduler.once("sent_teardown", () => process.exit(0));
    scheduler.teardown();
  } else {
    journal("call_failed", { call: verb, error: "no such command" });
  }
});
