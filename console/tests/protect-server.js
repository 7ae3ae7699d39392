// A whole server. testbed/tests/lab/long/protect/systems.rs boots its servers, and passes a link.

import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const SERVER = "10.77.1.1";
/** The dialog stays open while the system is copied, booted and sent to the standby. */
const CONVERSION_DEADLINE_MS = 120_000;
const link = process.argv[2].split("#enter=")[1];

browserSuite(
  "a whole server",
  () => {},
  () => {
    it("is protected", async () => {
      const { ticket } = await lab.api(SERVER, "POST", "/enter", { json: { link, ...lab.administrator } });
      const marie = await visit(SERVER, { ticket });
      await marie.follow("New module");
      await marie.page.getByRole("button", { name: /The whole server/ }).click();
      await marie.type({ Address: "10.77.1.100" }, marie.dialog);
      await marie.press("Check", marie.dialog);
      await marie.sees("replicated: /sidekick-systems/s1-system", marie.dialog);
      await inspect(marie);
      await marie.confirm("Protect", CONVERSION_DEADLINE_MS);
      await marie.sees("Remove the protection…");
    });
  },
);
