// An application that already runs. testbed/tests/lab/long/protect.rs boots its servers, and passes a link as the argument.

import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const SERVER = "10.77.1.1";
const link = process.argv[2].split("#enter=")[1];

browserSuite(
  "an existing application",
  () => {},
  () => {
    it("is protected, made to match, and unprotected", async () => {
      const { ticket } = await lab.api(SERVER, "POST", "/enter", { json: { link, ...lab.administrator } });
      const marie = await visit(SERVER, { ticket });
      await marie.follow("New module");
      await marie.sees("Shop · 8080");
      await inspect(marie);
      await marie.page.getByRole("button", { name: /shop\.service/ }).click();
      await marie.dialog.getByLabel("postgresql@17-main.service").check();
      await marie.type({ Address: "10.77.1.100" }, marie.dialog);
      await marie.press("Check", marie.dialog);
      await marie.sees("replicated: /var/lib/shop", marie.dialog);
      await inspect(marie);
      await marie.confirm("Protect");

      await marie.press("Make the servers match…");
      await marie.dialog.getByLabel("s1", { exact: true }).check();
      await marie.sees("+ THEME=dark", marie.dialog);
      await marie.confirm("Make the servers match");

      await marie.press("Find unprotected files…");
      await marie.dialog.getByLabel("/etc/motto").check();
      await marie.press("Check", marie.dialog);
      await marie.sees("/etc/motto is copied from s1", marie.dialog);
      await marie.confirm("Add the paths");

      await marie.press("Remove the protection…");
      await marie.sees("point the clients to s1", marie.dialog);
      await marie.confirm("Remove the protection");
      await marie.sees("No module yet.");
    });
  },
);
