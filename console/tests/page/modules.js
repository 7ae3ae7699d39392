// States of modules that several tests begin with.

import * as lab from "../lab.js";

export const partnerOf = (server) => (server === "s1" ? "s2" : "s1");

/** Stops the secondary, and writes a file that it will lack. Returns its name. */
export async function leaveBehind(name, megabytes) {
  const primary = await lab.mirrored(name);
  await lab.skcli(partnerOf(primary), "module", "stop", name, "--wait", "30");
  await lab.shell(primary, `dd if=/dev/urandom of=${lab.data(name)}/pages bs=1MB count=${megabytes} iflag=fullblock`);
  return partnerOf(primary);
}

/** Starts a mirror whose reintegration lasts for a minute. */
export async function startCatchingUp(name, options) {
  const folder = await lab.writeMirror(name, options);
  await lab.shell(
    "s1",
    `sed -i 's/<rfs>/<rfs reiallowedbw="1000">/' ${folder}/conf/userconfig.xml
    head -c 60000000 /dev/urandom >${lab.data(name)}/pages
    skcli module install ${folder} -m ${name} --servers s1,s2
    skcli module prim ${name} --wait 30
    skcli module second ${name} --server s2`,
  );
}

/** The module as the console of a server shows it. */
export async function viewOf(name, server, ticket) {
  const { modules } = await lab.api(server, "GET", "/overview", { ticket });
  return modules.find((module) => module.name === name);
}

/** Waits until both consoles show the module as ready, at one epoch, and returns it. */
export const atRest = (name, ticket) =>
  lab.until(`the rest of ${name}`, async () => {
    const views = await Promise.all(["s1", "s2"].map((server) => viewOf(name, server, ticket)));
    const isReady = ({ servers, in_sync, epoch }) =>
      epoch === views[0].epoch && in_sync.length === 2 && servers.every(({ sign }) => sign === "ready");
    return views.every(isReady) && views[0];
  });

/** Exchanges the roles with `skcli`, and returns the module at rest, with the pause that this took. */
export async function switchOver(name, ticket) {
  const { epoch } = await atRest(name, ticket);
  await lab.skcli("s1", "module", "swap", name, "--wait", "30");
  return switchedOver(name, ticket, epoch);
}

/** The consoles learn of a switchover after its caller does, and of its pause later still. */
export async function switchedOver(name, ticket, epochBefore) {
  await lab.until("the pause of the switchover", async () => {
    const { epoch, last_gap_ms } = await viewOf(name, "s1", ticket);
    return epoch > epochBefore && last_gap_ms > 0;
  });
  return atRest(name, ticket);
}
