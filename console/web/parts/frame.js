// What surrounds every screen after the login.

import { html } from "../lib/html.js";
import { picture, silence } from "../lib/picture.js";
import { dialog, notice, route, site } from "../lib/place.js";
import { fleet } from "../lib/rest.js";
import { isAdministrator, session } from "../lib/session.js";
import { t, word } from "../lib/text.js";
import { OverviewScreen } from "../screens/overview.js";
import { computed, useLayoutEffect } from "../vendor.js";
import { Announcer, Headline } from "./headline.js";
import { Lazy, Waiting } from "./loading.js";

/** @type {Record<string, () => Promise<unknown>>} */
const SCREENS = {
  modules: () => import("../screens/module.js"),
  servers: () => import("../screens/server.js"),
  new: () => import("../screens/new-module.js"),
  cluster: () => import("../screens/cluster.js"),
  history: () => import("../screens/history.js"),
  fleet: () => import("../screens/fleet.js"),
  people: () => import("../screens/people.js"),
  notifications: () => import("../screens/notifications.js"),
  support: () => import("../screens/support.js"),
  account: () => import("../screens/account.js"),
};

const cluster = computed(() => picture.value?.cluster);

/** @param {{screen: string}} props */
function Header({ screen }) {
  const names = [
    "overview",
    "cluster",
    "history",
    ...(isAdministrator() ? ["people", "notifications", ...(site ? [] : ["support"])] : []),
  ];
  /** @param {string} name */
  const item = (name, label = word("screen", name)) =>
    html`<a href="#/${name}" aria-current=${name === screen && "page"}>${label}</a>`;
  return html`
    <header class="top">
      <span class="brand">Sidekick <span class="muted">${site ?? cluster.value}</span></span>
      <nav class="tabs" aria-label=${t("screens")}>${names.map((name) => item(name))}</nav>
      ${fleet.value && html`<span class="tabs"><a href="/#/fleet" aria-current=${screen === "fleet" && "page"}>${t("screen_fleet")}</a></span>`}
      <span class="tabs">${session.value && item("account", session.value.name)}</span>
    </header>`;
}

function Notice() {
  const dismiss = () => {
    notice.value = undefined;
  };
  const shown =
    notice.value && html`<div class="card row">${notice.value}<button onClick=${dismiss}>${t("close")}</button></div>`;
  return html`<div class="notice" role="status">${shown}</div>`;
}

export function Frame() {
  const [first, subject] = route.value;
  const screen = Object.hasOwn(SCREENS, first) ? first : "overview";
  const place = `${screen}/${subject}`;
  const isKnown = cluster.value !== undefined;
  useLayoutEffect(() => {
    document.querySelector("main")?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);
  const content =
    screen === "overview" ? html`<${OverviewScreen} />` : html`<${Lazy} key=${place} load=${SCREENS[screen]} />`;
  return html`
    <${Header} screen=${screen} />
    <main tabindex="-1" data-route=${route.value.join("/")}>
      ${screen !== "fleet" && (isKnown || silence.value ? html`<${Headline} isLarge=${screen === "overview"} />` : html`<${Waiting} />`)}
      ${session.value?.changes_off && html`<p class="box off">${t("changesOff")} <code>skcli console set --changes on</code></p>`}
      ${cluster.value && (session.value ? content : html`<${Waiting} />`)}
      <${Announcer} />
      <${Notice} />
    </main>
    ${dialog.value}`;
}
