// The same tests with their time limits, and with axe in every look: see `isLong` in page/browser.js.

import "../page-together.test.js";
