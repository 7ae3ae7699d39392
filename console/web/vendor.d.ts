// The types of vendor.js, which tools/vendor makes.
export { batch, computed, effect, Signal, signal } from "@preact/signals";
export { default as htm } from "htm";
export { ComponentChildren as Children, h, render } from "preact";
export { useEffect, useErrorBoundary, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
