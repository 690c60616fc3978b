"use strict";
// Shared by all pages: the button beside a command copies it, and links work in store/latest too.
(() => {
  async function copy(button) {
    const code = button.closest(".command").querySelector("code");
    try {
      await navigator.clipboard.writeText(code.textContent);
    } catch {
      getSelection().selectAllChildren(code);  // no clipboard access, so select the text for Ctrl-C
      button.textContent = "Selected";
      return;
    }
    button.textContent = "Copied";
    setTimeout(() => { button.textContent = "Copy"; }, 2000);
  }

  document.addEventListener("click", (event) => {
    const button = event.target.closest?.(".command button");
    if (button) copy(button);
  });

  // store/latest is one level higher than the run that it names. store/TEST/latest is not.
  const run = document.querySelector('header a[href*="?night-of="]')?.search.replace("?night-of=", "");
  const path = decodeURIComponent(location.pathname), latest = /\/latest\/(?=(portability\/)?report\.html$)/;
  if (run && latest.test(path) && !path.includes(`/${decodeURIComponent(run).split("/")[0]}/latest/`)) {
    const own = new URL(location.pathname.replace(latest, `/${run}/`), location.href);
    for (const link of document.querySelectorAll('a[href^="../"]')) link.href = new URL(link.getAttribute("href"), own);
  }
})();
