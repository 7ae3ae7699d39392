// Applications that were installed without Sidekick.

import { size } from "../lib/format.js";
import { html } from "../lib/html.js";
import { members } from "../lib/picture.js";
import { navigate } from "../lib/place.js";
import { call } from "../lib/rest.js";
import { t } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { Check, Field, NameField, named, OneOf, SomeOf } from "../parts/fields.js";
import { loaded, useAnswer } from "../parts/loading.js";
import { guestFacts } from "../parts/roles.js";
import { own } from "../screens/module/texts.js";

/** @import { CoverageView, GuestView, ModuleView, ProjectView, ServicesView, ServiceView } from "../api.js" */
/** @import { Loaded } from "../parts/loading.js" */

/** @param {string} text */
const paths = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** @param {ServicesView} view @param {string[]} units @param {string[]} compose */
function protect({ server, services, projects = [] }, units, compose) {
  const others = members.value.filter((each) => !each.is_witness && each.name !== server);
  const name = [...units, ...compose]
    .join()
    .replace(/@.*|\.service$/, "")
    .replace(/\W/g, "-");
  ask({
    title: own("protectTitle", { server }),
    confirm: own("protect"),
    // A dry run reads all the data directories, and probes the address.
    isTriedByHand: true,
    initial: {
      units,
      compose,
      farm: false,
      name,
      address: "",
      standby: others[0]?.name ?? "",
      directories: "",
      files: "",
      local: "",
    },
    fields: ({ bind }) => html`
      ${projects.length > 0 && html`<${SomeOf} label=${own("projects")} options=${named(projects)} ...${bind("compose")} />`}
      ${services.length > 0 && html`<${SomeOf} label=${own("units")} options=${services.map((each) => [each.unit, each.unit])} ...${bind("units")} />`}
      <div class="columns">
        <${NameField} ...${bind("name")} />
        <${Field} label=${t("address")} hint=${own("freeAddress")} required ...${bind("address")} />
      </div>
      ${others.length > 1 && html`<${OneOf} label=${own("standby")} options=${named(others)} ...${bind("standby")} />`}
      ${compose.length === 0 && html`<${Check} label=${own("asFarm")} ...${bind("farm")} />`}
      <details>
        <summary>${own("corrections")}</summary>
        <${Field} tag="textarea" rows="2" label=${own("alsoReplicate")} ...${bind("directories")} />
        <${Field} tag="textarea" rows="2" label=${own("alsoCompare")} ...${bind("files")} />
        <${Field} tag="textarea" rows="2" label=${own("leaveLocal")} ...${bind("local")} />
      </details>`,
    order: ({ directories, files, local, ...rest }, approved) => ({
      method: "POST",
      path: "/services/protect",
      json: {
        ...rest,
        standby: rest.farm ? "" : rest.standby,
        directories: paths(directories),
        files: paths(files),
        local: paths(local),
        plan_digest: approved?.plan_digest,
      },
    }),
    after: (_, values) => navigate(`#/modules/${values.name}`),
  });
}

/** @param {string} server @param {string} vm */
function protectGuest(server, vm) {
  const others = members.value.filter((each) => !each.is_witness && each.name !== server);
  ask({
    title: own("protectGuestTitle", { name: vm }),
    confirm: own("protect"),
    initial: { name: vm.toLowerCase().replace(/\W/g, "-"), standby: others[0]?.name ?? "" },
    fields: ({ bind }) => html`
      <${NameField} ...${bind("name")} />
      ${others.length > 1 && html`<${OneOf} label=${own("standby")} options=${named(others)} ...${bind("standby")} />`}`,
    order: (values, approved) => ({
      method: "POST",
      path: "/services/protect",
      json: { ...values, vm, plan_digest: approved?.plan_digest },
    }),
    after: (_, values) => navigate(`#/modules/${values.name}`),
  });
}

/** @param {string} server */
function protectServer(server) {
  const others = members.value.filter((each) => !each.is_witness && each.name !== server);
  ask({
    title: own("protectServerTitle", { server }),
    confirm: own("protect"),
    // A dry run measures all files of the server.
    isTriedByHand: true,
    initial: { name: `${server.replace(/\W/g, "-")}-system`, address: "", standby: others[0]?.name ?? "", without: "" },
    fields: ({ bind }) => html`
      <div class="columns">
        <${NameField} ...${bind("name")} />
        <${Field} label=${t("address")} hint=${own("systemAddress")} required ...${bind("address")} />
      </div>
      ${others.length > 1 && html`<${OneOf} label=${own("standby")} options=${named(others)} ...${bind("standby")} />`}
      <details>
        <summary>${own("corrections")}</summary>
        <${Field} tag="textarea" rows="2" label=${own("leaveOnHost")} ...${bind("without")} />
      </details>`,
    order: ({ without, ...rest }, approved) => ({
      method: "POST",
      path: "/services/protect",
      json: { ...rest, whole_server: true, without: paths(without), plan_digest: approved?.plan_digest },
    }),
    after: (_, values) => navigate(`#/modules/${values.name}`),
  });
}

