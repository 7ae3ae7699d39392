// The index has a sentence and a link for the case that files of the page are lost on their way. The link works without
// this file too, but then it drops what stands behind `#`: the screen, or the secret of a one-time link.

for (const link of document.querySelectorAll("#unloaded a")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    location.reload();
  });
}
