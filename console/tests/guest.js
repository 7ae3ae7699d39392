// A virtual machine. testbed/tests/lab/long/vm.rs boots its servers, and passes a link as the argument.

import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const SERVER = "10.77.1.1";
const link = process.argv[2].split("#enter=")[1];

browserSuite(
  "an existing guest",
  () => {},
  () => {
    it("is protected, shows its move, and stays when that is cancelled", async () => {
      const { ticket } = await lab.api(SERVER, "POST", "/enter", { json: { link, ...lab.administrator } });
      const marie = await visit(SERVER, { ticket });
      await marie.follow("New module");
      await marie.page.getByRole("button", { name: /erp.*running · 1 vCPU/ }).click();
      await marie.sees("replicated: /var/lib/libvirt/images/sidekick/erp", marie.dialog);
      await marie.confirm("Protect");

      const card = marie.page.getByRole("region", { name: "Virtual machine" });
      await marie.sees("running", card);
      await marie.sees("s1", card);
      await marie.sees("up to date");
      await inspect(marie);

      await marie.press("Switch over…");
      await marie.sees("keeps its memory and connections", marie.dialog);
      await marie.press("Switch erp over", marie.dialog);
      await marie.sees("moving the guest", marie.dialog);
      await marie.press("Close", marie.dialog);
      await marie.press("Cancel the move…");
      await marie.confirm("Cancel the move");
      await marie.sees("the move was cancelled");
    });
  },
);