export function RunningServices() {
  /** @type {Loaded<ServicesView>} */
  const answer = useAnswer({ path: "/services" });
  /** @param {ServicesView} view @param {ServiceView} service */
  const tile = (view, { unit, description, ports }) => html`
    <button class="card tile" onClick=${() => protect(view, [unit], [])}>
      <b translate=${false}>${unit}</b> <small translate=${false}>${[description, ...ports].join(" · ")}</small>
    </button>`;
  /** @param {ServicesView} view @param {GuestView} guest */
  const guestTile = (view, guest) => html`
    <button class="card tile" onClick=${() => protectGuest(view.server, guest.name)}>
      <b translate=${false}>${guest.name}</b> <small>${own("guest")} · ${guestFacts(guest)}</small>
    </button>`;
  /** @param {ServicesView} view @param {ProjectView} project */
  const projectTile = (view, { name, engine, services }) => html`
    <button class="card tile" onClick=${() => protect(view, [], [name])}>
      <b translate=${false}>${name}</b> <small translate=${false}>${[engine, ...services].join(" · ")}</small>
    </button>`;
  /** @param {ServicesView} view */
  const serverTile = ({ server }) => html`
    <button class="card tile" onClick=${() => protectServer(server)}>
      <b>${own("wholeServer")}</b> <small>${own("aboutWholeServer")}</small>
    </button>`;
  return loaded(answer, (view) => {
    const tiles = [
      ...(view.guests ?? []).map((each) => guestTile(view, each)),
      ...(view.projects ?? []).map((each) => projectTile(view, each)),
      ...view.services.map((each) => tile(view, each)),
      ...(view.services.length > 0 ? [serverTile(view)] : []),
    ];
    return html`
      <h2>${own("runningOn", { server: view.server })}</h2>
      <p class="muted">${own(tiles.length > 0 ? "aboutProtect" : "nothingRuns")}</p>
      ${tiles.length > 0 && html`<div class="columns">${tiles}</div>`}`;
  });
}

/** @param {ModuleView} module */
export const unprotect = ({ name, epoch }) =>
  ask({
    title: own("unprotectTitle", { name }),
    confirm: own("unprotect"),
    isDangerous: true,
    order: () => ({ method: "POST", path: `/modules/${name}/unprotect`, headers: { "If-Match": `"${epoch}"` } }),
    after: () => navigate("#/overview"),
  });

/** @param {ModuleView} module */
export const match = ({ name, servers }) =>
  ask({
    title: own("matchTitle", { name }),
    confirm: own("match"),
    initial: { from: "" },
    fields: ({ bind }) => html`<${OneOf} label=${own("matchFrom")} options=${named(servers)} ...${bind("from")} />`,
    order: (json) => ({ method: "POST", path: `/modules/${name}/match`, json }),
  });

/** Compares the servers, and offers to add what only the primary has. @param {ModuleView} module */
export async function coverage({ name }) {
  /** @type {CoverageView} */
  const { primary, standby, unprotected } = await call({ path: `/modules/${name}/coverage` });
  const options = unprotected.map((each) => [
    each.path,
    `${each.path} (${each.is_partial ? "> " : ""}${size(each.bytes)})`,
  ]);
  /** @param {string[]} chosen @param {boolean} isData */
  const among = (chosen, isData) =>
    unprotected.filter((each) => chosen.includes(each.path) && each.is_data === isData).map((each) => each.path);
  ask({
    title: own("coverageTitle", { name }),
    confirm: own("addPaths"),
    isTriedByHand: true,
    initial: { chosen: /** @type {string[]} */ ([]), directories: "", files: "", local: "" },
    fields: ({ bind }) => html`
      ${options.length > 0 ? html`<${SomeOf} label=${own("onlyOn", { primary, standby })} options=${options} ...${bind("chosen")} />` : html`<p>${own("nothingMissing", { primary, standby })}</p>`}
      <${Field} tag="textarea" rows="2" label=${own("alsoReplicate")} ...${bind("directories")} />
      <${Field} tag="textarea" rows="2" label=${own("alsoCompare")} ...${bind("files")} />
      <${Field} tag="textarea" rows="2" label=${own("leaveLocal")} ...${bind("local")} />`,
    order: ({ chosen, directories, files, local }) => ({
      method: "POST",
      path: `/modules/${name}/paths`,
      json: {
        directories: [...among(chosen, true), ...paths(directories)],
        files: [...among(chosen, false), ...paths(files)],
        local: paths(local),
      },
    }),
  });
}
