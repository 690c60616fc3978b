"use strict";
(() => {
  // A report is written before its run has a night, so it asks the index for that page.
  const run = location.search.match(/^\?night-of=(.+)/)?.[1];
  const night = run && document.querySelector(`[data-runs~="${CSS.escape(run)}"]`);
  if (night) return location.replace(night.href);

  document.documentElement.dataset.state = "drawn";
  let shown = document.documentElement.dataset.live;
  if (!shown) return;

  // Served by `splitbrain serve`: what is new takes the place of what is there, where one is on the page.
  async function look() {
    try {
      const answer = await fetch(location.pathname, { headers: { "If-None-Match": `"${shown}"` }, cache: "no-store" });
      if (answer.status !== 200) return;
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      shown = page.documentElement.dataset.live;
      const focused = document.activeElement?.getAttribute?.("href");
      document.title = page.title;
      for (const part of ["header", "main"]) document.querySelector(part).replaceWith(page.querySelector(part));
      if (focused) document.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
    } catch {
      // the server has stopped; try again at the next interval
    }
  }
  setInterval(look, 2000);
})();
