// The lab around a test. `testbed console` has made it, and runs the test in the namespace of its client.

import assert from "node:assert/strict";
import fs from "node:fs";
import https from "node:https";
import net from "node:net";
import path from "node:path";
import { buffer, text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";

/** The directory of the lab. All servers see it, and it is removed at the end. */
export const directory = process.env.SIDEKICK_LAB;
assert(directory, "there is no lab: testbed console -- node FILE");

export const addresses = JSON.parse(process.env.SIDEKICK_LAB_ADDRESSES);
export const administrator = { name: "marie", password: "twelve or more letters" };

/** The console of a server, or the one at a virtual address. */
export const url = (server) => `https://${addresses[server] ?? server}:9454`;
export const root = (server) => path.join(directory, server, "root");
/** The same path is another directory on each server. */
export const data = (name) => path.join(directory, "data", name);

async function order(message) {
  const socket = net.connect(path.join(directory, "orders.sock"));
  socket.write(`${JSON.stringify(message)}\n`);
  const answer = JSON.parse(await text(socket));
  assert(!answer.Err, answer.Err);
  return answer.Ok;
}

export const powerCut = (server) => order({ power_cut: server });
export const powerOn = (server) => order({ power_on: server });
/** Cuts a server off from the other members. The client still reaches it. */
export const cutOff = (server) => order({ cut_off: server });
export const killDaemon = (server) => order({ kill_daemon: server });
/** Ends every cut, and brings back power, daemons and dead consoles. It does not wait for them. */
export const mend = () => order("mend");
/** Runs a command on a server, and returns `{ code, stdout, stderr }`. */
export const exec = (server, ...command) => order({ exec: [server, command] });

/** Runs a line of the shell on a server, with `skcli` ready for use. It must succeed. */
export async function shell(server, line) {
  const { code, stdout, stderr } = await exec(server, "sh", "-ec", line);
  assert.equal(code, 0, `${line}: ${stdout}${stderr}`);
  return stdout;
}

/** The JSON answer of a command that must succeed. */
export async function skcli(server, ...words) {
  const { code, stdout, stderr } = await exec(server, "skcli", "--json", ...words);
  assert.equal(code, 0, `skcli ${words.join(" ")}: ${stdout}${stderr}`);
  return JSON.parse(stdout);
}

/** The pid of a console, as commands on its server see it. */
export const consolePid = (server) => fs.readFileSync(path.join(directory, server, "skconsole.pid"), "utf8").trim();
/** `signal` is "KILL", "STOP" or "CONT". */
export const signalConsole = (server, signal) =>
  signal === "KILL" ? order({ kill_console: server }) : shell(server, `kill -${signal} ${consolePid(server)}`);

/** Starts the console of a server anew, with these options. */
export async function restartConsole(server, ...options) {
  await order({ restart_console: [server, options] });
  await answers(server);
}

/** Waits until `look` returns something true without throwing, and returns that. */
export async function until(what, look, deadlineMs = 30_000) {
  const end = Date.now() + deadlineMs;
  for (;;) {
    let seen;
    try {
      seen = await look();
      if (seen) return seen;
    } catch (error) {
      seen = error.message;
    }
    assert(Date.now() < end, `${what} did not happen within ${deadlineMs} ms (last seen: ${seen})`);
    await pause(50);
  }
}

/** Sends a request and returns the answer as a stream. A route that begins with `//` is not below `/api/v1`. */
export function open(server, method, route, { ticket, json, body, headers, ...options } = {}) {
  const sent = json === undefined ? body : JSON.stringify(json);
  const all = {
    ...(ticket && { authorization: `Bearer ${ticket}` }),
    ...(json !== undefined && { "content-type": "application/json" }),
    ...(sent !== undefined && { "content-length": Buffer.byteLength(sent) }),
    ...headers,
  };
  const target = route.startsWith("//") ? route.slice(1) : `/api/v1${route}`;
  const settings = {
    method,
    path: target,
    headers: all,
    agent: false,
    rejectUnauthorized: "ca" in options,
    ...options,
  };
  return new Promise((resolve, reject) => https.request(url(server), settings, resolve).on("error", reject).end(sent));
}

/** As `open`, with the whole answer: `{ status, headers, bytes, text, json }`. */
export async function call(server, method, route, options) {
  const answer = await open(server, method, route, options);
  const bytes = await buffer(answer);
  const json = answer.headers["content-type"]?.includes("json") ? JSON.parse(bytes) : undefined;
  return { status: answer.statusCode, headers: answer.headers, bytes, text: bytes.toString(), json };
}

/** The JSON answer of a call that must succeed. */
export async function api(server, method, route, options) {
  const answer = await call(server, method, route, options);
  assert(answer.status < 300, `${method} ${route}: ${answer.status} ${answer.text}`);
  return answer.json;
}

export const answers = (server) => until(`an answer from the console of ${server}`, () => api(server, "GET", "/login"));

/** A new link, as `skcli console open` prints it. */
export async function link(server) {
  await answers(server);
  return (await skcli(server, "console", "open")).link;
}

/** Makes the administrator, and returns a ticket that both servers take. */
export async function enter() {
  const secret = (await link("s1")).split("#enter=")[1];
  const { ticket } = await api("s1", "POST", "/enter", { json: { link: secret, ...administrator } });
  await until("the administrator on s2", async () => (await api("s2", "GET", "/login")).has_users);
  return ticket;
}

/** Waits until both copies of a mirror are ready, and returns its primary. */
export const mirrored = (name) =>
  until(`PRIM and SECOND of ${name}`, async () => {
    const { stdout } = await exec("s1", "skcli", "module", "state", name);
    assert.match(stdout, /SECOND \(Ready\)/);
    return stdout.match(/^(\S+) +PRIM \(Ready\)/m)?.[1];
  });

/** Writes a mirror module and makes its directory on both servers. `more` is XML inside `<service>`. Returns its path. */
export async function writeMirror(name, { address, start = "sleep 1d &", stop = "", more = "<user/>" } = {}) {
  const folder = path.join(directory, "packages", name);
  for (const part of ["bin", "conf"]) fs.mkdirSync(path.join(folder, part), { recursive: true });
  const virtual = `<interface><real_interface><virtual_addr addr="${address}"/></real_interface></interface>`;
  const configuration = `<safe>
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    ${address ? `<vip><interface_list>${virtual}</interface_list></vip>` : ""}
    <rfs><replicated dir="${data(name)}"/></rfs>
    ${more}
  </service>
</safe>
`;
  fs.writeFileSync(path.join(folder, "conf/userconfig.xml"), configuration);
  fs.writeFileSync(path.join(folder, "bin/start_prim"), `#!/bin/sh\n${start}\n`, { mode: 0o755 });
  fs.writeFileSync(path.join(folder, "bin/stop_prim"), `#!/bin/sh\n${stop}\n`, { mode: 0o755 });
  for (const server of ["s1", "s2"]) await shell(server, `mkdir -p ${data(name)}`);
  return folder;
}

/** Installs a mirror module and starts it, with s1 as its primary. Addresses from 10.77.1.100 to .199 are free. */
export async function startMirror(name, options) {
  await skcli("s1", "module", "install", await writeMirror(name, options), "-m", name, "--servers", "s1,s2");
  await skcli("s1", "module", "prim", name, "--wait", "30");
  await skcli("s2", "module", "second", name, "--wait", "30");
  await mirrored(name);
}

/** For the option `skip` of a test. Node ends with status 0 after a skip, so `testbed console` learns of it by a file. */
export function skipped(need) {
  fs.appendFileSync(path.join(directory, "skipped"), `needs ${need}\n`);
  return `needs ${need}`;
}

/** For the option `skip` of a test: why it cannot run without these programs, or false. */
export function lacks(...programs) {
  const places = [...process.env.PATH.split(":"), "/usr/sbin"];
  const missing = programs.find((program) => !places.some((place) => fs.existsSync(path.join(place, program))));
  return missing !== undefined && skipped(`the program ${missing}`);
}
