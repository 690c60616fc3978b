"use strict";
// Shared by all pages: the button beside a command copies it.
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
})();
