// One module, with a tab for each question about it.

import { AvailabilityTab, GraphsTab } from "../graphs/tabs.js";
import { html } from "../lib/html.js";
import { liveSign, modules } from "../lib/picture.js";
import { route } from "../lib/place.js";
import { may } from "../lib/session.js";
import { t, word } from "../lib/text.js";
import { Sign, SignWord } from "../parts/sign.js";
import { AsideTab } from "./module/aside.js";
import { BackupTab } from "./module/backup.js";
import { LogTab } from "./module/log.js";
import { NowTab } from "./module/now.js";
import { SettingsTab } from "./module/settings.js";
import { WhyTab } from "./module/why.js";

const TABS = [
  { name: "now", right: "Module/State", view: NowTab },
  { name: "why", right: "Module/Explain", view: WhyTab },
  { name: "graphs", right: "Observer/ReadGraphs", view: GraphsTab },
  { name: "availability", right: "Observer/History", view: AvailabilityTab },
  { name: "log", right: "Observer/Log", view: LogTab },
  { name: "settings", right: "Module/Configuration", view: SettingsTab },
  { name: "backup", right: "Module/State", view: BackupTab, needsFiles: true },
  { name: "aside", right: "Module/Diverged", view: AsideTab, mode: "mirror" },
];

export default function ModuleScreen() {
  const [, name, wish] = route.value;
  const module = modules.value.find((each) => each.name === name);
  if (!module)
    return html`<div class="card empty"><h1>${t("noSuchModule")}</h1><a href="#/overview">${t("toOverview")}</a></div>`;
  const tabs = TABS.filter(
    ({ right, mode = module.mode, needsFiles }) =>
      may(right, name) && mode === module.mode && (!needsFiles || module.directories.length > 0),
  );
  const open = tabs.find((tab) => tab.name === wish) ?? TABS[0];
  const links = tabs.map(
    (tab) =>
      html`<a href="#/modules/${name}/${tab.name}" aria-current=${tab === open && "page"}>${word("tab", tab.name)}</a>`,
  );
  const sign = liveSign(module.sign);
  return html`
    <div class="bar subject"><${Sign} sign=${sign} /><h1>${name} <${SignWord} sign=${sign} /></h1></div>
    <nav class="tabs ruled" aria-label=${name}>${links}</nav>
    <${open.view} module=${module} />`;
}
