// Starts the page. lib/ holds its state, parts/ what screens share. Screens and dialogs are loaded when they are needed.

import { html } from "./lib/html.js";
import { isAtProvider, link, site } from "./lib/place.js";
import { fleet, hasTicket } from "./lib/rest.js";
import { loadLanguage, t } from "./lib/text.js";
import { watch } from "./lib/watch.js";
import { Frame } from "./parts/frame.js";
import { Lazy, ReloadButton } from "./parts/loading.js";
import { computed, effect, render, useErrorBoundary } from "./vendor.js";

/** This console has no cluster of its own, and no other one is open. */
const isAlone = computed(() => fleet.value === "alone" && !(site && hasTicket.value));

function App() {
  const [fault] = useErrorBoundary((error) => reportError(error));
  if (fault) return html`<main><h1>${t("pageFailed")}</h1><${ReloadButton} /></main>`;
  if (isAlone.value) return html`<${Lazy} key="alone" load=${() => import("./screens/fleet-alone.js")} />`;
  if (link.value) return html`<${Lazy} key=${link.value} load=${() => import("./screens/welcome.js")} />`;
  if (!hasTicket.value || isAtProvider.value)
    return html`<${Lazy} key="login" load=${() => import("./screens/login.js")} />`;
  return html`<${Frame} />`;
}

// Without a style sheet the page would run, and show neither its colours nor that something is missing.
if (!["--pad", "--accent-ground"].every((name) => getComputedStyle(document.documentElement).getPropertyValue(name))) {
  for (const sheet of document.querySelectorAll("link[rel=stylesheet]")) sheet.replaceWith(sheet.cloneNode());
}
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
effect(() => (hasTicket.value && !isAlone.value ? watch() : undefined));
await loadLanguage(localStorage.getItem("language") ?? navigator.language);
document.getElementById("unloaded")?.remove();
render(html`<${App} />`, /** @type {Element} */ (document.getElementById("page")));
