// A Compose project that already runs. testbed/tests/lab/long/protect/containers.rs boots its servers, and passes a link.

import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const SERVER = "10.77.1.1";
const link = process.argv[2].split("#enter=")[1];

browserSuite(
  "an existing Compose project",
  () => {},
  () => {
    it("is protected", async () => {
      const { ticket } = await lab.api(SERVER, "POST", "/enter", { json: { link, ...lab.administrator } });
      const marie = await visit(SERVER, { ticket });
      await marie.follow("New module");
      await marie.page.getByRole("button", { name: /docker · db · web/ }).click();
      await marie.type({ Address: "10.77.1.100" }, marie.dialog);
      await marie.press("Check", marie.dialog);
      await marie.sees("replicated: /var/lib/docker/volumes/shop_db/_data", marie.dialog);
      await inspect(marie);
      await marie.confirm("Protect");
      await marie.sees("Remove the protection…");
    });
  },
);
