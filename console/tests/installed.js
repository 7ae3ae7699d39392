// The page of an installed package. `packaging/check-console` runs this in its throw-away system, with a link as the argument.

import { it } from "node:test";
import { administrator } from "./lab.js";
import { browserSuite, newVisitor, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const link = new URL(process.argv[2]);
const { name, password } = administrator;

browserSuite(
  "the installed package",
  () => {},
  () => {
    it("makes a cluster from the link", async () => {
      const marie = await newVisitor(link.hostname);
      await marie.page.goto(link.href);
      await marie.type({ "Cluster name": "paris" });
      await marie.press("Next");
      await marie.type({ "Your name": name, Password: password });
      await marie.press("Create cluster paris");
      await marie.sees("skcli cluster join");
    });

    it("lets the administrator in, and has every screen", async () => {
      const marie = await visit(link.hostname);
      await marie.type({ Name: name, Password: password });
      await marie.press("Log in");
      await marie.sees("No module yet.");
      for (const screen of ["Cluster", "History", "Users", "Notifications", "Support"]) {
        await marie.follow(screen);
        await marie.sees(screen, marie.page.locator("h1"));
        await inspect(marie);
      }
    });
  },
);
